package local_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

func (r *rig) wantDirty(ino fsapi.Ino, want bool, when string) {
	r.Helper()
	if got := r.fs.DirtyInodes(); got.Contains(ino) != want {
		r.Fatalf("%s: inode %d is dirty: %v, want %v: %v", when, ino, !want, want, got)
	}
}

func TestDirtyInodes(t *testing.T) {
	r := newClaimRigWith(t, time.Hour, rigOptions{options: idle})
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, rw)
	r.ok(err)
	for what, change := range map[string]func() error{
		"a write":      func() error { _, err := f.WriteAt(r.ctx, []byte("new"), 0); return err },
		"a truncation": func() error { return f.Truncate(r.ctx, 100) },
		"a change of times after a write": func() error {
			r.write(f, []byte("newer"), 0)
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, r.ino, vfs.SetAttr{TouchMtime: true})
			return err
		},
	} {
		r.ok(change())
		r.wantDirty(r.ino, true, "after "+what)
		r.ok(f.Sync(r.ctx, false))
		r.wantDirty(r.ino, false, "after the fsync of "+what)
	}
	_, err = f.ReadAt(r.ctx, make([]byte, 1), 0)
	r.ok(err)
	r.ok(f.Close())
	r.wantDirty(r.ino, false, "after a read")

	for _, c := range []vfs.Claim{{Delegation: vfs.LockWrite}, {}, {Deny: vfs.OpenRead}, {}, {Delegation: vfs.LockRead, Deny: vfs.OpenWrite}, {}} {
		r.ok(r.holder.Claim(r.ctx, r.ino, c, false))
		r.wantDirty(r.ino, c.Delegation == vfs.LockWrite || c.Deny == vfs.OpenRead, fmt.Sprintf("with the claim %+v", c))
	}

	r.ok(r.fs.Freeze(r.ctx))
	r.wantDirty(r.ino, true, "in a frozen volume")
}

func TestManyDirtyInodesTakeFewRanges(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	old := r.create("old")
	var dirty []fsapi.Ino
	for i := range 3000 {
		f := r.create(fmt.Sprint(i))
		if i%3 == 2 {
			r.write(f, []byte("x"), 0)
			dirty = append(dirty, f.Ino())
			r.wantDirty(f.Ino(), true, "after a write")
		}
		r.ok(f.Close())
	}
	if got := r.fs.DirtyInodes(); len(got) > 64 {
		t.Errorf("%d ranges", len(got))
	}
	r.wantDirty(old.Ino(), false, "beside many writers")
	r.wantDirty(dirty[0], true, "beside many writers")
	r.ok(old.Close())
}

// A follower can show a change as soon as it is committed. The leader must not answer from its older cache after that.
func TestLeaderIsNeverBehindItsLog(t *testing.T) {
	r, spy := newSpiedRig(t)
	f := r.create("f")
	defer f.Close()
	r.fs.DirtyInodes()
	var size int64
	grow := func() { size++; r.ok(f.Allocate(r.ctx, 0, 0, size)) }
	put := func() { size++; r.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Size: &size}}) }
	for _, c := range []struct {
		name   string
		change func()
		shows  func() bool
	}{
		{"Getattr", put, func() bool { a, _ := r.fs.Getattr(r.ctx, f.Ino()); return a.Size == size }},
		{"Attr", put, func() bool { a, _ := f.Attr(r.ctx); return a.Size == size }},
		{"ReadNames", put, func() (ok bool) {
			d, _ := r.fs.OpenDir(r.ctx, fsapi.Root, fsapi.RootIno)
			defer d.Close()
			d.ReadNames(r.ctx, "e", "", func(e fsapi.Dirent, _ []byte) bool { ok = e.Attr.Size == size; return false })
			return ok
		}},
		{"Lookup", grow, func() bool { a, _ := r.fs.Lookup(r.ctx, fsapi.Root, fsapi.RootIno, "f"); return a.Size == size }},
		{"Getxattr", func() { r.ok(r.fs.Setxattr(r.ctx, fsapi.Root, f.Ino(), "user.a", nil, 0)) },
			func() bool { _, err := r.fs.Getxattr(r.ctx, fsapi.Root, f.Ino(), "user.a"); return err == nil }},
		{"Parent", func() { r.mv("/f", "/g") }, func() bool { _, name, _ := r.fs.Parent(r.ctx, f.Ino()); return name == "g" }},
	} {
		r.ok(r.fs.FlushAll())
		shown, before := make(chan bool, 1), r.meta.LastSeq()
		var read atomic.Bool
		var hook func()
		hook = func() {
			if r.meta.LastSeq() == before { // a transaction that is restarted
				spy.afterCommit.Store(&hook)
				return
			}
			go func() { shown <- c.shows(); read.Store(true) }()
			harness.Until(t, "the read ends or waits", func() bool { return read.Load() || harness.OnStack("awaitPublished") })
		}
		spy.afterCommit.Store(&hook)
		if c.change(); !<-shown {
			t.Errorf("%s does not show a committed change", c.name)
		}
	}
}
