package remote_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/vfstest"
)

// Volume implements access.Volumes. A server's waits for sessions to come back, so these must not need it for their own volume.
func (r *rig) Volume(name string) (vfs.FS, string, error) {
	if name == "" || name == "v" {
		r.Error("a session waits for itself")
	}
	return nil, "", fsapi.Errorf(fsapi.NotExist, "there is no volume %s", name)
}

// bearer is a client with a credential, which a test may replace.
type bearer struct {
	*remote.FS
	who   atomic.Pointer[access.Principal]
	dials atomic.Int32
}

func (r *rig) mountAs(c access.Credential, local *remote.LocalUser) *bearer {
	r.Helper()
	b := &bearer{}
	b.who.Store(&access.Principal{Credential: c, Conditions: map[string][]string{"aws:sourceip": {"192.0.2.1"}}})
	b.FS = r.client(func(o *remote.Options) {
		o.LocalUser = local
		o.Dial = func(context.Context) (net.Conn, error) {
			b.dials.Add(1)
			return r.dialAs(session.Client{Principal: b.who.Load()})
		}
	})
	return b
}

func token(origin string, dir fsapi.Ino) access.Credential {
	return access.Fixed(access.Grant{Role: access.RoleWrite, Origin: origin, Dir: dir})
}

// family has /home/ann of uid 1001, with the file a, and /home/bob with the file b, whose mode lets everybody in.
type family struct {
	*rig
	users         *iam.Table
	key           iam.AccessKey // of ann
	ann, bob, top fsapi.Ino
	a, b          fsapi.Ino
}

const ownFolder = `{"Version": "2012-10-17", "Statement": [
	{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::home/${aws:username}/*", "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}},
	{"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::home", "Condition": {"StringLike": {"s3:prefix": "${aws:username}/*"}}}]}`

func newFamily(t *testing.T) *family {
	f := &family{rig: newRig(t)}
	var err error
	f.users, err = iam.Open(t.Context(), f.meta, make([]byte, 32), clock.Real)
	f.ok(err)
	f.ok(f.users.PutPolicy(t.Context(), "own", []byte(ownFolder)))
	f.ok(f.users.CreateUser(t.Context(), iam.User{Name: "ann", Uid: 1001, Gid: 1001, Groups: nil, Policies: []string{"own"}}))
	f.key, err = f.users.CreateKey(t.Context(), iam.AccessKey{User: "ann"})
	f.ok(err)
	f.top = f.node(fsapi.RootIno, "home", fsapi.TypeDirectory, 0)
	f.ann, f.bob = f.node(f.top, "ann", fsapi.TypeDirectory, 1001), f.node(f.top, "bob", fsapi.TypeDirectory, 1002)
	f.a, f.b = f.node(f.ann, "a", fsapi.TypeRegular, 1001), f.node(f.bob, "b", fsapi.TypeRegular, 1002)
	return f
}

func (f *family) node(dir fsapi.Ino, name string, t fsapi.FileType, uid uint32) fsapi.Ino {
	f.Helper()
	a, err := f.settled().Mknod(f.Context(), &fsapi.Cred{Uid: uid, Gid: uid, KernelChecked: true}, dir, name, vfs.NewNode{Type: t, Mode: 0o777})
	f.ok(err)
	return a.Ino
}

func (f *family) annsKey() access.Credential {
	f.Helper()
	_, who, err := f.users.Key(f.key.ID)
	f.ok(err)
	return access.UserCredential(f.users, who)
}

func (r *rig) fails(what string, err error, want fsapi.Kind) {
	r.Helper()
	if !errors.Is(err, want) {
		r.Errorf("%s: %v, want %v", what, err, want)
	}
}

// kernel is what a FUSE mount says of root.
var kernel = &fsapi.Cred{KernelChecked: true}

func TestConformanceWithToken(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		return newRig(t).mountAs(access.Fixed(access.Grant{Role: access.RoleAdmin, Origin: "token"}), nil).FS
	}, vfstest.Caps{})
}

