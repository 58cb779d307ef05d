package meta

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const attrName = "user.a"

// charged is the length of a value of attrName that costs an empty file n bytes.
func charged(n int) int { return int(fsapi.FreeAttrBytes(0)) + n - len(attrName) }

func (f *fixture) tryOn(ino fsapi.Ino, fn func(tx *Tx, in *Inode) error) error {
	return f.try(func(tx *Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		return fn(tx, in)
	})
}

func (f *fixture) setAttr(ino fsapi.Ino, name string, n int) error {
	return f.tryOn(ino, func(tx *Tx, in *Inode) error { return tx.SetXattr(in, name, make([]byte, n)) })
}

func (f *fixture) chown(ino fsapi.Ino, uid, gid uint32) error {
	return f.tryOn(ino, func(tx *Tx, in *Inode) error {
		in.Uid, in.Gid = uid, gid
		return tx.SetInode(in)
	})
}

func (f *fixture) symlink(dir fsapi.Ino, name string, n int) error {
	return f.tryOn(dir, func(tx *Tx, in *Inode) error {
		_, err := tx.Create(in, name, NewInode{Type: fsapi.TypeSymlink, Target: strings.Repeat("x", n)})
		return err
	})
}

func (f *fixture) is(err, want error) {
	f.t.Helper()
	if !errors.Is(err, want) {
		f.t.Fatalf("got %v, want %v", err, want)
	}
}

func (f *fixture) holds(dir fsapi.Ino, bytes int64) {
	f.t.Helper()
	if got := f.usage(dir).Bytes; got != bytes {
		f.t.Fatalf("directory %d holds %d bytes, want %d", dir, got, bytes)
	}
}

func (f *fixture) countStep() (more bool) {
	f.t.Helper()
	more, err := f.s.CountUsage(f.t.Context(), f.vol)
	f.is(err, nil)
	return more
}

func (f *fixture) countAll() {
	f.t.Helper()
	for f.countStep() {
	}
}

func (f *fixture) restart() {
	f.t.Helper()
	var err error
	f.s, err = Open(f.t.Context(), f.e, Options{Clock: clocktest.Ticking(f.clock)})
	f.is(err, nil)
}

func (f *fixture) owns(o fsapi.Owner) (u fsapi.Usage) {
	f.view(func(tx *Tx) error {
		q, err := tx.OwnerQuota(o)
		u = q.Used
		return err
	})
	return u
}

func TestAttributesCountToQuotas(t *testing.T) {
	f := newFixture(t)
	d := f.make(fsapi.RootIno, "d", fsapi.TypeDirectory)
	sub := f.make(d, "sub", fsapi.TypeDirectory)
	a, out := f.make(sub, "a", fsapi.TypeRegular), f.make(fsapi.RootIno, "out", fsapi.TypeRegular)
	f.is(f.setAttr(a, attrName, charged(3000)), nil)
	f.setQuota(d, Quota{Bytes: 5000})
	f.holds(d, 3000)
	f.is(f.setAttr(a, attrName, charged(5001)), fsapi.Quota)
	f.is(f.setAttr(d, attrName, charged(2001)), fsapi.Quota)
	f.is(f.symlink(sub, "l", int(fsapi.FreeAttrBytes(0))+2001), fsapi.Quota)
	f.is(f.fallocate(a, 2001), fsapi.Quota)
	f.is(f.setAttr(out, attrName, charged(2001)), nil)
	f.is(f.rename(fsapi.RootIno, "out", d, "in"), fsapi.Quota)

	f.is(f.symlink(sub, "l", int(fsapi.FreeAttrBytes(0))+2000), nil)
	f.holds(d, 5000)
	f.is(f.setAttr(f.make(d, "small", fsapi.TypeRegular), attrName, charged(0)), nil)
	f.is(f.setAttr(a, attrName, charged(1000)), nil) // in a full quota
	f.is(f.remove(sub, "l", UnlinkToTrash), nil)
	f.holds(d, 1000)
	f.holds(fsapi.RootIno, 1000+2000+2001)
	f.clean()
}

func TestAttributesOfAnInodeAreBounded(t *testing.T) {
	f := newFixture(t)
	a := f.make(fsapi.RootIno, "a", fsapi.TypeRegular)
	const each = fsapi.MaxXattr - len("user.00")
	for i := range fsapi.MaxXattrTotal / fsapi.MaxXattr {
		f.is(f.setAttr(a, fmt.Sprintf("user.%02d", i), each), nil)
	}
	f.is(f.setAttr(a, attrName, 0), fsapi.NoSpace)
	f.is(f.setAttr(a, xattrACL, 44), nil)
	f.is(f.setAttr(a, "user.00", each), nil) // it does not grow
	f.change(a, func(tx *Tx, in *Inode) error { return tx.CopyXattr(in, attrName, nil) })
	f.clean()
}

// An earlier release reserves numbers before it changes a volume, and leaves the ledger alone.
func TestUsageIsCountedAfterAnEarlierRelease(t *testing.T) {
	f := newFixture(t)
	d := f.make(fsapi.RootIno, "d", fsapi.TypeDirectory)
	f.setQuota(d, Quota{Bytes: 1 << 20})
	a, b := f.make(d, "a", fsapi.TypeRegular), f.make(d, "b", fsapi.TypeRegular)
	f.is(f.setAttr(a, attrName, charged(500)), nil)
	f.is(f.setAttr(b, attrName, 1), nil)
	f.restart()
	f.make(d, "c", fsapi.TypeRegular)
	if f.countStep() {
		t.Fatal("a restart alone has the volume counted again")
	}
	f.raw(func(w kv.Tx) {
		w.Put(volKey(nil, tabNumber, f.vol), putUint(nil, 1<<30))
		w.Put(xattrKey(nil, f.vol, a, attrName), make([]byte, charged(70)))
		w.Put(xattrKey(nil, f.vol, b, attrName), make([]byte, charged(9000)))
	})
	f.restart()
	f.clean()
	f.change(b, func(tx *Tx, in *Inode) error { return tx.RemoveXattr(in, attrName) })
	f.holds(d, 0)
	f.restart() // numbers were reserved again, which must not hide it
	f.countAll()
	f.holds(d, 70)
	f.clean()
}

