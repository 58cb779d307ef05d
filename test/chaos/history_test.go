package chaos

import (
	"testing"
	"time"
)

// TestHistory shows that the checks of recovered files can fail.
func TestHistory(t *testing.T) {
	h := &history{paths: map[string][]state{}}
	of := func(text string) content { return contentOf([]byte(text)) }
	for _, step := range [][2]string{{"log", "1"}, {"table", "1"}, {"log", "2"}, {"table", "2"}} {
		h.begin(step[0], of(step[1]))
		h.written(step[0])
		h.synced(step[0])
	}
	h.begin("table", of("unsynced"))
	h.written("table")
	p, later := h.now(), time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		err error
		ok  bool
	}{
		"an old state":                 {p.checkFile("table", of("1"), promise{}), true},
		"no state":                     {p.checkFile("table", of("3"), promise{}), false},
		"a synced change is missing":   {p.checkFile("table", of("1"), promise{syncedBefore: later}), false},
		"the file is missing":          {p.checkFile("table", content{}, promise{syncedBefore: later}), false},
		"an unsynced one is missing":   {p.checkFile("table", of("2"), promise{syncedBefore: later}), true},
		"the same, but it is promised": {p.checkFile("table", of("2"), promise{writtenBefore: later}), false},
		"the log is one ahead":         {p.checkTogether(map[string]content{"log": of("2"), "table": of("1")}), true},
		"the table is ahead":           {p.checkTogether(map[string]content{"log": of("1"), "table": of("2")}), false},
	} {
		if (c.err == nil) != c.ok {
			t.Errorf("%s: got %v", name, c.err)
		}
	}
}
