package remote_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/vfstest"
	"github.com/strakefs/strake/test/harness"
)

// mounted is who asks through a mount.
var mounted = &fsapi.Cred{Uid: 1000, Gid: 1000, KernelChecked: true, Door: fsapi.ParseDoor("fuse")}

func leasing(o *remote.Options) { o.DirLeases, o.SelectiveNotices, o.QuietDoor = true, true, "fuse" }

func (r *rig) mkdir(fs vfs.FS, dir fsapi.Ino, name string) fsapi.Ino {
	r.Helper()
	a, err := fs.Mknod(r.Context(), mounted, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	r.ok(err)
	return a.Ino
}

// unpack makes a file with the calls that a kernel sends for tar(1).
func unpack(ctx context.Context, fs vfs.FS, dir fsapi.Ino, name, text string) (fsapi.Attr, error) {
	if _, err := fs.Lookup(ctx, mounted, dir, name); !errors.Is(err, fsapi.NotExist) {
		return fsapi.Attr{}, fmt.Errorf("lookup of %s: %w", name, errors.Join(err, fsapi.Exist))
	}
	a, f, err := fs.Create(ctx, mounted, dir, name, vfs.NewNode{Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return a, err
	}
	if _, err = fs.Getxattr(ctx, mounted, a.Ino, vfs.CapabilityXattr); errors.Is(err, fsapi.NoAttr) {
		_, err = f.WriteAt(ctx, []byte(text), 0)
	}
	if err == nil {
		a, err = fs.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(uint32(0o644)), Mtime: new(time.Unix(1e9, 0))})
	}
	_, stat := fs.Getattr(ctx, dir)
	return a, errors.Join(err, closeEarly(ctx, fs, f), stat)
}

// closeEarly closes a file as a mount with a spool does. The Flush of a bare session would make it durable.
func closeEarly(ctx context.Context, fs vfs.FS, f vfs.File) (err error) {
	if _, bare := fs.(*remote.FS); !bare {
		err = f.Flush(ctx, vfs.LockOwner{})
	}
	return errors.Join(err, f.Close())
}

func (r *rig) unpack(fs vfs.FS, dir fsapi.Ino, name string) fsapi.Attr {
	r.Helper()
	a, err := unpack(r.Context(), fs, dir, name, "text of "+name)
	r.ok(err)
	return a
}

// stored reports whether the server has an inode. It recalls nothing.
func (r *rig) stored(ino fsapi.Ino) bool {
	_, _, err := r.local.Parent(r.Context(), ino)
	return err == nil
}

// deferredFile is a client with the directory /d, in which it has made the file f without the server.
func (r *rig) deferredFile(change func(*remote.Options)) (fs *remote.FS, dir fsapi.Ino, a fsapi.Attr) {
	r.Helper()
	fs = r.client(func(o *remote.Options) {
		if leasing(o); change != nil {
			change(o)
		}
	})
	dir = r.mkdir(fs, fsapi.RootIno, "d")
	if a = r.unpack(fs, dir, "f"); r.stored(a.Ino) {
		r.Fatal("the file was not deferred")
	}
	return fs, dir, a
}

// TestLeasedRoundTrips: many small files cost the server a few calls and transactions.
func TestLeasedRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 2000
		r := newRig(t)
		var calls atomic.Int64
		r.stop()
		r.confirm = func() func(context.Context) error {
			calls.Add(1)
			return func(context.Context) error { return nil }
		}
		r.start()
		fs := r.client(leasing)
		dir := r.mkdir(fs, fsapi.RootIno, "d")
		before := r.meta.LastSeq()
		for n := range files {
			if n%100 == 99 {
				dir = r.mkdir(fs, dir, "below")
			}
			r.unpack(fs, dir, fmt.Sprint(n))
			if n%100 == 50 {
				r.ok(fs.Unlink(t.Context(), mounted, dir, fmt.Sprint(n)))
			}
		}
		r.ok(fs.Syncfs(t.Context()))
		transactions := r.meta.LastSeq() - before
		if t.Logf("%d calls and %d transactions for %d files", calls.Load(), transactions, files); calls.Load() > files/20 || transactions > files/8 {
			t.Error("that is too many")
		}
		if a, err := r.local.Lookup(t.Context(), fsapi.Root, dir, fmt.Sprint(files-1)); err != nil || r.content(a.Ino) != fmt.Sprint("text of ", files-1) {
			t.Errorf("the last file: %+v, %v", a, err)
		}
	})
}

