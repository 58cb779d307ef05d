package local

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func TestReservedLocks(t *testing.T) {
	fs := &FS{}
	fs.locks.init(nil)
	release := fs.Locks().Reserve(map[fsapi.Ino]bool{1: true})
	reserved, other := &node{ino: 1}, &node{ino: 2}
	lock := func(n *node, owner uint64, l vfs.Lock, wait bool) error {
		l.Owner, l.End = vfs.LockOwner{Door: "t", Owner: owner}, lockEnd
		return fs.locks.set(t.Context(), &file{fs: fs, n: n}, l, wait)
	}
	// The order matters, since an owner may always have again what it holds.
	for _, c := range []struct {
		name string
		n    *node
		l    vfs.Lock
		want fsapi.Kind
	}{
		{"a new lock", reserved, vfs.Lock{Type: vfs.LockRead}, fsapi.WouldBlock},
		{"another file", other, vfs.Lock{Type: vfs.LockWrite}, fsapi.Other},
		{"a flock", reserved, vfs.Lock{Type: vfs.LockWrite, Flock: true}, fsapi.Other},
		{"a release", reserved, vfs.Lock{Type: vfs.LockNone}, fsapi.Other},
		{"one from before", reserved, vfs.Lock{Type: vfs.LockRead, Reclaim: true}, fsapi.Other},
		{"the same lock again", reserved, vfs.Lock{Type: vfs.LockRead}, fsapi.Other},
		{"a stronger lock", reserved, vfs.Lock{Type: vfs.LockWrite}, fsapi.WouldBlock},
	} {
		if err := lock(c.n, 1, c.l, false); err != nil != (c.want != fsapi.Other) || err != nil && fsapi.KindOf(err) != c.want {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	fs.locks.releaseOwner(reserved.ino, vfs.LockOwner{Door: "t", Owner: 1}, false)
	done := make(chan error)
	go func() { done <- lock(reserved, 2, vfs.Lock{Type: vfs.LockWrite}, true) }()
	for fs.locks.waits() == 0 {
	}
	release()
	if err := <-done; err != nil {
		t.Errorf("a lock that waited for the end of the reservation: %v", err)
	}
	if err := lock(reserved, 3, vfs.Lock{Type: vfs.LockRead, Reclaim: true}, false); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("what another has by now: %v", err)
	}
}