// When Revoke returns, the session and its locks are gone, nothing is answered from the cache, and the client has given up.
func TestRevocationEndsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		m := f.mountAs(f.annsKey(), nil)
		_, err := m.Lookup(ctx, kernel, f.ann, "a")
		f.ok(err)
		small, err := m.Open(ctx, kernel, f.a, vfs.OpenRead)
		f.ok(err)
		_, held, err := m.Create(ctx, kernel, f.ann, "locked", vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
		f.ok(err)
		lock := vfs.Lock{Type: vfs.LockWrite, End: 10, Owner: vfs.LockOwner{Owner: 1}}
		f.ok(held.SetLock(ctx, lock, false))

		f.ok(f.access.Revoke(ctx, func() error { return f.users.DeleteKey(ctx, f.key.ID) }))
		if list, locks := f.server.List(), f.local.Locks().Held(); len(list)+len(locks) > 0 {
			t.Errorf("sessions %v and locks %v are left", list, locks)
		}
		_, err = m.Lookup(ctx, kernel, f.ann, "a")
		f.fails("a cached name", err, fsapi.Unauthorized)
		_, err = small.ReadAt(ctx, make([]byte, 1), 0)
		f.fails("a cached file", err, fsapi.Unauthorized)
		_, err = held.WriteAt(ctx, []byte("x"), 0)
		f.fails("an open file", err, fsapi.Unauthorized)
		f.fails("unlink", m.Unlink(ctx, kernel, f.ann, "a"), fsapi.Unauthorized)
		time.Sleep(time.Minute)
		if n := m.dials.Load(); n != 2 {
			t.Errorf("it connected %d times, want the first 2", n)
		}
	})
}

// A client that was away at the revocation is refused, and stops trying.
func TestRefusedClientGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		m := r.mountAs(token("one", 0), nil)
		m.who.Store(&access.Principal{Credential: func() (*access.Grant, error) { return nil, fsapi.Errorf(fsapi.Unauthorized, "deleted") }})
		r.cut()
		time.Sleep(2 * time.Hour)
		_, err := m.Getattr(t.Context(), fsapi.RootIno)
		r.fails("getattr", err, fsapi.Unauthorized)
		n := m.dials.Load()
		if time.Sleep(10 * time.Hour); n > 100 || m.dials.Load() != n {
			t.Errorf("it connected %d times, then %d", n, m.dials.Load())
		}
	})
}

func TestOnlyItsCredentialResumes(t *testing.T) {
	for _, restart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			m := r.mountAs(token("one", 0), nil)
			id := r.server.List()[0].ID
			own := m.who.Swap(&access.Principal{Credential: token("two", 0)})
			if r.cut(); restart {
				r.crash()
				r.start()
			}
			time.Sleep(time.Second)
			_, err := m.Statfs(t.Context(), fsapi.RootIno)
			r.fails("another token", err, fsapi.Access)
			m.who.Store(own)
			time.Sleep(time.Second)
			if list := r.server.List(); len(list) != 1 || list[0].ID != id || list[0].SilentFor != 0 {
				t.Errorf("its own token has the sessions %v", list)
			}
		})
	}
}

// No call reaches another's files, by name or by inode number, whatever the client says of its uid.
func TestConfinedSession(t *testing.T) {
	for _, kind := range []string{"user", "directory"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, ctx := newFamily(t), t.Context()
				m := f.mountAs(map[string]access.Credential{"user": f.annsKey(), "directory": token("dir", f.ann)}[kind], nil)
				var mu sync.Mutex
				var heard []string
				defer m.Watch(func(c fsapi.Change) {
					mu.Lock()
					defer mu.Unlock()
					heard = append(heard, c.Name, c.From)
				})()
				_, err := m.Lookup(ctx, kernel, f.bob, "b")
				f.fails("lookup", err, fsapi.Access)
				_, err = m.Getattr(ctx, f.b)
				f.fails("getattr", err, fsapi.Access)
				_, err = m.Open(ctx, kernel, f.b, vfs.OpenRead)
				f.fails("open", err, fsapi.Access)
				_, err = m.Link(ctx, kernel, f.b, f.ann, "mine")
				f.fails("link", err, fsapi.Access)
				_, _, err = m.Create(ctx, kernel, f.bob, "new", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
				f.fails("create", err, fsapi.Access)
				_, err = m.Batch(ctx, kernel, []vfs.Op{{Kind: vfs.OpRemove, Path: "home/bob/b"}})
				f.fails("batch", err, fsapi.Access)
				_, err = m.Lookup(ctx, kernel, fsapi.RootIno, vfs.VirtualName)
				f.fails("snapshots", err, fsapi.Access)
				_, err = vfs.PathAt(ctx, m, f.ann, time.Now())
				f.fails("former paths", err, fsapi.NoAttr)

				// It hears the names of its own directory only, and its cache follows a file that leaves.
				_, err = m.Lookup(ctx, kernel, f.ann, "a")
				f.ok(err)
				f.node(f.bob, "secret1", fsapi.TypeRegular, 0)
				f.ok(f.settled().Rename(ctx, fsapi.Root, f.ann, "a", f.bob, "secret2", 0))
				f.ok(f.settled().Rename(ctx, fsapi.Root, f.bob, "secret1", f.ann, "gift", 0))
				_, err = m.Lookup(ctx, kernel, f.ann, "a")
				f.fails("a file that left", err, fsapi.NotExist)
				_, err = m.Getattr(ctx, f.a)
				f.fails("its inode", err, fsapi.Access)
				mu.Lock()
				defer mu.Unlock()
				if strings.Contains(strings.Join(heard, " "), "secret") || !slices.Contains(heard, "gift") || !slices.Contains(heard, "a") {
					t.Errorf("it heard of %q", heard)
				}
			})
		})
	}
}

