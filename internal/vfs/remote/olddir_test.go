package remote_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// mountFor returns a mount that takes leases, and a directory in which it may work.
func (f *family) mountFor(who string) (*remote.FS, fsapi.Ino) {
	f.Helper()
	var credential access.Credential
	switch roomy := (local.Quota{Bytes: 1 << 30, Inodes: 10_000}); who {
	case "under quotas":
		f.ok(errors.Join(f.local.SetQuota(f.Context(), fsapi.Root, fsapi.RootIno, roomy), f.local.SetQuota(f.Context(), fsapi.Root, f.ann, roomy)))
		f.ok(f.local.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: mounted.Uid}, roomy))
	case "confined token":
		credential = token("t", f.ann)
	case "member":
		credential = f.annsKey()
	}
	return f.client(func(o *remote.Options) {
		if leasing(o); credential == nil {
			return
		}
		o.LocalUser = &remote.LocalUser{Uid: mounted.Uid, Gid: mounted.Gid}
		o.Dial = func(context.Context) (net.Conn, error) {
			return f.dialAs(session.Client{Principal: &access.Principal{Credential: credential, Conditions: map[string][]string{"aws:sourceip": {"192.0.2.1"}}}})
		}
	}), f.ann
}

// warmUp makes enough changes in a directory that a mount asks for its lease, and reports whether it has got it.
func (r *rig) warmUp(fs vfs.FS, dir fsapi.Ino) (leased bool) {
	r.Helper()
	for range 4 {
		a := r.unpack(fs, dir, "warm")
		leased = !r.stored(a.Ino)
		r.ok(fs.Unlink(r.Context(), mounted, dir, "warm"))
	}
	return leased
}

// Others see each deferred change at once, whatever they had cached or opened before the lease.
func TestOldDirectoryIsRecalled(t *testing.T) {
	for _, by := range []string{"mount", "door"} {
		for _, look := range []string{"lookup", "missing name", "attributes", "listing", "open directory"} {
			t.Run(by+"/"+look, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, ctx := newRig(t), t.Context()
					dir := r.mkdir(r.local, fsapi.RootIno, "d")
					r.unpack(r.local, dir, "gone")
					kept := r.unpack(r.local, dir, "kept")
					r.ok(r.local.Syncfs(ctx))
					fs, other := r.client(leasing), map[string]vfs.FS{"mount": r.client(leasing), "door": r.local}[by]
					opened, err := other.OpenDir(ctx, mounted, dir)
					r.ok(err)
					for range 2 { // the lease comes with the next change, when the other has filled its cache again
						r.unpack(fs, dir, "early")
						r.ok(fs.Unlink(ctx, mounted, dir, "early"))
					}
					time.Sleep(1500 * time.Millisecond)
					r.list(other, dir)
					r.ok(fs.Unlink(ctx, mounted, dir, "gone"))
					r.ok(failure(fs.Setattr(ctx, mounted, kept.Ino, vfs.SetAttr{Mode: new(uint32(0o400))})))
					if r.stored(r.unpack(fs, dir, "new").Ino) {
						t.Fatal("the file was not deferred")
					}
					began, names := time.Now(), []string{"kept", "new"}
					switch look {
					case "lookup":
						r.fails("lookup", failure(other.Lookup(ctx, mounted, dir, "gone")), fsapi.NotExist)
					case "missing name":
						r.ok(failure(other.Lookup(ctx, mounted, dir, "new")))
					case "attributes":
						if a, err := other.Getattr(ctx, kept.Ino); err != nil || a.Mode != 0o400 {
							t.Errorf("the mode is %#o, %v", a.Mode, err)
						}
					case "listing":
						names = nil
						for _, e := range r.list(other, dir) {
							names = append(names, e.Name)
						}
					case "open directory":
						names = nil
						r.ok(opened.Read(ctx, vfs.AfterDots, false, func(e fsapi.Dirent) bool { names = append(names, e.Name); return true }))
					}
					if r.ok(opened.Close()); !slices.Equal(names, []string{"kept", "new"}) || time.Since(began) > 0 {
						t.Errorf("after %v the other finds %q", time.Since(began), names)
					}
					if time.Sleep(10 * time.Second); by == "door" && look != "attributes" && r.warmUp(fs, dir) {
						t.Error("the directory was leased again, although it is shared")
					}
				})
			})
		}
	}
}