// TestRecall: whoever looks finds all that the holder has answered, without a wait.
func TestRecall(t *testing.T) {
	root := fsapi.Root
	listed := func(ctx context.Context, fs vfs.FS, byName bool) error {
		d, err := fs.OpenDir(ctx, root, fsapi.RootIno)
		if err != nil {
			return err
		}
		if byName {
			return errors.Join(d.ReadNames(ctx, "", "", func(fsapi.Dirent, []byte) bool { return true }), d.Close())
		}
		return errors.Join(d.Read(ctx, 0, true, func(fsapi.Dirent) bool { return true }), d.Close())
	}
	type scene struct {
		*rig
		ctx            context.Context
		dir, file, far fsapi.Ino // far is the directory /far, which has the directory in
	}
	for name, look := range map[string]func(s scene) error{
		"lookup":  func(s scene) error { return failure(s.local.Lookup(s.ctx, root, fsapi.RootIno, "d")) },
		"getattr": func(s scene) error { return failure(s.local.Getattr(s.ctx, s.dir)) },
		"open":    func(s scene) error { return failure(s.local.Open(s.ctx, root, s.file, vfs.OpenRead)) },
		"readdir": func(s scene) error { return listed(s.ctx, s.local, false) },
		"names":   func(s scene) error { return listed(s.ctx, s.local, true) },
		"session": func(s scene) error { return failure(vfs.Walk(s.ctx, s.client(leasing), root, "d/f", false)) },
		"chmod": func(s scene) error {
			return failure(s.local.Setattr(s.ctx, root, s.dir, vfs.SetAttr{Mode: new(uint32(0))}))
		},
		"xattr":  func(s scene) error { return s.local.Setxattr(s.ctx, root, s.dir, "user.a", nil, 0) },
		"link":   func(s scene) error { return failure(s.local.Link(s.ctx, root, s.file, s.far, "l")) },
		"rename": func(s scene) error { return s.local.Rename(s.ctx, root, fsapi.RootIno, "d", fsapi.RootIno, "e", 0) },
		"move":   func(s scene) error { return s.local.Rename(s.ctx, root, s.far, "in", fsapi.RootIno, "in", 0) },
		"create": func(s scene) error {
			s.fails("create", failure(s.local.Mknod(s.ctx, root, s.dir, "f", vfs.NewNode{Type: fsapi.TypeRegular})), fsapi.Exist)
			return nil
		},
		"rmdir": func(s scene) error {
			s.fails("rmdir", s.local.Rmdir(s.ctx, root, fsapi.RootIno, "d"), fsapi.NotEmpty)
			return nil
		},
		"batch": func(s scene) error {
			return failure(s.local.Batch(s.ctx, root, []vfs.Op{{Kind: vfs.OpLink, Path: "d/f", To: "g"}}))
		},
		"batch move": func(s scene) error {
			return failure(s.local.Batch(s.ctx, root, []vfs.Op{{Kind: vfs.OpRename, Path: "far/in", To: "in"}}))
		},
		"bucket": func(s scene) error {
			return s.local.Setxattr(s.ctx, root, s.far, vfs.BucketXattr, []byte(`{"versioning":"Enabled"}`), 0)
		},
		"syncfs":   func(s scene) error { return s.local.Syncfs(s.ctx) },
		"snapshot": func(s scene) error { return failure(s.local.CreateSnapshot(s.ctx, root, vfs.Snapshot{Name: "s"})) },
		"clone":    func(s scene) error { return failure(s.local.Clone(s.ctx, root, "far", "copy", nil)) },
		"quota":    func(s scene) error { return s.local.SetQuota(s.ctx, root, fsapi.RootIno, local.Quota{Inodes: 1}) },
		"owner":    func(s scene) error { return s.local.SetOwnerQuota(root, fsapi.Owner{ID: 1000}, local.Quota{Inodes: 1}) },
		"policy":   func(s scene) error { return s.local.SetPolicy(s.ctx, root, s.far, policy.Policy{Ack: policy.AckAsync}) },
		"trash":    func(s scene) error { return failure(s.local.EmptyTrash(s.ctx, 0, time.Time{})) },
		"freeze":   func(s scene) error { return errors.Join(s.local.Freeze(s.ctx), s.local.Thaw(s.ctx)) },
		"halt":     func(s scene) error { return s.server.Halt(s.ctx, s.volume(), func() error { return nil }) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				far := r.mkdir(r.local, fsapi.RootIno, "far")
				r.mkdir(r.local, far, "in")
				_, dir, a := r.deferredFile(nil)
				began := time.Now()
				r.ok(look(scene{r, t.Context(), dir, a.Ino, far}))
				if !r.stored(a.Ino) || time.Since(began) > 0 {
					t.Fatalf("after %v the server has the file: %v", time.Since(began), r.stored(a.Ino))
				}
				if got := r.content(a.Ino); got != "text of f" {
					t.Errorf("it holds %q", got)
				}
			})
		})
	}
}

