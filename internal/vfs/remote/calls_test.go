package remote_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// This file pins what everyday work costs: the calls that the server gets, and the round trips that a program waits for.

const roundTrip = 4 * time.Millisecond

// meter counts the calls of a server, each of which takes a roundTrip of simulated time.
type meter struct {
	*rig
	calls atomic.Int64
}

func newMeter(r *rig) *meter {
	m := &meter{rig: r}
	r.stop()
	r.confirm = func() func(context.Context) error {
		m.calls.Add(1)
		return func(ctx context.Context) error { return clock.Sleep(ctx, clock.Real, roundTrip) }
	}
	r.start()
	return m
}

// costs fails the test if work takes more calls or round trips than given.
func (m *meter) costs(what string, calls, trips int, work func()) {
	m.Helper()
	before, began := m.calls.Load(), time.Now()
	work()
	waited := int(time.Since(began) / roundTrip)
	synctest.Wait()
	made := int(m.calls.Load() - before)
	if m.Logf("%s: %d calls, %d round trips", what, made, waited); made > calls || waited > trips {
		m.Errorf("%s: want at most %d calls and %d round trips", what, calls, trips)
	}
}

// plant makes dirs directories with ten files each below a directory, at the server.
func (r *rig) plant(top fsapi.Ino, dirs int) {
	for d := range dirs {
		dir := r.mkdir(r.local, top, fmt.Sprintf("d%03d", d))
		for f := range 10 {
			r.unpack(r.local, dir, fmt.Sprint(f))
		}
	}
	r.ok(r.local.Syncfs(r.Context()))
}

// list reads a directory as a kernel does.
func (r *rig) list(fs vfs.FS, dir fsapi.Ino) (list []fsapi.Dirent) {
	r.Helper()
	d, err := fs.OpenDir(r.Context(), mounted, dir)
	r.ok(err)
	r.ok(errors.Join(d.Read(r.Context(), 0, true, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." {
			list = append(list, e)
		}
		return true
	}), d.Close()))
	return list
}

// walk calls visit for everything below a directory, children first.
func (r *rig) walk(fs vfs.FS, dir fsapi.Ino, visit func(dir fsapi.Ino, e *fsapi.Dirent)) {
	for _, e := range r.list(fs, dir) {
		if e.Type == fsapi.TypeDirectory {
			r.walk(fs, e.Ino, visit)
		}
		visit(dir, &e)
	}
}

func (r *rig) text(fs vfs.FS, ino fsapi.Ino) string {
	r.Helper()
	f, err := fs.Open(r.Context(), mounted, ino, vfs.OpenRead)
	r.ok(err)
	p := make([]byte, 100)
	n, err := f.ReadAt(r.Context(), p, 0)
	r.ok(errors.Join(err, f.Close()))
	return string(p[:n])
}

const accessACL = "system.posix_acl_access"

var namedACL = vfs.ACL{{Tag: vfs.ACLUserObj, Perm: 6}, {Tag: vfs.ACLUser, ID: 7, Perm: 4}, {Tag: vfs.ACLGroupObj, Perm: 4}, {Tag: vfs.ACLMask, Perm: 4}, {Tag: vfs.ACLOther}}

func TestCostOfWalks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dirs = 100
		m, ctx := newMeter(newRig(t)), t.Context()
		top := m.mkdir(m.local, fsapi.RootIno, "top")
		m.plant(top, dirs)
		fs := m.client(leasing)
		askLikeLs := func(_ fsapi.Ino, e *fsapi.Dirent) {
			for _, name := range []string{accessACL, "security.selinux", "user.DOSATTRIB"} {
				m.fails(name, failure(fs.Getxattr(ctx, mounted, e.Ino, name)), fsapi.NoAttr)
			}
			m.ok(errors.Join(failure(fs.Listxattr(ctx, mounted, e.Ino)), failure(fs.Getattr(ctx, e.Ino))))
		}
		onlyFiles := func(visit func(fsapi.Ino, *fsapi.Dirent)) func(fsapi.Ino, *fsapi.Dirent) {
			return func(dir fsapi.Ino, e *fsapi.Dirent) {
				if e.Type == fsapi.TypeRegular {
					visit(dir, e)
				}
			}
		}
		m.costs("ls -lR", dirs+3, 10, func() { m.walk(fs, top, onlyFiles(askLikeLs)) })
		m.costs("again, with new access times", 2, 2, func() { m.walk(fs, top, onlyFiles(askLikeLs)) })
		m.costs("once more", 0, 0, func() { m.walk(fs, top, askLikeLs) })
		other, dir := m.client(leasing), m.list(m.local, top)[0].Ino
		m.costs("rsync's comparison", 5, 5, func() {
			for n := range 10 {
				m.ok(failure(other.Lookup(ctx, mounted, dir, fmt.Sprint(n))))
			}
		})
		m.costs("grep -r", 10*dirs+3, 45, func() {
			m.walk(fs, top, onlyFiles(func(_ fsapi.Ino, e *fsapi.Dirent) {
				if got := m.text(fs, e.Ino); got != "text of "+e.Name {
					t.Errorf("%s holds %q", e.Name, got)
				}
			}))
		})
	})
}