// A file that is in use, or that a rule protects, stays with the server. The rest of its directory is leased.
func TestFilesOutsideTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		dir := r.mkdir(r.local, fsapi.RootIno, "d")
		open, held := r.unpack(r.local, dir, "open"), r.unpack(r.local, dir, "held")
		r.ok(r.local.Syncfs(ctx))
		r.ok(r.local.Setxattr(ctx, fsapi.Root, held.Ino, vfs.RetentionXattr, []byte(policy.Retained{Hold: true}.String()), 0))
		f, err := r.local.Open(ctx, fsapi.Root, open.Ino, rw)
		r.ok(err)
		fs := r.client(leasing)
		for what, change := range map[string]func() error{
			"unlink": func() error { return fs.Unlink(ctx, mounted, dir, "held") },
			"chmod":  func() error { return failure(fs.Setattr(ctx, mounted, held.Ino, vfs.SetAttr{Mode: new(uint32(0))})) },
			"rename": func() error { return fs.Rename(ctx, mounted, dir, "open", dir, "held", 0) },
		} {
			if time.Sleep(2 * time.Minute); !r.warmUp(fs, dir) {
				t.Fatal("the directory is not leased")
			}
			r.fails(what, change(), fsapi.Immutable)
		}
		time.Sleep(2 * time.Minute)
		r.warmUp(fs, dir)
		r.ok(failure(f.WriteAt(ctx, []byte("longer than it was"), 0)))
		r.server.AwaitInvalidations(ctx)
		if a, err := fs.Lookup(ctx, mounted, dir, "open"); err != nil || a.Size != 18 {
			t.Errorf("the holder finds %d bytes, %v", a.Size, err)
		}
		r.ok(fs.Unlink(ctx, mounted, dir, "open"))
		if a, err := f.Attr(ctx); err != nil || a.Nlink != 0 {
			t.Errorf("the open file has %d names, %v", a.Nlink, err)
		}
		r.ok(errors.Join(f.Close(), fs.Syncfs(ctx)))
	})
}

// A file that was opened under the lease, without the server, stays readable after another client has removed it.
func TestLeasedOpenOutlivesItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		fs, dir, a := r.deferredFile(nil)
		f, err := fs.Open(ctx, mounted, a.Ino, vfs.OpenRead)
		if r.ok(err); r.stored(a.Ino) {
			t.Fatal("the open has sent the file")
		}
		r.ok(r.settled().Unlink(ctx, fsapi.Root, dir, "f"))
		p := make([]byte, 20)
		if n, err := f.ReadAt(ctx, p, 0); err != nil || string(p[:n]) != "text of f" {
			t.Errorf("read %q, %v", p[:n], err)
		}
		r.ok(f.Close())
	})
}

// Under a quota no deferred change fails, whoever uses the space up, and all of the quota can be used.
func TestLeaseUnderQuota(t *testing.T) {
	const limitBytes, limitInodes = 40 << 20, 3000
	for _, kind := range []string{"directory", "volume", "user"} {
		for _, filler := range []string{"the holder's files", "the holder's bytes", "another's files", "another's bytes", "a batch"} {
			t.Run(kind+"/"+filler, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, ctx := newRig(t), t.Context()
					top, quota := r.mkdir(r.local, fsapi.RootIno, "top"), local.Quota{Bytes: limitBytes, Inodes: limitInodes}
					beside := r.mkdir(r.local, top, "beside")
					switch kind {
					case "directory":
						r.ok(r.local.SetQuota(ctx, fsapi.Root, top, quota))
					case "volume":
						r.ok(r.local.SetQuota(ctx, fsapi.Root, fsapi.RootIno, quota))
					case "user":
						r.ok(errors.Join(r.local.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: mounted.Uid}, quota), r.local.CountUsage(ctx)))
					}
					fs := r.client(leasing)
					dir := r.mkdir(fs, top, "d")
					first := r.unpack(fs, dir, "first")
					if r.stored(first.Ino) {
						t.Fatal("the file was not deferred")
					}
					by, in, size := vfs.FS(r.local), beside, 0
					if strings.HasPrefix(filler, "the holder") {
						by, in = fs, dir
					}
					if strings.HasSuffix(filler, "bytes") || filler == "a batch" {
						size = 64 << 10
					}
					var err error
					made := 0
					for content := make([]byte, size); err == nil; made++ {
						if copy(content, fmt.Sprint(made)); filler == "a batch" {
							_, err = by.Batch(ctx, mounted, []vfs.Op{{Kind: vfs.OpPut, Path: fmt.Sprint("top/beside/", made), Data: content}})
						} else {
							_, err = unpack(ctx, by, in, fmt.Sprint(made), string(content))
						}
					}
					r.fails("the last file", err, fsapi.Quota)
					if r.ok(fs.Syncfs(ctx)); r.content(first.Ino) != "text of first" || made < limitInodes-5 && made*size < limitBytes-1<<20 {
						t.Errorf("%d files fitted, and the first holds %q", made, r.content(first.Ino))
					}
				})
			})
		}
	}
}