func failure[T any](_ T, err error) error { return err }

// TestNoLease: where a rule may refuse a change, or the client is not to decide, the server answers.
func TestNoLease(t *testing.T) {
	root := fsapi.Root
	xattr := func(name string, value []byte) func(*rig, fsapi.Ino) (vfs.FS, error) {
		return func(r *rig, dir fsapi.Ino) (vfs.FS, error) {
			return r.client(leasing), r.local.Setxattr(r.Context(), root, dir, name, value, 0)
		}
	}
	acl := vfs.ACL{{Tag: vfs.ACLUserObj, Perm: 7}, {Tag: vfs.ACLGroupObj, Perm: 5}, {Tag: vfs.ACLOther}}
	for name, prepare := range map[string]func(r *rig, dir fsapi.Ino) (vfs.FS, error){
		"not asked for": func(r *rig, _ fsapi.Ino) (vfs.FS, error) { return r.client(nil), nil },
		"quota nearly used": func(r *rig, dir fsapi.Ino) (vfs.FS, error) {
			return r.client(leasing), r.local.SetQuota(r.Context(), root, dir, local.Quota{Inodes: 100})
		},
		"small quota of the volume": func(r *rig, _ fsapi.Ino) (vfs.FS, error) {
			return r.client(leasing), r.local.SetQuota(r.Context(), root, fsapi.RootIno, local.Quota{Bytes: 1 << 20})
		},
		"small quota of the user": func(r *rig, _ fsapi.Ino) (vfs.FS, error) {
			return r.client(leasing), r.local.SetOwnerQuota(root, fsapi.Owner{ID: mounted.Uid}, local.Quota{Inodes: 100})
		},
		"retention": func(r *rig, dir fsapi.Ino) (vfs.FS, error) {
			p := policy.Policy{Retention: policy.Retention{Mode: policy.Governance, Period: time.Hour, Grace: time.Hour}}
			return r.client(leasing), r.local.SetPolicy(r.Context(), root, dir, p)
		},
		"versioning":  xattr(vfs.BucketXattr, []byte(`{"versioning":"Enabled"}`)),
		"default ACL": xattr("system.posix_acl_default", acl.Bytes()),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				top := r.mkdir(r.local, fsapi.RootIno, "top")
				fs, err := prepare(r, top)
				r.ok(err)
				if a := r.unpack(fs, r.mkdir(fs, top, "d"), "f"); !r.stored(a.Ino) {
					t.Error("the file was deferred")
				}
				if r.warmUp(fs, top) {
					t.Error("the old directory was leased")
				}
			})
		})
	}
}