// A person who looks around, or opens one file, causes no prefetch.
func TestCostOfLookingAround(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMeter(newRig(t))
		top := m.mkdir(m.local, fsapi.RootIno, "top")
		m.plant(top, 20)
		fs, dir := m.client(leasing), top
		for range 2 {
			m.costs("a listing", 2, 2, func() { dir = m.list(fs, dir)[3].Ino })
			time.Sleep(3 * time.Second)
		}
		m.costs("a file", 2, 2, func() { m.text(fs, dir) })
	})
}

// A prefetch is not a use: it leaves access times and other mounts' leases alone.
func TestPrefetchIsNotSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		top := r.mkdir(r.local, fsapi.RootIno, "top")
		r.plant(top, 4)
		reader, writer := r.client(leasing), r.client(leasing)
		dirs := r.list(reader, top)
		deferred := r.unpack(writer, r.mkdir(writer, dirs[1].Ino, "new"), "f")
		files := r.list(reader, dirs[0].Ino)
		r.text(reader, files[0].Ino)
		r.text(reader, files[1].Ino)
		synctest.Wait()
		if r.stored(deferred.Ino) {
			t.Error("the lease was recalled")
		}
		for _, e := range []fsapi.Dirent{dirs[2], files[2]} {
			if a, err := r.local.Getattr(ctx, e.Ino); err != nil || !a.Atime.Equal(e.Attr.Atime) {
				t.Errorf("%s was read at %v, %v", e.Name, a.Atime, err)
			}
		}
		if got := r.list(reader, dirs[1].Ino); len(got) != 11 {
			t.Errorf("the directory with the lease has %d entries", len(got))
		}
	})
}

// What a listing has brought is gone from the cache when a change returns, whoever made it.
func TestListingFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		fs := r.client(leasing)
		for n, by := range []vfs.FS{fs, r.client(leasing), r.settled()} {
			dir := r.mkdir(r.local, fsapi.RootIno, fmt.Sprint(n))
			file := r.unpack(r.local, dir, "f").Ino
			sees := func(names []string, ino fsapi.Ino, xattr string, has bool) {
				t.Helper()
				want, _ := r.local.Getxattr(ctx, fsapi.Root, ino, xattr) // compared with has below
				for range 2 {                                            // the second time without contention, and so from the cache
					var got []string
					for _, e := range r.list(fs, dir) {
						got = append(got, e.Name)
					}
					value, err := fs.Getxattr(ctx, mounted, ino, xattr)
					all, _ := fs.Listxattr(ctx, mounted, ino)
					if !slices.Equal(got, names) || !slices.Equal(value, want) || errors.Is(err, fsapi.NoAttr) == has || slices.Contains(all, xattr) != has {
						t.Errorf("after a change by %d: %q, and %s is %q, %v among %q", n, got, xattr, value, err, all)
					}
					time.Sleep(3 * time.Second)
				}
			}
			sees([]string{"f"}, file, accessACL, false)
			r.ok(by.Setxattr(ctx, mounted, file, accessACL, namedACL.Bytes(), 0))
			sees([]string{"f"}, file, accessACL, true)
			r.ok(failure(by.Setattr(ctx, mounted, file, vfs.SetAttr{Mode: new(uint32(0o600))}))) // which changes the mask
			sees([]string{"f"}, file, accessACL, true)
			r.ok(by.Setxattr(ctx, mounted, file, "user.large", make([]byte, 5000), 0))
			sees([]string{"f"}, file, "user.large", true)
			r.unpack(by, dir, "g")
			sees([]string{"f", "g"}, dir, "user.a", false)
			r.ok(by.Rename(ctx, mounted, dir, "f", dir, "h", 0))
			r.ok(by.Setxattr(ctx, mounted, dir, "user.a", []byte("a"), 0)) // the lease on the names has ended already
			sees([]string{"g", "h"}, dir, "user.a", true)
		}
	})
}

