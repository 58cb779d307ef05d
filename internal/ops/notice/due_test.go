package notice_test

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

// What one cause brings about within seconds comes in one message, and so does its end.
func TestOneCauseIsOneMessage(t *testing.T) {
	s, c := newService(t), newHand(1)
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
	runNotifier(t, b, c, notice.Receiver{Name: "phone", Level: problem.Warning, Sender: hook(t, s.URL, notice.JSON)})
	all := []problem.Fact{away("a", "x"), away("b", "x"), away("c", "x")}
	messages := func(want string) {
		t.Helper()
		s.mu.Lock()
		n := len(s.got)
		s.mu.Unlock()
		if got := s.take(t); n != 1 || got != want {
			t.Errorf("told %q in %d messages, want %q in one", got, n, want)
		}
	}
	for i := range all {
		b.SetActive(all[:i+1])
		c.advance(10 * time.Second)
	}
	c.advance(time.Hour)
	messages("began a, began b, began c")
	for i := range all {
		b.SetActive(all[i+1:])
		c.advance(10 * time.Second)
	}
	c.advance(time.Hour)
	messages("over a, over b, over c")

	// What was short stays quiet, whatever else is told.
	b.SetActive(all[1:2])
	c.advance(40 * time.Second)
	b.SetActive(all[2:])
	c.advance(time.Hour)
	messages("began c")
}

// A clock that was years ahead when the server ran before keeps nobody from being told.
func TestClockWasWrong(t *testing.T) {
	s, fsys, c := newService(t), osfstest.NewMem(osfstest.MemOptions{}), newHand(1)
	phone := notice.Receiver{Name: "phone", Level: problem.Warning, Sender: hook(t, s.URL, notice.JSON)}
	right := c.now
	c.now = right.AddDate(5, 0, 0)
	b := openLog(t, fsys, c)
	_, end := runNotifier(t, b, c, phone)
	happened := problem.Fact{Kind: "copy_repaired", Level: problem.Warning, Subject: "happened", Text: "Something."}
	many := func(int) string { return "Something, often." }
	b.Add(happened, many)
	b.SetActive([]problem.Fact{away("a", "x")})
	c.advance(10 * time.Second)
	if got := s.take(t); got != "happened happened" {
		t.Errorf("told %q", got)
	}
	end()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}

	c.now = right
	b = openLog(t, fsys, c)
	runNotifier(t, b, c, phone)
	b.SetActive([]problem.Fact{away("a", "x"), away("b", "x")})
	b.Add(happened, many)
	c.advance(5 * time.Minute)
	if got := s.take(t); got != "began a, happened happened, began b" {
		t.Errorf("with the right time told %q", got)
	}
	c.advance(time.Hour)
	if got := s.take(t); got != "" {
		t.Errorf("told again %q", got)
	}
}