// TestContendedLease: a client whose leases are recalled all the time gets few.
func TestContendedLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		fs, leased := r.client(leasing), 0
		for n := range 200 {
			dir := r.mkdir(fs, fsapi.RootIno, fmt.Sprint(n))
			if !r.stored(r.unpack(fs, dir, "f").Ino) {
				leased++
			}
			r.ok(failure(r.local.Lookup(t.Context(), fsapi.Root, dir, "f")))
			time.Sleep(100 * time.Millisecond)
		}
		if leased < 2 || leased > 6 {
			t.Errorf("%d of 200 directories were leased", leased)
		}
	})
}

func icy(cold *ice) func(*remote.Options) {
	return func(o *remote.Options) {
		dial := o.Dial
		o.Dial = func(ctx context.Context) (net.Conn, error) {
			c, err := dial(ctx)
			if err != nil {
				return nil, err
			}
			return &frozen{Conn: c, ice: cold}, nil
		}
	}
}

// TestSilentLeaseHolder: others wait for a bounded time. What the holder had not sent never arrives, and its fsync says so.
func TestSilentLeaseHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx, cold := newRig(t), t.Context(), &ice{}
		fs, dir, _ := r.deferredFile(icy(cold))
		_, open, err := fs.Create(ctx, mounted, dir, "open", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		cold.freeze()
		began := time.Now()
		mine, err := r.local.Mknod(ctx, fsapi.Root, dir, "f", vfs.NewNode{Type: fsapi.TypeFIFO})
		if r.ok(err); time.Since(began) < session.LockLease || time.Since(began) > session.LockLease+time.Second {
			t.Errorf("the other waited for %v", time.Since(began))
		}
		cold.melt()
		r.fails("fsync of a lost file", open.Sync(ctx, false), fsapi.Lost)
		r.fails("fsync of the directory", vfs.SyncDir(ctx, fs, mounted, dir), fsapi.Lost)
		r.ok(vfs.SyncDir(ctx, fs, mounted, dir))
		r.fails("syncfs", fs.Syncfs(ctx), fsapi.Lost)
		if a, err := fs.Lookup(ctx, mounted, dir, "f"); err != nil || a.Ino != mine.Ino {
			t.Errorf("the holder finds %+v, %v", a, err)
		}
		r.fails("lookup of a lost file", failure(r.local.Lookup(ctx, fsapi.Root, dir, "open")), fsapi.NotExist)
	})
}

// hooked is a volume that calls a function before each Mknod and Create.
type hooked struct {
	vfs.FS
	before func()
}

func (h hooked) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	h.before()
	return h.FS.Mknod(ctx, c, dir, name, n)
}

func (h hooked) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	h.before()
	return h.FS.Create(ctx, c, dir, name, n, flags)
}

// TestRecallDuringMkdir: a mkdir succeeds whose lease is given back before the directory exists.
func TestRecallDuringMkdir(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.stop()
		r.through = func(v *session.Volume) {
			volume := v.FS
			v.FS = hooked{volume, func() { _ = volume.Syncfs(t.Context()) }}
		}
		r.start()
		fs := r.client(leasing)
		if a := r.unpack(fs, r.mkdir(fs, fsapi.RootIno, "d"), "f"); !r.stored(a.Ino) {
			t.Error("the file was deferred without a lease")
		}
	})
}

