//go:build linux

package fuse

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// listener is a kernel that remembers what it is told.
type listener struct {
	mu    sync.Mutex
	heard []string
	busy  chan struct{} // where not nil, a call waits for it
	says  fuse.Status
}

func (l *listener) hear(format string, args ...any) fuse.Status {
	if l.busy != nil {
		<-l.busy
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.heard = append(l.heard, fmt.Sprintf(format, args...))
	return l.says
}

func (l *listener) InodeNotify(node uint64, off, n int64) fuse.Status {
	return l.hear("inode %d %d %d", node, off, n)
}
func (l *listener) StoreNotify(node uint64, off int64, data []byte) fuse.Status {
	return l.hear("store %d %d %q", node, off, data)
}
func (l *listener) EntryNotify(parent uint64, name string) fuse.Status {
	return l.hear("entry %d %s", parent, name)
}
func (l *listener) DeleteNotify(parent, child uint64, name string) fuse.Status {
	return l.hear("delete %d %d %s", parent, child, name)
}
func (l *listener) ExpireNotify(parent uint64, name string) fuse.Status {
	return l.hear("expire %d/%s", parent, name)
}
func (l *listener) EpochNotify() fuse.Status { return l.hear("forget names") }

// take is what was heard, sorted.
func (l *listener) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.heard
	l.heard = nil
	slices.Sort(h)
	return h
}

// withInvalidator runs fn on one whose goroutine runs in a bubble.
func withInvalidator(t *testing.T, fn func(v *invalidator, l *listener)) {
	synctest.Test(t, func(t *testing.T) {
		l := &listener{}
		v := newInvalidator(l, "fuse")
		go v.run()
		fn(v, l)
		close(v.stop)
		<-v.done
	})
}

func TestInvalidations(t *testing.T) {
	for name, c := range map[string]struct {
		change fsapi.Change
		want   []string
	}{
		"ours":     {fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Len: 10, Door: "fuse"}, nil},
		"content":  {fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Off: 5, Len: 10}, []string{"inode 7 5 10"}},
		"truncate": {fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Off: 5, Len: -1}, []string{"inode 7 5 0"}},
		"attr":     {fsapi.Change{Kind: fsapi.ChangeAttr, Ino: 7}, []string{"inode 7 -1 0"}},
		"create":   {fsapi.Change{Kind: fsapi.ChangeCreate, Ino: 7, Dir: 2, Name: "n"}, []string{"entry 2 n", "inode 2 0 0", "inode 7 -1 0"}},
		"remove":   {fsapi.Change{Kind: fsapi.ChangeRemove, Ino: 7, Dir: 2, Name: "n", Type: fsapi.TypeRegular}, []string{"entry 2 n", "inode 2 0 0", "inode 7 -1 0"}},
		"rmdir":    {fsapi.Change{Kind: fsapi.ChangeRemove, Ino: 7, Dir: 2, Name: "n", Type: fsapi.TypeDirectory}, []string{"delete 2 7 n", "inode 2 0 0", "inode 7 -1 0"}},
		"rename":   {fsapi.Change{Kind: fsapi.ChangeRename, Ino: 7, Dir: 2, Name: "n", FromDir: 3, From: "o"}, []string{"entry 2 n", "entry 3 o", "inode 2 0 0", "inode 3 0 0", "inode 7 -1 0"}},
	} {
		t.Run(name, func(t *testing.T) {
			withInvalidator(t, func(v *invalidator, l *listener) {
				v.changed(c.change)
				synctest.Wait()
				if d := cmp.Diff(c.want, l.take()); d != "" {
					t.Error(d)
				}
				time.Sleep(2 * repeatAfter)
				if h := l.take(); h != nil {
					t.Errorf("repeated without need: %v", h)
				}
			})
		})
	}
}