// What the server would refuse a member fails at once, also where the local superuser has passed the kernel.
func TestMemberIsRefusedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		others := f.node(f.ann, "others", fsapi.TypeRegular, 1002)
		sticky, readable := f.node(f.ann, "sticky", fsapi.TypeDirectory, 1002), f.node(f.ann, "readable", fsapi.TypeDirectory, 1002)
		f.node(sticky, "f", fsapi.TypeRegular, 1002)
		f.ok(failure(f.local.Setattr(ctx, fsapi.Root, sticky, vfs.SetAttr{Mode: new(uint32(0o1777))})))
		f.ok(failure(f.local.Setattr(ctx, fsapi.Root, readable, vfs.SetAttr{Mode: new(uint32(0o755))})))
		fs, home := f.mountFor("member")
		fifo := vfs.NewNode{Type: fsapi.TypeFIFO}
		for what, refused := range map[string]func() error{
			"chmod of another's file": func() error { return failure(fs.Setattr(ctx, mounted, others, vfs.SetAttr{Mode: new(uint32(0))})) },
			"chown":                   func() error { return failure(fs.Setattr(ctx, mounted, f.a, vfs.SetAttr{Uid: new(uint32(7))})) },
			"sticky":                  func() error { return fs.Unlink(ctx, mounted, sticky, "f") },
			"read-only":               func() error { return failure(fs.Mknod(ctx, mounted, readable, "f", fifo)) },
			"internal name":           func() error { return failure(fs.Mknod(ctx, mounted, home, vfs.S3Prefix+"x", fifo)) },
			"another's folder":        func() error { return failure(fs.Mknod(ctx, mounted, f.bob, "f", fifo)) },
			"own read-only": func() error {
				dir := f.mkdir(fs, home, "locked")
				f.ok(failure(fs.Setattr(ctx, mounted, dir, vfs.SetAttr{Mode: new(uint32(0o555))})))
				return failure(fs.Mknod(ctx, mounted, dir, "f", fifo))
			},
		} {
			if time.Sleep(2 * time.Minute); !f.warmUp(fs, home) {
				t.Fatal("the home is not leased")
			}
			if err := refused(); !errors.Is(err, fsapi.Access) && !errors.Is(err, fsapi.NotPermitted) {
				t.Errorf("%s: %v", what, err)
			}
		}
		f.warmUp(fs, home)
		a, file, err := fs.Create(ctx, &fsapi.Cred{KernelChecked: true}, home, "object", vfs.NewNode{Mode: 0o444}, vfs.OpenWrite)
		f.ok(err)
		f.ok(errors.Join(failure(file.WriteAt(ctx, []byte("as git does"), 0)), file.Close(), fs.Syncfs(ctx)))
		if stored, err := f.local.Getattr(ctx, a.Ino); err != nil || a.Uid != mounted.Uid || stored.Uid != 1001 || f.content(a.Ino) != "as git does" {
			t.Errorf("the file of %d is stored as %+v, %v", a.Uid, stored, err)
		}
	})
}