// TestLostWritesReplaceNothing: a file whose writes were lost after its close does not take the place of a good one.
func TestLostWritesReplaceNothing(t *testing.T) {
	for name, publish := range map[string]func(ctx context.Context, fs vfs.FS, dir, ino fsapi.Ino) error{
		"rename": func(ctx context.Context, fs vfs.FS, dir, _ fsapi.Ino) error {
			return fs.Rename(ctx, mounted, dir, "new", fsapi.RootIno, "good", 0)
		},
		"link": func(ctx context.Context, fs vfs.FS, _, ino fsapi.Ino) error {
			return failure(fs.Link(ctx, mounted, ino, fsapi.RootIno, "final"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx, cold, goOn := newRig(t), t.Context(), &ice{}, make(chan struct{})
				var slow atomic.Bool
				r.stop()
				r.through = func(v *session.Volume) {
					v.FS = hooked{v.FS, func() {
						if slow.Load() {
							<-goOn
						}
					}}
				}
				r.start()
				good := r.unpack(r.local, fsapi.RootIno, "good")
				fs := r.client(func(o *remote.Options) { leasing(o); icy(cold)(o) })
				dir := r.mkdir(fs, fsapi.RootIno, "d")
				slow.Store(true)
				a, f, err := fs.Create(ctx, mounted, dir, "new", vfs.NewNode{Mode: 0o644}, rw)
				r.ok(err)
				time.Sleep(100 * time.Millisecond) // the batch with the create is under way
				r.ok(errors.Join(failure(f.WriteAt(ctx, []byte("newer"), 0)), f.Close()))
				cold.freeze()
				close(goOn)
				synctest.Wait()
				r.server.Disconnect("here")
				cold.melt()
				r.fails(name, publish(ctx, fs, dir, a.Ino), fsapi.Lost)
				if now, err := r.local.Lookup(ctx, fsapi.Root, fsapi.RootIno, "good"); err != nil || now.Ino != good.Ino {
					t.Errorf("the good file is now %+v, %v", now, err)
				}
				r.ok(publish(ctx, fs, dir, a.Ino))
				r.fails("syncfs", fs.Syncfs(ctx), fsapi.Lost)
			})
		})
	}
}

// TestLeaseIsGivenBack: nobody waits for a client that fails after it has synced, locked, or done nothing for a while.
func TestLeaseIsGivenBack(t *testing.T) {
	for name, do := range map[string]func(context.Context, vfs.File) error{
		"idle":  func(context.Context, vfs.File) error { time.Sleep(3 * time.Second); return nil },
		"fsync": func(ctx context.Context, f vfs.File) error { return f.Sync(ctx, false) },
		"lock":  func(ctx context.Context, f vfs.File) error { return f.SetLock(ctx, whole(1, vfs.LockWrite), false) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx, cold := newRig(t), t.Context(), &ice{}
				fs, dir, _ := r.deferredFile(icy(cold))
				_, f, err := fs.Create(ctx, mounted, dir, "g", vfs.NewNode{Mode: 0o644}, rw)
				r.ok(err)
				r.ok(do(ctx, f))
				synctest.Wait()
				cold.freeze()
				defer cold.melt()
				began := time.Now()
				if r.ok(failure(r.local.Lookup(ctx, fsapi.Root, dir, "g"))); time.Since(began) > 0 {
					t.Errorf("the other waited for %v", time.Since(began))
				}
			})
		})
	}
}

// TestSleepingLeaseHolder: a machine that wakes up believes nothing of its lease before it has heard from the server.
func TestSleepingLeaseHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx, cold := newRig(t), t.Context(), &ice{}
		var slept atomic.Int64
		fs, dir, _ := r.deferredFile(func(o *remote.Options) {
			icy(cold)(o)
			awake := o.SinceBoot
			o.SinceBoot = func() time.Duration { return awake() + time.Duration(slept.Load()) }
		})
		cold.freeze()
		r.server.Disconnect("here")
		r.mkdir(r.local, dir, "new")
		slept.Store(int64(time.Hour))
		time.AfterFunc(time.Millisecond, cold.melt)
		r.ok(failure(fs.Lookup(ctx, mounted, dir, "new")))
		r.fails("syncfs", fs.Syncfs(ctx), fsapi.Lost)
	})
}

