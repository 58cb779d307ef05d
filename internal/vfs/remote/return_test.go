package remote_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// TestUnlockWhileAway is what SQLite does after an error. It must not wait, and the lock must end on return.
func TestUnlockWhileAway(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	l.save(l.local, "/f", "text")
	f, err := l.open(l.FS, "/f", vfs.OpenRead|vfs.OpenWrite)
	l.ok(err)
	l.ok(f.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
	l.leave()
	unlocked := make(chan error, 1)
	go func() { unlocked <- f.SetLock(t.Context(), whole(1, vfs.LockNone), false) }()
	harness.Until(t, "the unlock returns", func() bool { return len(unlocked) > 0 })
	l.comeHome()
	g, err := l.open(l.local, "/f", vfs.OpenRead|vfs.OpenWrite)
	l.ok(err)
	harness.Until(t, "the lock is free", func() bool {
		held, err := g.GetLock(t.Context(), whole(2, vfs.LockWrite))
		return err == nil && held.Type == vfs.LockNone
	})
	l.ok(errors.Join(f.Close(), g.Close()))
}

// newPatientLaptop has calls that wait for the next connection.
func newPatientLaptop(t *testing.T) *laptop {
	l := newLaptop(t)
	l.shutDown()
	l.soft = 10 * harness.Timeout
	l.boot()
	return l
}

func (l *laptop) disconnect() {
	l.out.Store(true)
	l.cut()
	harness.Until(l, "the loss is noticed", func() bool { return !l.Session().Presence.Connected() })
}

// TestMountPointOpensWithoutServer is what df does before the mount has given up on the server.
func TestMountPointOpensWithoutServer(t *testing.T) {
	t.Parallel()
	l := newPatientLaptop(t)
	l.disconnect()
	opened := make(chan vfs.Dir, 1)
	go func() {
		d, _ := l.OpenDir(t.Context(), fsapi.Root, fsapi.RootIno)
		opened <- d
	}()
	defer l.out.Store(false)
	harness.Until(t, "the open returns", func() bool { return len(opened) > 0 })
	l.save(l.local, "/new", "text")
	l.comeHome()
	d, last := <-opened, ""
	l.ok(errors.Join(d.Read(t.Context(), 0, false, func(e fsapi.Dirent) bool { last = e.Name; return true }), d.Close()))
	if last != "new" {
		t.Errorf("its last name is %q", last)
	}
}

// TestWaitingWriteFollowsUnsentOnes has a program wait through an outage that ends the session.
func TestWaitingWriteFollowsUnsentOnes(t *testing.T) {
	t.Parallel()
	l := newPatientLaptop(t)
	l.save(l.local, "/log", "one ")
	l.ok(l.local.Syncfs(t.Context()))
	f, err := l.open(l.FS, "/log", vfs.OpenWrite|vfs.OpenAppend)
	l.ok(err)
	l.ok(failure(f.WriteAt(t.Context(), []byte("two "), 0)))
	l.disconnect()
	harness.Until(t, "the spool", func() bool { return l.Status().UnsentFiles > 0 })
	written := make(chan error)
	go func() { written <- failure(f.WriteAt(t.Context(), []byte("three"), 0)) }()
	l.loseSession()
	l.comeHome()
	l.ok(errors.Join(<-written, f.Close()))
	l.has(map[string]string{"/log": "one two three"})
}

// TestOwnChangeIsNoConflict changes the ctime of a file after a write that the server then loses.
func TestOwnChangeIsNoConflict(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(l *laptop, ino fsapi.Ino) error{
		"f": func(l *laptop, ino fsapi.Ino) error {
			return failure(l.Setattr(l.Context(), fsapi.Root, ino, vfs.SetAttr{Mode: new(uint32(0o600))}))
		},
		"renamed": func(l *laptop, _ fsapi.Ino) error {
			return l.Rename(l.Context(), fsapi.Root, fsapi.RootIno, "f", fsapi.RootIno, "renamed", 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLaptop(t)
			l.save(l.local, "/f", "one ")
			l.ok(l.local.Syncfs(t.Context()))
			f, err := l.open(l.FS, "/f", vfs.OpenWrite|vfs.OpenAppend)
			l.ok(err)
			l.ok(errors.Join(failure(f.WriteAt(t.Context(), []byte("two"), 0)), f.Close(), change(l, f.Ino())))
			l.leave()
			l.loseSession()
			l.comeHome()
			l.has(map[string]string{"/" + name: "one two"})
		})
	}
}

// TestOutageDuringDelivery breaks the connection again when the server has half of a file.
func TestOutageDuringDelivery(t *testing.T) {
	t.Parallel()
	mine := strings.Repeat("0123456789", 350_000)
	for _, then := range []string{"nothing", "restart", "reboot", "overwrite"} {
		t.Run(then, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, want := newLaptop(t), map[string]string{"/f": mine}
				l.save(l.local, "/f", "the first draft")
				l.ok(l.local.Syncfs(t.Context()))
				l.save(l.FS, "/f", mine)
				l.leave()
				l.loseSession()
				l.allowance.Store(int64(len(mine) / 2))
				l.out.Store(false)
				harness.Until(t, "the second outage", func() bool { return l.out.Load() && l.Session().Presence.Away() })
				l.ok(l.local.Syncfs(t.Context()))
				switch then {
				case "restart":
					l.loseSession()
				case "reboot":
					l.reboot()
				case "overwrite":
					l.save(l.local, "/f", "theirs")
					want = map[string]string{"/f": "theirs", "/f (conflict)": mine}
				}
				l.comeHome()
				l.has(want)
			})
		})
	}
}

