package session

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestNameOutlivesLease: a write ends the lease on a file, but the client's kernel keeps the name until it is removed.
func TestNameOutlivesLease(t *testing.T) {
	var l cacheLeases
	now := time.Now()
	l.negotiate(true, now)
	l.inodes[7] = leaseAll
	write, remove := fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7}, fsapi.Change{Kind: fsapi.ChangeRemove, Ino: 7, Dir: 2}
	for n, step := range []struct {
		change fsapi.Change
		waits  bool
	}{{write, true}, {write, false}, {remove, true}, {remove, false}} {
		if _, waits := l.breakLeases(&step.change, now); waits != step.waits {
			t.Errorf("change %d waits for the client: %v", n, waits)
		}
	}
}

// TestContendedDirectory: a client gets no lease unasked on a directory that another one has just changed.
func TestContendedDirectory(t *testing.T) {
	c := clocktest.NewManual(time.Now())
	s := &session{srv: &Server{o: Options{Clock: c}}, doorPrefix: "own/"}
	q := &s.changes
	q.init(s, "")
	q.enqueue(fsapi.Change{Kind: fsapi.ChangeCreate, Dir: 2, Door: "own/fuse"})
	q.enqueue(fsapi.Change{Kind: fsapi.ChangeCreate, Dir: 3, Door: "other/fuse"})
	if q.contendedLocked(2) || !q.contendedLocked(3) || q.contendedLocked(3+fsapi.Ino(len(q.foreign))) {
		t.Errorf("not just directory 3 is contended: %v", q.foreign)
	}
	if c.Advance(contentionWindow); q.contendedLocked(3) {
		t.Error("the directory stays contended")
	}
}