// TestLeaveSavesTheBacklog: a server that stops, and a client that does, lose nothing.
func TestLeaveSavesTheBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		_, _, a := r.deferredFile(nil)
		if r.server.Shutdown(t.Context()); !r.stored(a.Ino) {
			t.Error("the server has stopped without the file")
		}
		r.stop()
		r.start()
		fs, err := remote.Open(t.Context(), remote.Options{Dial: r.dial, DirLeases: true, SinceBoot: func() time.Duration { return time.Hour }})
		r.ok(err)
		a = r.unpack(fs, r.mkdir(fs, fsapi.RootIno, "e"), "g")
		if r.ok(fs.Close(t.Context())); !r.stored(a.Ino) || r.content(a.Ino) != "text of g" {
			t.Error("the client has stopped without saving the file")
		}
	})
}

// failing is a volume whose changes of names and attributes fail from some point on.
type failing struct {
	vfs.FS
	left *atomic.Int64
	err  error
}

func (f failing) fail() error {
	if f.left.Add(-1) < 0 {
		return f.err
	}
	return nil
}

func (f failing) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	if err := f.fail(); err != nil {
		return fsapi.Attr{}, err
	}
	return f.FS.Mknod(ctx, c, dir, name, n)
}

func (f failing) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	if err := f.fail(); err != nil {
		return fsapi.Attr{}, nil, err
	}
	return f.FS.Create(ctx, c, dir, name, n, flags)
}

func (f failing) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if err := f.fail(); err != nil {
		return fsapi.Attr{}, err
	}
	return f.FS.Setattr(ctx, c, ino, s)
}

func (f failing) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if err := f.fail(); err != nil {
		return err
	}
	return f.FS.Unlink(ctx, c, dir, name)
}

// oneByOne is a volume that stores no inodes together.
type oneByOne struct{ session.Backend }

func (oneByOne) MakeAll(context.Context, fsapi.Call, []vfs.NewEntry) bool { return false }