// The old versions of a bucket are left out of its listing, and change without notices. A mount still finds them all.
func TestListingOfVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		bucket, fs := r.mkdir(r.local, fsapi.RootIno, "bucket"), r.client(leasing)
		r.ok(r.local.Setxattr(ctx, fsapi.Root, bucket, vfs.BucketXattr, []byte(`{"versioning":"Enabled"}`), 0))
		for versions := range 4 {
			r.ok(failure(r.settled().Batch(ctx, &fsapi.Cred{Door: fsapi.ParseDoor("rest")}, []vfs.Op{{Kind: vfs.OpPut, Path: "bucket/f", Data: fmt.Append(nil, versions)}})))
			if time.Sleep(3 * time.Second); len(r.list(fs, bucket)) != 1 || versions == 0 {
				continue
			}
			old, err := vfs.Walk(ctx, fs, mounted, "bucket/"+vfs.VersionsName+"/f", false)
			if r.ok(err); len(r.list(fs, old.Ino)) != versions {
				t.Errorf("%d of %d versions are listed", len(r.list(fs, old.Ino)), versions)
			}
		}
	})
}

// replaceLikeRsync writes a file under a temporary name, and renames it.
func (r *rig) replaceLikeRsync(fs vfs.FS, dir fsapi.Ino, name, text string) {
	r.Helper()
	ctx, temp := r.Context(), "."+name+".tmp"
	old, err := fs.Lookup(ctx, mounted, dir, name)
	r.ok(err)
	basis, err := fs.Open(ctx, mounted, old.Ino, vfs.OpenRead)
	r.ok(err)
	a, err := unpack(ctx, fs, dir, temp, text)
	r.ok(errors.Join(err, basis.Close()))
	f, err := fs.Open(ctx, mounted, a.Ino, vfs.OpenRead)
	r.ok(err)
	r.ok(errors.Join(failure(fs.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(uint32(0o644))})), f.Close()))
	r.ok(fs.Rename(ctx, mounted, dir, temp, dir, name, 0))
}

func TestCostOfChangesInOldDirectories(t *testing.T) {
	for _, who := range []string{"anybody", "under quotas", "confined token", "member"} {
		t.Run(who, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const files = 300
				f, ctx := newFamily(t), t.Context()
				m := newMeter(f.rig)
				fs, top := f.mountFor(who)
				dir := m.mkdir(fs, top, "old")
				phase := func(what string, calls, trips int, work func(name string)) {
					t.Helper()
					time.Sleep(time.Minute) // the lease ends
					m.costs(what, calls, trips, func() {
						for n := range files {
							work(fmt.Sprint(n))
						}
						m.ok(fs.Unsaved.Commit(ctx))
					})
				}
				phase("cp -p", 45, 40, func(name string) {
					minimal := vfs.ACL{{Tag: vfs.ACLUserObj, Perm: 6}, {Tag: vfs.ACLGroupObj, Perm: 4}, {Tag: vfs.ACLOther}}
					m.ok(fs.Setxattr(ctx, mounted, m.unpack(fs, dir, name).Ino, accessACL, minimal.Bytes(), 0))
				})
				phase("chmod", 15, 15, func(name string) {
					a, err := fs.Lookup(ctx, mounted, dir, name)
					if m.ok(err); a.Mode != 0o640 {
						t.Errorf("%s has mode %#o", name, a.Mode)
					}
					m.ok(failure(fs.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(uint32(0o400))})))
				})
				phase("rsync", 50, 45, func(name string) { m.replaceLikeRsync(fs, dir, name, "new "+name) })
				for _, e := range m.list(m.local, dir) {
					if got := m.content(e.Ino); got != "new "+e.Name {
						t.Errorf("%s holds %q", e.Name, got)
					}
				}
				phase("rm", 10, 10, func(name string) { m.ok(fs.Unlink(ctx, mounted, dir, name)) })
				m.ok(fs.Syncfs(ctx))
				if left := m.names(m.local, dir); len(left) > 0 {
					t.Errorf("%q are left", left)
				}
			})
		})
	}
}