// TestUnsentWritesWithoutDisk has the laptop's disk refuse the spool.
func TestUnsentWritesWithoutDisk(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	spool := filepath.Join(string(l.dir), "unsent")
	l.ok(errors.Join(os.Remove(spool), os.WriteFile(spool, nil, 0o600)))
	l.save(l.local, "/f", "")
	f, err := l.open(l.FS, "/f", vfs.OpenWrite)
	l.ok(err)
	l.ok(errors.Join(failure(f.WriteAt(t.Context(), []byte("mistake"), 0)), f.Truncate(t.Context(), 2), failure(f.WriteAt(t.Context(), []byte("ne"), 3)), f.Close()))
	l.leave()
	harness.Until(t, "status names the failure", func() bool { return l.Status().DiskError != "" })
	l.fails("an unmount", l.CanClose(), fsapi.Lost)
	l.loseSession()
	l.comeHome()
	l.has(map[string]string{"/f": "mi\x00ne"})
}

// TestUnsentWritesFindRoom has the laptop's disk take the spool later.
func TestUnsentWritesFindRoom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLaptop(t)
		spool := filepath.Join(string(l.dir), "unsent")
		l.ok(errors.Join(os.Remove(spool), os.WriteFile(spool, nil, 0o600)))
		l.save(l.FS, "/f", "mine")
		l.leave()
		harness.Until(t, "status names the failure", func() bool { return l.Status().DiskError != "" })
		l.ok(os.Remove(spool))
		harness.Until(t, "the failure is over", func() bool { return l.Status().DiskError == "" })
		l.loseSession()
		l.reboot()
		l.comeHome()
		l.has(map[string]string{"/f": "mine"})
	})
}

// guardedOpens is a volume that calls a function before each open for writing, and fails as that does.
type guardedOpens struct {
	vfs.FS
	before func() error
}

func (fs guardedOpens) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if flags&vfs.OpenWrite != 0 {
		if err := fs.before(); err != nil {
			return nil, err
		}
	}
	return fs.FS.Open(ctx, c, ino, flags)
}

// leaveWith has the server lose what the laptop has saved at /f, and come back with guardedOpens.
func (l *laptop) leaveWith(text string, before func() error) {
	l.save(l.local, "/f", "the first draft")
	l.ok(l.local.Syncfs(l.Context()))
	l.save(l.FS, "/f", text)
	l.leave()
	l.through = func(v *session.Volume) { v.FS = &guardedOpens{v.FS, before} }
	l.loseSession()
}

// TestSaveDuringSlowDelivery saves a file again while its earlier version is still on the way.
func TestSaveDuringSlowDelivery(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	var begun atomic.Bool
	arrived, saved := make(chan struct{}), make(chan struct{})
	l.leaveWith("what was saved before leaving", func() error {
		if !begun.Swap(true) {
			<-arrived
		}
		return nil
	})
	l.out.Store(false)
	harness.Until(t, "the delivery", begun.Load)
	l.save(l.FS, "/other", "is not held up")
	go func() {
		defer close(saved)
		l.save(l.FS, "/f", "newer")
	}()
	select {
	case <-saved:
	case <-time.After(300 * time.Millisecond): // it waits, as it should
	}
	close(arrived)
	<-saved
	l.comeHome()
	l.has(map[string]string{"/f": "newer", "/other": "is not held up"})
}

// TestUnsentFileWaitsForQuota has the server take a file only after its quota is raised.
func TestUnsentFileWaitsForQuota(t *testing.T) {
	t.Parallel()
	l, ctx := newLaptop(t), t.Context()
	var raised atomic.Bool
	l.save(l.local, "/good", "good")
	l.leaveWith("mine", func() error {
		if raised.Load() {
			return nil
		}
		return fsapi.Errorf(fsapi.Quota, "it does not fit")
	})
	l.out.Store(false)
	harness.Until(t, "status names the file", func() bool { return strings.Contains(l.Status().UnsentError, "send /f") })
	l.fails("a rename over a good file", l.Rename(ctx, fsapi.Root, fsapi.RootIno, "f", fsapi.RootIno, "good", 0), fsapi.Quota)
	raised.Store(true)
	l.ok(l.Commit(ctx))
	l.has(map[string]string{"/f": "mine", "/good": "good"})
}