// TestBatchEndsAnywhere lets a batch end at each of its changes. After a failover all is there once. After the loss of the
// session, or an error, a prefix is, and fsync says so.
func TestBatchEndsAnywhere(t *testing.T) {
	// The names in /d before each change that can fail, and after the last.
	prefixes := []string{"", "a", "a", "a sub", "a open sub", "a b open sub", "b c open sub", "c open sub", "a c open sub", "a c open sub", "a c sub"}
	for _, how := range []string{"failover", "failover with shared transactions", "lost session", "error"} {
		for point, want := range prefixes {
			last := point == len(prefixes)-1
			t.Run(fmt.Sprint(how, " ", point), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, ctx, left := newRig(t), t.Context(), new(atomic.Int64)
					var deaf atomic.Bool
					r.stop()
					r.through = func(v *session.Volume) {
						v.FS = failing{v.FS, left, map[bool]error{true: fsapi.NoSpace, false: fsapi.Fenced}[how == "error"]}
						if how != "failover with shared transactions" {
							v.Local = oneByOne{v.Local}
						}
					}
					r.start()
					fs := r.client(func(o *remote.Options) {
						leasing(o)
						o.Dial = func(ctx context.Context) (net.Conn, error) {
							c, err := r.dial(ctx)
							if err != nil {
								return nil, err
							}
							return unanswered{c, &deaf}, nil
						}
					})
					left.Store(int64(1 + point))
					dir := r.mkdir(fs, fsapi.RootIno, "d")
					first := r.unpack(fs, dir, "a")
					r.mkdir(fs, dir, "sub")
					_, open, err := fs.Create(ctx, mounted, dir, "open", vfs.NewNode{Mode: 0o644}, rw)
					r.ok(errors.Join(err, failure(open.WriteAt(ctx, []byte("still open"), 0))))
					r.unpack(fs, dir, "b")
					r.ok(errors.Join(fs.Rename(ctx, mounted, dir, "a", dir, "c", 0), fs.Unlink(ctx, mounted, dir, "b")))
					again, err := unpack(ctx, fs, dir, "a", "again")
					r.ok(errors.Join(err, fs.Unlink(ctx, mounted, dir, "open")))
					deaf.Store(how != "error")
					time.Sleep(100 * time.Millisecond)
					left.Store(1 << 30)
					if how != "error" {
						id := r.server.List()[0].ID
						if r.crash(); how == "lost session" {
							r.ok(r.meta.EndSession(ctx, id))
						}
						deaf.Store(false)
						r.start()
					}
					r.ok(r.server.AwaitGrace(ctx, r.vol.ID))
					if strings.HasPrefix(how, "failover") {
						want = prefixes[len(prefixes)-1]
					}
					if got := strings.Join(r.names(r.local, dir), " "); got != want {
						t.Errorf("the directory has %q, want %q", got, want)
					}
					if how == "lost session" || how == "error" && !last {
						r.fails("fsync of the directory", vfs.SyncDir(ctx, fs, mounted, dir), fsapi.Lost)
						r.fails("syncfs", fs.Syncfs(ctx), fsapi.Lost)
						if got := strings.Join(r.names(fs, dir), " "); got != want {
							t.Errorf("the client finds %q, want %q", got, want)
						}
						if a := r.unpack(fs, r.mkdir(fs, dir, "next"), "f"); a.Ino <= again.Ino {
							t.Errorf("inode %d follows %d", a.Ino, again.Ino)
						}
						return
					}
					p := make([]byte, 20)
					n, err := open.ReadAt(ctx, p, 0)
					r.ok(errors.Join(err, open.Close(), vfs.SyncDir(ctx, fs, mounted, dir)))
					if string(p[:n]) != "still open" || r.content(first.Ino) != "text of a" || r.content(again.Ino) != "again" {
						t.Errorf("the files hold %q, %q and %q", p[:n], r.content(first.Ino), r.content(again.Ino))
					}
					if a, err := r.local.Getattr(ctx, first.Ino); err != nil || a.Mode != 0o644 || !a.Mtime.Equal(first.Mtime) {
						t.Errorf("the first is %+v, %v", a, err)
					}
				})
			})
		}
	}
}

// names are those in a directory, in order.
func (r *rig) names(fs vfs.FS, dir fsapi.Ino) (list []string) {
	r.Helper()
	d, err := fs.OpenDir(r.Context(), fsapi.Root, dir)
	r.ok(err)
	r.ok(errors.Join(d.ReadNames(r.Context(), "", "", func(e fsapi.Dirent, _ []byte) bool {
		list = append(list, e.Name)
		return true
	}), d.Close()))
	return list
}

// TestLeasesRace lets two clients and a door of the server make the same names, while connections break. Each name is made once,
// and is there for all as soon as it was.
func TestLeasesRace(t *testing.T) {
	harness.Slow(t)
	r, ctx := newRig(t), t.Context()
	const names = 20
	for round := range 25 {
		users := []vfs.FS{r.client(leasing), r.client(leasing), r.settled()}
		dir := r.mkdir(users[0], fsapi.RootIno, fmt.Sprint(round))
		var made [names]atomic.Int32
		var wg sync.WaitGroup
		for u, fs := range users {
			wg.Go(func() {
				time.Sleep(time.Duration(u*round) * 100 * time.Microsecond)
				if u == 1 && round%3 == 0 {
					r.cut()
				}
				for n := range names {
					a, err := fs.Mknod(ctx, mounted, dir, fmt.Sprint(n), vfs.NewNode{Type: fsapi.TypeDirectory})
					if err != nil {
						if !errors.Is(err, fsapi.Exist) {
							t.Errorf("user %d: %v", u, err)
						}
						continue
					}
					if made[n].Add(1); n < names/2 {
						continue
					}
					if seen, err := users[(u+1)%len(users)].Lookup(ctx, mounted, dir, fmt.Sprint(n)); err != nil || seen.Ino != a.Ino {
						t.Errorf("user %d has made inode %d, and the next finds %d, %v", u, a.Ino, seen.Ino, err)
					}
				}
			})
		}
		wg.Wait()
		for n := range made {
			if made[n].Load() != 1 {
				t.Errorf("round %d: name %d was made %d times", round, n, made[n].Load())
			}
		}
	}
}