// A program that syncs each change is not slowed down by leases that it would give back at once.
func TestCostOfSyncedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commits = 50
		m, ctx := newMeter(newRig(t)), t.Context()
		var calls []int64
		for n, change := range []func(*remote.Options){leasing, func(o *remote.Options) { leasing(o); o.DirLeases = false }} {
			fs, dir, before := m.client(change), m.mkdir(m.local, fsapi.RootIno, fmt.Sprint(n)), m.calls.Load()
			for range commits {
				_, f, err := fs.Create(ctx, mounted, dir, "journal", vfs.NewNode{Mode: 0o644}, rw)
				m.ok(err)
				m.ok(errors.Join(f.Sync(ctx, false), f.Close(), fs.Unlink(ctx, mounted, dir, "journal")))
			}
			calls = append(calls, m.calls.Load()-before)
		}
		if calls[0] != calls[1] {
			t.Errorf("%d calls, and %d without leases", calls[0], calls[1])
		}
	})
}

// In a directory that another client changes too, a create is a lookup and one transaction. A chmod still shows at once.
func TestCostOfSharedDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 200
		m, ctx := newMeter(newRig(t)), t.Context()
		dir, fs, other := m.mkdir(m.local, fsapi.RootIno, "shared"), m.client(leasing), m.settled()
		mayEnter := func() fsapi.Attr { // as the kernel asks for a user who does not own it
			a, err := fs.Getattr(ctx, dir)
			m.ok(err)
			m.fails("the ACL", failure(fs.Getxattr(ctx, mounted, dir, accessACL)), fsapi.NoAttr)
			return a
		}
		create := func(n int) {
			m.mkdir(other, dir, fmt.Sprint("other", n))
			mayEnter()
			m.fails("lookup", failure(fs.Lookup(ctx, mounted, dir, fmt.Sprint(n))), fsapi.NotExist)
			mayEnter()
			_, f, err := fs.Create(ctx, mounted, dir, fmt.Sprint(n), vfs.NewNode{Mode: 0o644}, rw)
			m.ok(err)
			m.ok(f.Close())
		}
		for n := range 20 {
			create(-1 - n)
		}
		before := m.meta.LastSeq()
		m.costs("creates", files*2+files/8, files*2+files/20, func() {
			for n := range files {
				create(n)
			}
		})
		if commits := m.meta.LastSeq() - before; commits > 2*files+2 {
			t.Errorf("%d transactions for %d files of each client", commits, files)
		}
		m.ok(failure(other.Setattr(ctx, fsapi.Root, dir, vfs.SetAttr{Mode: new(uint32(0o500))})))
		if a := mayEnter(); a.Mode != 0o500 {
			t.Errorf("after a chmod the mode is %#o", a.Mode)
		}
	})
}

// Samba lists a directory for each file that it creates. The server must not read all extended attributes each time.
func TestRelistingSkipsXattrs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dos = "user.DOSATTRIB"
		m, ctx := newMeter(newRig(t)), t.Context()
		fs := m.client(leasing)
		put := func(name string) fsapi.Ino {
			m.unpack(fs, fsapi.RootIno, name)
			a, err := fs.Lookup(ctx, mounted, fsapi.RootIno, name)
			m.ok(errors.Join(err, fs.Setxattr(ctx, mounted, a.Ino, dos, []byte(name), 0)))
			m.list(fs, fsapi.RootIno)
			return a.Ino
		}
		has := func(ino fsapi.Ino, want string) {
			if v, err := fs.Getxattr(ctx, mounted, ino, dos); string(v) != want {
				t.Errorf("got %q, %v; want %q", v, err, want)
			}
		}
		first, second := put("first"), put("second")
		m.costs("a file of the first listing", 0, 0, func() { has(first, "first") })
		before := m.calls.Load()
		if has(second, "second"); m.calls.Load() == before {
			t.Error("the second listing brought extended attributes")
		}
		time.Sleep(time.Second)
		third := put("third")
		m.costs("a file of a listing after a pause", 0, 0, func() { has(third, "third") })
	})
}