// TestInvalidationMeetsReply is K1: the kernel may take in an old reply after
// the notification.
func TestInvalidationMeetsReply(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		l.says = fuse.ENOENT // the reply is the first that the kernel hears of the inode
		v.begin()
		v.changed(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: 7})
		synctest.Wait()
		first := l.take()
		v.end()
		time.Sleep(2 * repeatAfter)
		if d := cmp.Diff(first, l.take()); d != "" || len(first) != 1 {
			t.Errorf("first %v, then %s", first, d)
		}
	})
}

func TestInvalidationsJoin(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		l.busy = make(chan struct{})
		v.changed(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: 1})
		synctest.Wait() // the goroutine waits in the kernel
		for i := range 1000 {
			v.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Off: int64(i) * 10, Len: 10})
		}
		close(l.busy)
		synctest.Wait()
		if d := cmp.Diff([]string{"inode 1 -1 0", "inode 7 0 10000"}, l.take()); d != "" {
			t.Error(d)
		}
	})
}

// TestOpenWaitsForInvalidation is K2.
func TestOpenWaitsForInvalidation(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		if !v.awaitInode(7) {
			t.Error("nothing is outstanding")
		}
		l.busy = make(chan struct{})
		v.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Len: 1})
		synctest.Wait()
		if !v.awaitInode(8) {
			t.Error("an inode without changes waits")
		}
		got := make(chan bool)
		go func() { got <- v.awaitInode(7) }()
		synctest.Wait()
		select {
		case <-got:
			t.Fatal("an open did not wait")
		default:
		}
		close(l.busy)
		if !<-got || !slices.Equal(l.take(), []string{"inode 7 0 1"}) {
			t.Error("the open went on before the kernel knew")
		}
	})
	withInvalidator(t, func(v *invalidator, l *listener) {
		l.busy = make(chan struct{})
		v.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Len: 1})
		begin := time.Now()
		if v.awaitInode(7) || time.Since(begin) != openWait {
			t.Errorf("the wait of an open is not bounded: %v", time.Since(begin))
		}
		close(l.busy)
		if err := v.settle(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// TestAttributesWaitAfterLease is K7.
func TestAttributesWaitAfterLease(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		dir := &fsapi.Attr{Ino: 7, Type: fsapi.TypeDirectory}
		v.history.noteInode(dir.Ino)
		v.changed(fsapi.Change{Kind: fsapi.ChangeLeased, Ino: dir.Ino, Type: dir.Type})
		synctest.Wait()
		if heard := l.take(); !slices.Equal(heard, []string{"inode 7 -1 0"}) {
			t.Errorf("at the lease the kernel heard %q", heard)
		}
		for _, waits := range []bool{true, false} { // only the reply that has recalled the lease
			busy := make(chan struct{})
			l.busy = busy
			v.changed(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: 8, Dir: dir.Ino, Name: "f"})
			time.AfterFunc(time.Millisecond, func() { close(busy) })
			v.awaitRecall(dir)
			if heard := l.take(); slices.Contains(heard, "entry 7 f") != waits {
				t.Errorf("before the reply the kernel heard %q", heard)
			}
			time.Sleep(time.Second)
			l.take()
		}
	})
}

// TestTooManyInvalidations is K3.
func TestTooManyInvalidations(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		v.max = 10
		l.busy = make(chan struct{})
		old := time.Now()
		time.Sleep(time.Hour)
		v.changed(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: 1000})
		synctest.Wait() // the goroutine waits in the kernel, and takes up none of what follows
		for i := range 100 {
			v.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: fsapi.Ino(i), Len: 1})
		}
		if v.awaitInode(99) {
			t.Error("a change that may have been lost counts as sent")
		}
		close(l.busy)
		if err := v.settle(context.Background()); err != nil {
			t.Fatal(err)
		}
		if h := l.take(); !slices.Contains(h, "forget names") || len(h) > 12 {
			t.Errorf("heard %v", h)
		}
		if !v.trusted(old) || v.trusted(time.Now()) {
			t.Error("what is trusted does not follow from when it changed")
		}
	})
}