// below shows a directory as the root of a volume.
type below struct {
	vfs.FS
	top fsapi.Ino
}

func (b below) in(ino fsapi.Ino) fsapi.Ino {
	if ino == fsapi.RootIno {
		return b.top
	}
	return ino
}

func (b below) out(a fsapi.Attr, err error) (fsapi.Attr, error) {
	if a.Ino == b.top {
		a.Ino = fsapi.RootIno
	}
	return a, err
}

func (b below) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if dir == fsapi.RootIno && name == ".." {
		name = "."
	}
	return b.out(b.FS.Lookup(ctx, c, b.in(dir), name))
}

func (b below) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	return b.out(b.FS.Getattr(ctx, b.in(ino)))
}

func (b below) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	return b.out(b.FS.Setattr(ctx, c, b.in(ino), s))
}

func (b below) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	return b.FS.Mknod(ctx, c, b.in(dir), name, n)
}

func (b below) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	return b.FS.Create(ctx, c, b.in(dir), name, n, flags)
}

func (b below) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	return b.FS.Link(ctx, c, ino, b.in(dir), name)
}

func (b below) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return b.FS.Unlink(ctx, c, b.in(dir), name)
}

func (b below) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return b.FS.Rmdir(ctx, c, b.in(dir), name)
}

func (b below) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	return b.FS.Rename(ctx, c, b.in(fromDir), from, b.in(toDir), to, flags)
}

func (b below) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	return b.FS.OpenDir(ctx, c, b.in(ino))
}

func (b below) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	if ino == fsapi.RootIno {
		return 0, "", nil
	}
	dir, name, err := b.FS.Parent(ctx, ino)
	a, err := b.out(fsapi.Attr{Ino: dir}, err)
	return a.Ino, name, err
}

func (b below) Watch(fn func(fsapi.Change)) (stop func()) {
	return b.FS.Watch(func(c fsapi.Change) {
		for _, ino := range []*fsapi.Ino{&c.Ino, &c.Dir, &c.FromDir} {
			if *ino == b.top {
				*ino = fsapi.RootIno
			}
		}
		fn(c)
	})
}

func (b below) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	ops = slices.Clone(ops)
	for i := range ops {
		if ops[i].Path = "top/" + strings.TrimPrefix(ops[i].Path, "/"); ops[i].Kind == vfs.OpRename || ops[i].Kind == vfs.OpLink {
			ops[i].To = "top/" + strings.TrimPrefix(ops[i].To, "/")
		}
	}
	return b.FS.Batch(ctx, c, ops)
}

// TestLeasedConformance runs the suite as it is, and within a leased directory, where most changes are deferred.
func TestLeasedConformance(t *testing.T) {
	leased := func(o *remote.Options) { o.DirLeases = true }
	t.Run("root", func(t *testing.T) {
		vfstest.Run(t, func(t *testing.T) vfs.FS { return newRig(t).client(leased) }, vfstest.Caps{})
	})
	t.Run("below", func(t *testing.T) {
		vfstest.Run(t, func(t *testing.T) vfs.FS {
			r := newRig(t)
			fs := r.client(leased)
			top, err := fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "top", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
			r.ok(err)
			return below{fs, top.Ino}
		}, vfstest.Caps{Skip: map[string]string{
			"readdir/dots first, types and numbers": "it needs the real root",
			"readdir/attributes":                    "it needs the real root",
			"batch/the root":                        "it needs the real root",
			"watch/failures are silent":             "deferred changes from before the watch are told late",
		}})
	})
}
