package chaos

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
)

// content identifies what a path holds. The zero value means that there is no file.
type content struct {
	exists bool
	size   int
	hash   uint64
}

func contentOf(data []byte) content { return content{true, len(data), xxhash.Sum64(data)} }

func (c content) String() string {
	if !c.exists {
		return "no file"
	}
	return fmt.Sprint(c.size, " bytes")
}

// state is what a path held after one call. Tickets order the events of a history.
type state struct {
	content
	began   int64     // the ticket before the call
	written time.Time // when the call returned; zero: it has not
	synced  int64     // the ticket after the first fsync that covered it; 0: none has
}

// history has every state that each path has had. Safe for concurrent use.
type history struct {
	mu     sync.Mutex
	ticket int64
	paths  map[string][]state // oldest first, beginning with the absence of the file
}

// begin records the state that a call is about to give to a path.
func (h *history) begin(path string, c content) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.paths[path] == nil {
		h.paths[path] = []state{{}}
	}
	h.ticket++
	h.paths[path] = append(h.paths[path], state{content: c, began: h.ticket})
}

// written records that the last call for a path has returned.
func (h *history) written(path string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.paths[path][len(h.paths[path])-1].written = time.Now()
}

// synced records that an fsync of a path has returned.
func (h *history) synced(path string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ticket++
	list := h.paths[path]
	for i := len(list) - 1; i >= 0 && list[i].synced == 0; i-- {
		list[i].synced = h.ticket
	}
}

// now returns the history up to this moment.
func (h *history) now() past {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := past{}
	for path, list := range h.paths {
		p[path] = slices.Clone(list)
	}
	return p
}

// past is a copy of a history.
type past map[string][]state

// promise says which changes a recovery must bring back.
type promise struct {
	writtenBefore time.Time // all that were written before
	syncedBefore  time.Time // those that were written before, and are synced
}

// oldest returns the index of the oldest state that keeps a promise.
func (p promise) oldest(list []state) int {
	for i, st := range slices.Backward(list) {
		if !st.written.IsZero() && (st.written.Before(p.writtenBefore) || st.synced != 0 && st.written.Before(p.syncedBefore)) {
			return i
		}
	}
	return 0
}

// checkFile checks that a path once had a content, and not too long ago.
func (p past) checkFile(path string, got content, promised promise) error {
	list := p[path]
	if list == nil {
		list = []state{{}}
	}
	oldest := promised.oldest(list)
	for i, st := range slices.Backward(list) {
		switch {
		case st.content != got:
		case i >= oldest:
			return nil
		default:
			return fmt.Errorf("%s is too old: it has state %d (%v), but state %d (%v) was written at %s",
				path, i, got, oldest, list[oldest].content, clockTime(list[oldest].written))
		}
	}
	return fmt.Errorf("%s has a state that it never had: %v, where the last of %d states has %v", path, got, len(list), list[len(list)-1].content)
}

// checkTogether checks that a power cut at some moment could have left all these files: none lacks a change that was synced
// before another got its content.
func (p past) checkTogether(files map[string]content) error {
	type span struct{ from, until int64 } // tickets; until is 0 if nothing has ended it
	spans, paths := map[string][]span{}, slices.Sorted(maps.Keys(files))
	var moments []int64
	for _, path := range paths {
		for i, st := range p[path] {
			if st.content != files[path] {
				continue
			}
			s := span{from: st.began}
			if i+1 < len(p[path]) {
				s.until = p[path][i+1].synced
			}
			spans[path], moments = append(spans[path], s), append(moments, s.from)
		}
	}
	fits := func(at int64) bool {
		return !slices.ContainsFunc(paths, func(path string) bool {
			return !slices.ContainsFunc(spans[path], func(s span) bool { return s.from <= at && (s.until == 0 || at < s.until) })
		})
	}
	if len(paths) == 0 || slices.ContainsFunc(moments, fits) {
		return nil
	}
	var text []string
	for _, path := range paths {
		text = append(text, fmt.Sprint(path, " ", spans[path]))
	}
	return fmt.Errorf("the files are of different moments; their tickets are: %s", strings.Join(text, ", "))
}

func clockTime(t time.Time) string { return t.UTC().Format("15:04:05.000") }