// A policy that tells some names from others leaves every change to the server.
func TestNoLeaseUnderPartialPolicy(t *testing.T) {
	for name, statement := range map[string]string{
		"a denied suffix":       `{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}, {"Effect": "Deny", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::home/*.exe"}`,
		"a denied name":         `{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}, {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::home/ann/x.exe"}`,
		"all but a name":        `{"Effect": "Allow", "Action": "s3:*", "NotResource": "arn:aws:s3:::home/ann/x.exe"}`,
		"only some names":       `{"Effect": "Allow", "Action": ["s3:Get*", "s3:List*"], "Resource": "*"}, {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::home/ann/w*"}`,
		"a denial of elsewhere": `{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}, {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::home/bob/*"}`,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFamily(t)
				f.ok(f.users.PutPolicy(t.Context(), "own", []byte(`{"Version": "2012-10-17", "Statement": [`+statement+`]}`)))
				fs, home := f.mountFor("member")
				leased := f.warmUp(fs, home)
				_, err := unpack(t.Context(), fs, home, "x.exe", "")
				if uniform := name == "a denial of elsewhere"; leased != uniform || (err == nil) != uniform {
					t.Errorf("leased: %v; the file: %v", leased, err)
				}
			})
		})
	}
}

// The check of a member's rights reads directories that another mount has leased. Two batches must not wait for each other.
func TestBatchRecallsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, cold := newFamily(t), &ice{}
		member, home := f.mountFor("member")
		if !f.warmUp(member, home) {
			t.Fatal("the home is not leased")
		}
		admin := f.client(func(o *remote.Options) { leasing(o); icy(cold)(o) })
		if !f.warmUp(admin, f.top) {
			t.Fatal("the bucket is not leased")
		}
		cold.freeze()
		defer cold.melt()
		began := time.Now()
		a := f.unpack(member, home, "f")
		if f.ok(failure(f.local.Getattr(t.Context(), a.Ino))); time.Since(began) > 0 {
			t.Errorf("the recall took %v", time.Since(began))
		}
	})
}

// D2, D33: if the session is lost with a deferred rename over a file, the name has a whole version at every instant.
func TestLateReplayOfReplacement(t *testing.T) {
	t.Parallel()
	leave := func(l *laptop) (dir fsapi.Ino) {
		dir = l.mkdir(l.local, fsapi.RootIno, "d")
		l.save(l.local, "/d/f", "old")
		l.ok(l.local.Syncfs(l.Context()))
		if !l.warmUp(l.FS, dir) {
			l.Fatal("the directory is not leased")
		}
		l.replaceLikeRsync(l.FS, dir, "f", "new")
		l.disconnect()
		l.loseSession()
		return dir
	}
	for cut := int64(0); cut < 3000; cut += 150 {
		withHardMount(t, fmt.Sprint("interrupted after ", cut), nil, func(l *laptop) {
			dir := leave(l)
			l.has(map[string]string{"/d/f": "old"})
			l.cutAfter.Store(cut)
			l.comeHome()
			l.ok(l.Syncfs(l.Context()))
			if l.has(map[string]string{"/d/f": "new"}); len(l.names(l.local, dir)) != 1 {
				l.Errorf("the directory has %q", l.names(l.local, dir))
			}
		})
	}
	withHardMount(t, "the new version does not fit", nil, func(l *laptop) {
		dir := leave(l)
		l.ok(l.local.SetQuota(l.Context(), fsapi.Root, dir, local.Quota{Inodes: 1}))
		l.out.Store(false)
		time.Sleep(5 * time.Minute)
		l.has(map[string]string{"/d/f": "old"})
		l.ok(l.local.SetQuota(l.Context(), fsapi.Root, dir, local.Quota{}))
		l.ok(l.Commit(l.Context()))
		l.has(map[string]string{"/d/f": "new"})
	})
	withHardMount(t, "another has saved the file", nil, func(l *laptop) {
		dir := leave(l)
		l.save(l.local, "/d/f", "theirs")
		l.comeHome()
		var texts []string
		for _, e := range l.list(l.local, dir) {
			texts = append(texts, l.content(e.Ino))
		}
		if !slices.Equal(texts, []string{"theirs", "new"}) {
			l.Errorf("%q hold %q", l.names(l.local, dir), texts)
		}
		l.fails("syncfs", l.Syncfs(l.Context()), fsapi.Lost)
		l.hasLost = true
	})
}