// A user's open files, also deleted and read-only ones, survive a failover, and stay under the policy.
func TestUserAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		m := f.mountAs(f.annsKey(), nil)
		var files []vfs.File
		for _, name := range []string{"kept", "deleted"} {
			_, file, err := m.Create(ctx, kernel, f.ann, name, vfs.NewNode{Mode: 0o444}, vfs.OpenRead|vfs.OpenWrite)
			f.ok(err)
			f.ok(failure(file.WriteAt(ctx, []byte("te"), 0)))
			// This is replayed by the inode, not by the handle. If that were refused, the next write would be dropped too.
			f.ok(failure(m.Setattr(ctx, kernel, file.Ino(), vfs.SetAttr{Mtime: new(time.Unix(1e8, 0))})))
			f.ok(failure(file.WriteAt(ctx, []byte("xt"), 2)))
			files = append(files, file)
		}
		f.ok(m.Unlink(ctx, kernel, f.ann, "deleted"))
		f.crash()
		f.start()
		for _, file := range files {
			p := make([]byte, 8)
			n, err := file.ReadAt(ctx, p, 0)
			if f.ok(errors.Join(err, file.Sync(ctx, false))); string(p[:n]) != "text" {
				t.Errorf("it has %q", p[:n])
			}
		}
		// The policy names a network, which the client leaves.
		m.who.Store(&access.Principal{Credential: f.annsKey(), Conditions: map[string][]string{"aws:sourceip": {"198.51.100.1"}}})
		f.cut()
		for _, file := range files {
			_, err := file.WriteAt(ctx, []byte("more"), 0)
			f.fails("write from elsewhere", err, fsapi.Access)
			f.ok(file.Close())
		}
	})
}

// A policy that is taken away ends what the client has cached, and keeps its session.
func TestPolicyChangeReachesCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		m := f.mountAs(f.annsKey(), nil)
		for _, policies := range [][]string{{"own"}, nil, {"own"}} {
			f.ok(f.access.Revoke(ctx, func() error {
				return f.users.SetUser(ctx, "ann", func(u *iam.User) { u.Policies = policies })
			}))
			if _, err := m.Lookup(ctx, kernel, f.ann, "a"); (err == nil) != (policies != nil) {
				t.Errorf("with the policies %v: %v", policies, err)
			}
		}
	})
}