// TestUnknownChange has the kernel ask for every name again, and keep no content of
// what may have changed.
func TestUnknownChange(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		old := time.Now()
		time.Sleep(time.Hour)
		v.changed(fsapi.Change{Kind: fsapi.ChangeUnknown})
		if err := v.settle(context.Background()); err != nil {
			t.Fatal(err)
		}
		if h := l.take(); !slices.Equal(h, []string{"forget names"}) {
			t.Errorf("heard %v", h)
		}
		if !v.trusted(old) || v.trusted(time.Now()) {
			t.Error("what is trusted does not follow from when it changed")
		}
	})
}

// TestKnownInodeIsNotRepeated: the kernel would discard the answer to a GETATTR that the repeat meets.
func TestKnownInodeIsNotRepeated(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		v.begin()
		v.changed(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: 7})
		time.Sleep(2 * repeatAfter)
		if h := l.take(); len(h) != 1 {
			t.Errorf("heard %v", h)
		}
	})
}

// TestChangeWaitsForMount is K4.
func TestChangeWaitsForMount(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		l.busy = make(chan struct{})
		defer close(l.busy)
		waited := func(door string) time.Duration {
			begin := time.Now()
			v.awaitDoor(context.Background(), door)
			return time.Since(begin)
		}
		v.changed(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: 8, Dir: 7, Name: "n", Door: "s3"})
		v.changed(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: 9, Dir: fsapi.RootIno, Name: "n", Door: "rest"})
		synctest.Wait()
		if d := waited("s3"); d != 0 {
			t.Errorf("a change in a directory that the kernel does not know waits for %v", d)
		}
		if first, second := waited("rest"), waited("rest"); first != stuckAfter || second != 0 {
			t.Errorf("changes wait for a mount that is stuck for %v, then for %v", first, second)
		}
	})
}

// TestMountsDoNotWaitForEachOther: a request gives up when it has locked the directory that its own mount needs, while
// another door waits for that mount.
func TestMountsDoNotWaitForEachOther(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		l.busy = make(chan struct{})
		defer close(l.busy)
		same, giveUp := context.WithCancel(context.Background())
		defer v.hold(&hold{[2]fsapi.Ino{fsapi.RootIno}, giveUp})()
		another, giveUp := context.WithCancel(context.Background())
		defer v.hold(&hold{[2]fsapi.Ino{7}, giveUp})()
		v.changed(fsapi.Change{Kind: fsapi.ChangeCreate, Dir: fsapi.RootIno, Name: "n", Door: "other"})
		l.busy <- struct{}{} // the directory's attributes need no lock
		synctest.Wait()
		if same.Err() != nil {
			t.Error("a request gave up although nobody waits for its mount")
		}
		go v.awaitDoor(context.Background(), "other")
		synctest.Wait()
		if same.Err() == nil || another.Err() != nil {
			t.Errorf("the request in the same directory: %v; in another: %v", same.Err(), another.Err())
		}
	})
}

// TestLockAfterMissedChanges is K5 with K3: open files are read again.
func TestLockAfterMissedChanges(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		v.open = func() []fsapi.Ino { return []fsapi.Ino{7} }
		v.changed(fsapi.Change{Kind: fsapi.ChangeUnknown})
		v.catchUp(context.Background(), 7)
		if end, _ := v.takeWritten(7); end != toEnd || !slices.Contains(l.take(), "inode 7 0 0") {
			t.Errorf("the lock is granted with old pages, or an old size: written up to %d", end)
		}
	})
}

// TestFirstChangeDropsAbsentNames: no server waits for a shared mount at the second change of a directory.
func TestFirstChangeDropsAbsentNames(t *testing.T) {
	withInvalidator(t, func(v *invalidator, l *listener) {
		v.negative.add(2, "second", time.Second)
		v.negative.add(2, "own", time.Second)
		v.negative.drop(2, "own")
		v.negative.add(3, "elsewhere", time.Second)
		v.changed(fsapi.Change{Kind: fsapi.ChangeCreate, Dir: 2, Name: "first"})
		synctest.Wait()
		if d := cmp.Diff([]string{"entry 2 first", "entry 2 second", "inode 2 0 0"}, l.take()); d != "" {
			t.Error(d)
		}
	})
}