func TestDeletedUnsentFileStaysDeleted(t *testing.T) {
	withLaptop(t, "quota", "", func(l *laptop, _ fsapi.Attr) {
		l.leaveWith("mine", func() error { return fsapi.Errorf(fsapi.Quota, "it does not fit") })
		l.out.Store(false)
		harness.Until(l, "the failure", func() bool { return l.Status().UnsentError != "" })
		l.ok(l.Unlink(l.Context(), fsapi.Root, fsapi.RootIno, "f"))
		l.comeHome()
		l.has(map[string]string{})
	})
}

// TestUnsentFilesOfRevokedComputer disconnects a computer whose writes can never be sent.
func TestUnsentFilesOfRevokedComputer(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	l.save(l.local, "/list", "old\n")
	f, err := l.open(l.FS, "/list", vfs.OpenWrite|vfs.OpenAppend)
	l.ok(err)
	l.ok(errors.Join(failure(f.WriteAt(t.Context(), []byte("mine\n"), 4)), f.Close()))
	l.leave()
	l.revoked.Store(true)
	l.out.Store(false)
	harness.Until(t, "the refusal", func() bool { return !l.Session().Presence.Away() })
	l.shutDown()
	left, err := l.dir.Remove()
	l.ok(err)
	names, _ := filepath.Glob(filepath.Join(left, "*", "list"))
	if len(names) != 1 {
		t.Fatalf("%q has %q", left, names)
	}
	if b, err := os.ReadFile(names[0]); string(b) != "old\nmine\n" {
		t.Errorf("it has %q: %v", b, err)
	}
	l.out.Store(true)
	l.boot() // for the cleanup
}

// TestCopiesEndWithTheRight takes away the right to read one file, and then the whole credential.
func TestCopiesEndWithTheRight(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	l.shutDown()
	l.user = remote.LocalUser{Uid: 1000, Gid: 1000}
	l.boot()
	l.save(l.local, "/public", "for all")
	l.save(l.local, "/secret", "for now")
	if got := l.mark(1<<30, "/"); got[0].Files != 2 {
		t.Fatalf("marked: %+v", got)
	}
	a, err := vfs.Walk(t.Context(), l.local, fsapi.Root, "/secret", true)
	l.ok(err)
	l.ok(failure(l.local.Setattr(t.Context(), fsapi.Root, a.Ino, vfs.SetAttr{Mode: new(uint32(0o600))})))
	if <-l.Refresh(); l.cachedBytes() != int64(len("for all")) {
		t.Errorf("after chmod the cache has %d bytes", l.cachedBytes())
	}

	l.shutDown()
	l.revoked.Store(true)
	if _, err := offline.Open(t.Context(), offline.Disk{Dir: l.dir}, l.options()); !errors.Is(err, fsapi.Unauthorized) {
		t.Errorf("the mount of a revoked computer: %v", err)
	}
	l.out.Store(true)
	l.boot()
	l.isAway("/public")
}

// TestOpenFileDoesNotGoBack keeps a file open through two absences, between which it changes.
func TestOpenFileDoesNotGoBack(t *testing.T) {
	t.Parallel()
	l, buf := newLaptop(t), make([]byte, 3)
	l.save(l.local, "/f", "old")
	l.mark(1<<30, "/f")
	l.leave()
	f, err := l.open(l.FS, "/f", vfs.OpenRead)
	l.ok(err)
	l.comeHome()
	l.save(l.FS, "/f", "new")
	l.leave()
	if _, err := f.ReadAt(t.Context(), buf, 0); string(buf) != "new" && !errors.Is(err, vfs.ErrAway) {
		t.Errorf("it reads %q: %v", buf, err)
	}
	l.ok(f.Close())
}

// noSymlinks is a volume that has no space for symbolic links.
type noSymlinks struct{ vfs.FS }

func (fs noSymlinks) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	if n.Type == fsapi.TypeSymlink {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.NoSpace, "the store is full")
	}
	return fs.FS.Mknod(ctx, c, dir, name, n)
}

// TestRefusedChangeIsKept has a connected server fail a change that the mount has acknowledged.
func TestRefusedChangeIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, ctx := newLaptop(t), t.Context()
		l.shutDown()
		l.stop()
		l.through = func(v *session.Volume) { v.FS = noSymlinks{v.FS} }
		l.start()
		l.boot()
		<-l.Refresh()
		l.ok(failure(l.Mknod(ctx, mounted, l.mkdir(l.FS, fsapi.RootIno, "d"), "link", vfs.NewNode{Type: fsapi.TypeSymlink, Target: "x"})))
		if err := l.Commit(ctx); err == nil || !strings.Contains(l.Status().UnsentError, "send /d/link") {
			t.Errorf("commit: %v, and the status is %+v", err, l.Status())
		}
		l.fails("syncfs", l.Syncfs(ctx), fsapi.NoSpace)
		l.stop()
		l.through = nil
		l.start()
		harness.Eventually(t, "the commit", func() error { return l.Commit(ctx) })
		l.ok(failure(vfs.Walk(ctx, l.local, fsapi.Root, "/d/link", false)))
	})
}