func TestOwnersAreMapped(t *testing.T) {
	f, ctx := newFamily(t), t.Context()
	m := f.mountAs(f.annsKey(), &remote.LocalUser{Uid: 500, Gid: 50, Private: true})
	owner := func(fs vfs.FS, ino fsapi.Ino, uid, gid uint32) {
		t.Helper()
		if a, err := fs.Getattr(ctx, ino); err != nil || a.Uid != uid || a.Gid != gid {
			t.Errorf("inode %d is of %d:%d, want %d:%d; %v", ino, a.Uid, a.Gid, uid, gid, err)
		}
	}
	made, err := m.Mknod(ctx, kernel, f.ann, "new", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600})
	f.ok(err)
	_, err = m.Setattr(ctx, kernel, made.Ino, vfs.SetAttr{Uid: new(uint32(500)), Gid: new(uint32(50))})
	f.ok(err)
	owner(m, made.Ino, 500, 50)
	owner(f.local, made.Ino, 1001, 1001)
	_, err = m.Setattr(ctx, kernel, made.Ino, vfs.SetAttr{Uid: new(uint32(7))})
	f.fails("chown", err, fsapi.NotPermitted)

	// Somebody else has the local user's id on the server, and the client's word counts for nothing.
	other := f.node(f.ann, "other", fsapi.TypeRegular, 500)
	owner(m, other, 65534, 500)
	_, err = m.Setattr(ctx, &fsapi.Cred{Uid: 500, KernelChecked: true}, other, vfs.SetAttr{Mode: new(uint32(0o600))})
	f.fails("chmod", err, fsapi.NotPermitted)
	if root, err := m.Getattr(ctx, fsapi.RootIno); err != nil || root.Uid != 500 || root.Mode != 0o700 {
		t.Errorf("other local users get in: %+v, %v", root, err)
	}
}

func TestParentFollowsRenames(t *testing.T) {
	f, ctx := newFamily(t), t.Context()
	m := f.client(nil)
	from, to := f.ann, f.bob
	for _, by := range []vfs.FS{m, f.settled(), m} {
		if dir, name, err := m.Parent(ctx, f.a); err != nil || dir != from || name != "a" {
			t.Errorf("it is %s in %d, want a in %d: %v", name, dir, from, err)
		}
		f.ok(by.Rename(ctx, fsapi.Root, from, "a", to, "a", 0))
		from, to = to, from
	}
}

// The locks and the cache of a mount end with the share that they were taken under, while the mount goes on.
func TestShareEndsLocks(t *testing.T) {
	for _, how := range []string{"taken back", "moved away"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, ctx := newFamily(t), t.Context()
				dir := f.node(f.bob, "shared", fsapi.TypeDirectory, 1002)
				ino := f.node(dir, "f", fsapi.TypeRegular, 1002)
				a, err := f.settled().Getattr(ctx, dir)
				f.ok(err)
				share := iam.Share{Folder: iam.Folder{Bucket: "home", Key: "bob/shared"}, Ino: dir, Btime: a.Btime, To: iam.Recipient{User: "ann"}, Write: true}
				f.ok(f.users.Shares().Put(ctx, share))
				m := f.mountAs(f.annsKey(), nil)
				for _, ino := range []fsapi.Ino{ino, f.a} {
					file, err := m.Open(ctx, kernel, ino, vfs.OpenRead|vfs.OpenWrite)
					f.ok(err)
					f.ok(file.SetLock(ctx, vfs.Lock{Type: vfs.LockWrite, End: 10, Owner: vfs.LockOwner{Owner: 1}}, false))
				}
				if how == "taken back" {
					f.ok(f.access.Revoke(ctx, func() error { return f.users.Shares().Delete(ctx, share) }))
				} else {
					f.ok(f.settled().Rename(ctx, fsapi.Root, dir, "f", f.bob, "f", 0))
					time.Sleep(session.LockLease)
				}
				if locks := f.local.Locks().Held(); len(locks) != 1 || len(locks[f.a]) != 1 {
					t.Errorf("the locks are %+v, want that of ann's own file", locks)
				}
				_, err = m.Getattr(ctx, ino)
				f.fails("the shared file", err, fsapi.Access)
				_, err = m.Lookup(ctx, kernel, f.ann, "a")
				f.ok(err)
			})
		})
	}
}

// On a Mac, the NFS door normalizes names through the session of a user.
func TestNormalizationWithoutPrivileges(t *testing.T) {
	const nfc, nfd = "B\u00e4r", "Ba\u0308r"
	f := newFamily(t)
	f.ok(vfs.NormalizeNFC.Set(t.Context(), f.settled()))
	folder := f.node(f.ann, nfc, fsapi.TypeDirectory, 1001)
	for name, c := range map[string]access.Credential{"a user": f.annsKey(), "a token for that folder": token("t", folder)} {
		if got, err := vfs.NormalizedName(t.Context(), f.mountAs(c, nil).FS, f.ann, nfd); got != nfc || err != nil {
			t.Errorf("%s: the name is %+q: %v", name, got, err)
		}
	}
}