func TestOwnerQuota(t *testing.T) {
	f := newFixture(t)
	ann, staff := fsapi.Owner{ID: 7}, fsapi.Owner{Group: true, ID: 7}
	a, b := f.make(fsapi.RootIno, "a", fsapi.TypeRegular), f.make(fsapi.RootIno, "b", fsapi.TypeRegular)
	f.is(f.chown(a, 7, 0), nil)
	f.is(f.fallocate(a, 600), nil)
	f.is(f.fallocate(b, 600), nil)
	f.do(func(tx *Tx) error {
		return errors.Join(tx.SetOwnerQuota(ann, Quota{Bytes: 1000}), tx.SetOwnerQuota(staff, Quota{Inodes: 1}))
	})
	f.countAll()
	f.restart()
	f.is(f.fallocate(a, 1001), fsapi.Quota)
	f.is(f.setAttr(a, attrName, charged(401)), fsapi.Quota)
	f.is(f.chown(b, 7, 0), fsapi.Quota)
	f.is(f.chown(b, 0, 7), nil)
	f.is(f.chown(a, 7, 7), fsapi.Quota)
	f.link(a, fsapi.RootIno, "again")
	if got, want := f.owns(ann), (fsapi.Usage{Bytes: 600, Inodes: 1}); got != want {
		t.Fatalf("ann owns %+v, want %+v", got, want)
	}
	f.is(f.remove(fsapi.RootIno, "b", UnlinkToTrash), nil)
	f.is(f.chown(a, 7, 7), nil)
	f.is(f.tryOn(b, func(tx *Tx, in *Inode) error {
		root, err := tx.Inode(fsapi.RootIno)
		return cmp.Or(err, tx.Link(root, "b", in))
	}), fsapi.Quota)
	f.clean()

	f.raw(func(w kv.Tx) { w.Add(ledgerKey(nil, f.vol, ledgerOwnerBytes, ownerID(ann)), 5) })
	if p := f.problems(); len(p) != 1 || p[0].Text != "use of user 7 in bytes is recorded as 605 but should be 600" {
		t.Fatalf("the check finds %v", p)
	}
	_, err := f.s.Checker().Repair(t.Context(), f.vol, nil, func(Problem) {})
	f.is(err, nil)
	f.clean()
}

// The check agrees with the counters after any changes, also in the middle of counting.
func TestUsageIsCountedWhileTheVolumeChanges(t *testing.T) {
	f, r := newFixture(t), rand.New(rand.NewPCG(1, 2))
	type name struct {
		dir, ino fsapi.Ino
		name     string
	}
	dirs, names := []fsapi.Ino{fsapi.RootIno}, []name(nil)
	pick := func() fsapi.Ino { return dirs[r.IntN(len(dirs))] }
	add := func() {
		n := name{dir: pick(), name: fmt.Sprint(r.Uint64())}
		if r.IntN(8) == 0 {
			n.ino = f.make(n.dir, n.name, fsapi.TypeDirectory)
			dirs = append(dirs, n.ino)
		} else {
			n.ino = f.make(n.dir, n.name, fsapi.TypeRegular)
		}
		names = append(names, n)
	}
	change := func() {
		i := r.IntN(len(names))
		n, to, fresh := &names[i], pick(), fmt.Sprint(r.Uint64())
		isDir := slices.Contains(dirs, n.ino)
		switch op := r.IntN(10); {
		case op == 0:
			add()
		case op <= 2:
			f.is(f.setAttr(n.ino, attrName, r.IntN(3000)), nil)
		case op == 3:
			f.is(f.chown(n.ino, r.Uint32N(3), r.Uint32N(3)), nil)
		case op == 4:
			f.is(f.symlink(to, fresh, 1+r.IntN(3000)), nil)
		case op == 5:
			if err := f.remove(n.dir, n.name, UnlinkMode(r.IntN(3))); !errors.Is(err, fsapi.NotEmpty) {
				f.is(err, nil)
				dirs = slices.DeleteFunc(dirs, func(d fsapi.Ino) bool { return d == n.ino })
				names = slices.Delete(names, i, i+1)
			}
		case isDir:
			f.setQuota(n.ino, Quota{Bytes: r.Int64N(2) << 40})
		case op == 6:
			f.is(f.fallocate(n.ino, 1+r.Int64N(1<<26)), nil)
		case op == 7:
			f.link(n.ino, to, fresh)
			names = append(names, name{to, n.ino, fresh})
		default:
			f.is(f.rename(n.dir, n.name, to, fresh), nil)
			n.dir, n.name = to, fresh
		}
	}
	for range 2 * countStepInodes {
		add()
		change()
	}
	f.clean()
	f.do(func(tx *Tx) error { return tx.SetOwnerQuota(fsapi.Owner{ID: 1}, Quota{Bytes: 1 << 50}) })
	steps := 0
	for more := true; more; steps++ {
		more = f.countStep()
		for range 200 {
			change()
		}
		f.clean()
		f.restart()
	}
	if u := f.owns(fsapi.Owner{ID: 1}); steps < 3 || u.Bytes == 0 {
		t.Fatalf("%d steps counted %+v", steps, u)
	}
}
