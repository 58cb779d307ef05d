package session

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestNameOutlivesLease: a write ends the lease on a file, but the client's kernel keeps the name until it is removed.
func TestNameOutlivesLease(t *testing.T) {
	var l cacheLeases
	now := time.Now()
	l.negotiate(true, now)
	l.inodes[7] = struct{}{}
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
