package remote_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// withHardMount runs a subtest in simulated time, with a laptop that waits for its server. prepare may be nil.
func withHardMount(t *testing.T, name string, prepare, test func(*laptop)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := &laptop{rig: newRig(t), dir: offline.Dir(filepath.Join(t.TempDir(), "spool"))}
			if prepare != nil {
				prepare(l)
			}
			l.boot()
			t.Cleanup(l.shutDown)
			defer l.out.Store(false) // or the cleanup of a failed test would wait for ever
			test(l)
		})
	})
}

// kill ends a hard mount that has unsent changes, and leaves what its disk has now.
func (l *laptop) kill() {
	l.Helper()
	synctest.Wait()
	disk := filepath.Join(l.TempDir(), "spool")
	l.ok(os.CopyFS(disk, os.DirFS(string(l.dir))))
	l.disconnect()
	now, cancel := context.WithCancel(l.Context())
	cancel()
	_ = l.Close(now)
	l.dir = offline.Dir(disk)
}

func (l *laptop) mountAgain() {
	l.out.Store(false)
	l.boot()
}

func (l *laptop) fsync(at string) error {
	f, err := l.open(l.FS, at, vfs.OpenRead)
	l.ok(err)
	defer f.Close()
	return f.Sync(l.Context(), false)
}

func (l *laptop) move(from, to string) error {
	return l.Rename(l.Context(), fsapi.Root, fsapi.RootIno, from, fsapi.RootIno, to, 0)
}

// D33: whatever programs have done, a late replay gives the tree that they saw.
func TestLateReplayModel(t *testing.T) {
	t.Parallel()
	seeds := uint64(40)
	if os.Getenv("STRAKE_NIGHTLY") != "" {
		seeds = 1000
	}
	for seed := range seeds {
		withHardMount(t, fmt.Sprint(seed), nil, func(l *laptop) {
			ctx, fate := l.Context(), rand.New(rand.NewPCG(seed, 1))
			got := &player{ctx: ctx, fs: l.FS, rand: rand.New(rand.NewPCG(seed, 2))}
			want := &player{ctx: ctx, fs: model.New(model.Options{}), rand: rand.New(rand.NewPCG(seed, 2))}
			for range 10 + fate.IntN(150) {
				if is, line := got.step(), want.step(); is != line {
					l.Fatalf("got  %s\nwant %s", is, line)
				}
				if seed%2 == 1 && fate.IntN(30) == 0 {
					time.Sleep(3 * time.Second) // the next lease is on old directories
				}
			}
			l.disconnect()
			if fate.IntN(2) == 0 {
				time.Sleep(500 * time.Millisecond)
				l.kill()
				l.loseSession()
				l.mountAgain()
			} else {
				l.loseSession()
				l.cutAfter.Store(int64(fate.IntN(4000)))
			}
			l.comeHome()
			l.ok(l.Syncfs(ctx))
			if d := cmp.Diff(l.tree(want.fs, fsapi.RootIno, "/"), l.tree(l.local, fsapi.RootIno, "/")); d != "" {
				l.Fatalf("the tree differs (-model +volume):\n%s", d)
			}
		})
	}
}

func TestLateReplayOfNames(t *testing.T) {
	t.Parallel()
	withHardMount(t, "swap, and reuse", nil, func(l *laptop) {
		ctx, dir := l.Context(), l.mkdir(l.FS, fsapi.RootIno, "d")
		for _, name := range []string{"a", "b", "c"} {
			l.save(l.FS, "/d/"+name, name)
		}
		l.ok(l.Commit(ctx))
		for _, move := range [][2]string{{"a", "t"}, {"b", "a"}, {"t", "b"}} {
			l.ok(l.Session().Rename(ctx, mounted, dir, move[0], dir, move[1], 0)) // without a lookup, which would send them
		}
		l.ok(l.Unlink(ctx, mounted, dir, "c"))
		l.save(l.FS, "/d/c", "new")
		l.disconnect()
		l.loseSession()
		l.has(map[string]string{"/d/a": "a", "/d/b": "b", "/d/c": "c"})
		l.comeHome()
		l.has(map[string]string{"/d/a": "b", "/d/b": "a", "/d/c": "new"})
	})
	withHardMount(t, "a removal that the server has made, of a file with another name", nil, func(l *laptop) {
		ctx, dir := l.Context(), l.mkdir(l.FS, fsapi.RootIno, "d")
		a := l.unpack(l.FS, dir, "tmp")
		l.ok(failure(l.Link(ctx, mounted, a.Ino, fsapi.RootIno, "final")))
		l.ok(l.Unlink(ctx, mounted, dir, "tmp"))
		l.disconnect()
		l.loseSession()
		l.ok(l.local.Unlink(ctx, fsapi.Root, dir, "tmp")) // as if only the reply was lost
		l.has(map[string]string{"/final": ""})
		l.comeHome()
		l.has(map[string]string{"/final": "text of tmp"})
	})
	withHardMount(t, "a save that waits through the outage", nil, func(l *laptop) {
		l.save(l.local, "/f", "old")
		l.save(l.FS, "/new", "mine")
		l.disconnect()
		moved := make(chan error)
		go func() { moved <- l.move("new", "f") }()
		synctest.Wait()
		l.loseSession()
		l.out.Store(false)
		l.ok(<-moved)
		l.has(map[string]string{"/f": "mine"})
	})
}

// D13: writes under a lock that was lost never reach the shared file, even if nobody has changed that.
func TestLateWritesUnderLostLock(t *testing.T) {
	t.Parallel()
	const holder, stranger = 100, 200
	for name, c := range map[string]struct {
		locked   string
		writer   uint32
		unlock   string
		diverted bool
	}{
		"the locked file":      {"/f", stranger, "", true},
		"another file":         {"/lock", holder, "", true},
		"another program":      {"/lock", stranger, "", false},
		"unlocked in time":     {"/lock", holder, "before", false},
		"closed in the outage": {"/f", holder, "during", true},
	} {
		withHardMount(t, name, func(l *laptop) {
			l.change = func(o *remote.Options) { o.DependsOnLock = func(pid, process uint32) bool { return pid == process } }
		}, func(l *laptop) {
			ctx := context.WithValue(l.Context(), vfs.CallerKey{}, vfs.Caller{Pid: c.writer})
			l.save(l.local, "/f", "old ")
			l.save(l.local, "/lock", "")
			l.ok(l.local.Syncfs(ctx))
			guard, err := l.open(l.FS, c.locked, rw)
			l.ok(err)
			lock := whole(1, vfs.LockWrite)
			lock.Pid = holder
			l.ok(guard.SetLock(ctx, lock, false))
			f, err := l.open(l.FS, "/f", rw)
			l.ok(err)
			l.ok(failure(f.WriteAt(ctx, []byte("new"), 4)))
			if c.unlock == "before" {
				l.ok(guard.Flush(ctx, lock.Owner))
			}
			l.disconnect()
			if c.unlock == "during" {
				go guard.Flush(ctx, lock.Owner)
				synctest.Wait()
			}
			l.loseSession()
			if c.unlock == "before" { // the next holder must not depend on this mount's return
				l.has(map[string]string{"/lock": "", "/f": "old new"})
			}
			l.comeHome()
			if !c.diverted {
				l.has(map[string]string{"/lock": "", "/f": "old new"})
				l.ok(l.fsync("/f"))
				return
			}
			if c.unlock == "" {
				l.fails("a further write", failure(f.WriteAt(ctx, []byte("LATE"), 0)), fsapi.Lost)
			}
			l.has(map[string]string{"/lock": "", "/f": "old ", "/f (conflict)": "old new"})
			l.fails("fsync", l.fsync("/f"), fsapi.Lost)
			l.fails("a rename over another file", l.move("f", "lock"), fsapi.Lost)
			l.fails("a second rename", l.move("f", "final"), fsapi.Lost)
		})
	}
}

func TestLateReplaySparesOthers(t *testing.T) {
	withHardMount(t, "a line between ours", nil, func(l *laptop) {
		l.save(l.local, "/f", "old")
		l.save(l.FS, "/f", "a")
		theirs, err := l.open(l.settled(), "/f", vfs.OpenWrite|vfs.OpenAppend)
		l.ok(err)
		l.ok(errors.Join(failure(theirs.WriteAt(l.Context(), []byte("b"), 0)), theirs.Close()))
		l.appendTo("/f", "c")
		l.ok(l.local.Syncfs(l.Context()))
		l.disconnect()
		l.loseSession()
		l.comeHome()
		l.has(map[string]string{"/f": "abc"})
	})
	withHardMount(t, "a line after ours", nil, func(l *laptop) {
		l.save(l.local, "/f", "o")
		l.save(l.FS, "/f", "a")
		l.disconnect()
		l.save(l.local, "/f", "ab")
		l.ok(l.local.Syncfs(l.Context()))
		l.loseSession()
		l.comeHome()
		l.has(map[string]string{"/f": "ab"})
	})
	withHardMount(t, "a line after those that we removed", nil, func(l *laptop) {
		l.save(l.local, "/f", "abc")
		l.ok(l.local.Syncfs(l.Context()))
		l.save(l.FS, "/f", "ab")
		l.disconnect()
		l.loseSession()
		l.save(l.local, "/f", "abcd")
		l.comeHome()
		l.has(map[string]string{"/f": "abcd", "/f (conflict)": "ab"})
	})
	withHardMount(t, "a save during the delivery", nil, func(l *laptop) {
		l.save(l.FS, "/f", "mine")
		l.disconnect()
		l.through = func(v *session.Volume) {
			v.FS = &guardedOpens{v.FS, func() error { l.save(l.local, "/f", "theirs"); return nil }}
		}
		l.loseSession()
		l.comeHome()
		l.has(map[string]string{"/f": "theirs", "/f (conflict)": "mine"})
	})
}

func TestBlendedCopyIsNamedPartial(t *testing.T) {
	withHardMount(t, "append", nil, func(l *laptop) {
		l.save(l.local, "/f", "old ")
		l.ok(l.local.Syncfs(l.Context()))
		l.appendTo("/f", "mine")
		l.disconnect()
		l.loseSession()
		l.save(l.local, "/f", "NEW ")
		l.comeHome()
		l.has(map[string]string{"/f": "NEW ", "/f (conflict partial)": "NEW mine"})
	})
}

// A damaged spool is one way to lose writes all the same.
func TestLossFailsFsyncRenameAndUnmount(t *testing.T) {
	withHardMount(t, "damaged block", nil, func(l *laptop) {
		l.save(l.FS, "/f", "mine")
		l.save(l.FS, "/good", "good")
		l.disconnect()
		time.Sleep(500 * time.Millisecond)
		l.kill()
		l.loseSession()
		files, _ := filepath.Glob(filepath.Join(string(l.dir), "unsent", "journal", "data-*"))
		data, err := os.ReadFile(files[0])
		l.ok(err)
		data[0]++
		l.ok(os.WriteFile(files[0], data, 0o600))
		l.mountAgain()
		l.comeHome()
		l.has(map[string]string{"/f": "", "/f (conflict partial)": "\x00\x00\x00\x00", "/good": "good"})

		reader, err := l.open(l.FS, "/f", vfs.OpenRead)
		l.ok(err)
		l.ok(closeEarly(l.Context(), l.FS, reader))
		l.fails("fsync after another's close", l.fsync("/f"), fsapi.Lost)
		for range 2 {
			l.fails("a rename over a good file", l.move("f", "good"), fsapi.Lost)
		}
		if got := l.Status().LostFiles; !slices.Equal(got, []string{"/f"}) {
			l.Errorf("the status names %q", got)
		}
		l.save(l.FS, "/f", "again")
		l.ok(l.move("f", "good"))
		l.fails("syncfs", l.Syncfs(l.Context()), fsapi.Lost)
		l.hasLost = true
	})
}

func TestCloseWaitsWithoutDisk(t *testing.T) {
	withHardMount(t, "changes after the close", func(l *laptop) { l.dir = "" }, func(l *laptop) {
		ctx, dir, then := l.Context(), l.mkdir(l.FS, fsapi.RootIno, "d"), time.Unix(5, 0)
		a := l.unpack(l.FS, dir, "tmp")
		l.ok(failure(l.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mtime: &then})))
		l.ok(l.Rename(ctx, mounted, dir, "tmp", dir, "f", 0))
		l.disconnect()
		l.loseSession()
		if got, err := l.local.Lookup(ctx, fsapi.Root, dir, "f"); err != nil || !got.Mtime.Equal(then) {
			l.Errorf("the server has the time %v: %v", got.Mtime, err)
		}
	})
	withHardMount(t, "outage", func(l *laptop) { l.dir = "" }, func(l *laptop) {
		_, f, err := l.Create(l.Context(), mounted, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		l.ok(err)
		l.ok(failure(f.WriteAt(l.Context(), []byte("mine"), 0)))
		l.disconnect()
		closed := make(chan error, 1)
		go func() { closed <- closeEarly(l.Context(), l.FS, f) }()
		l.loseSession()
		if time.Sleep(time.Second); len(closed) > 0 {
			l.Fatalf("close did not wait: %v", <-closed)
		}
		l.out.Store(false)
		l.ok(<-closed)
		l.crash()
		l.start()
		l.has(map[string]string{"/f": "mine"})
	})
}

// stalledCommits is a volume whose drives do not answer.
type stalledCommits struct{ session.Backend }

func (stalledCommits) Commit(ctx context.Context, _ fsapi.Ino) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestReplayLosesItsOwnSession(t *testing.T) {
	withHardMount(t, "before its commit", nil, func(l *laptop) {
		l.save(l.FS, "/f", "mine")
		l.disconnect()
		opened := make(chan struct{})
		l.through = func(v *session.Volume) {
			v.FS, v.Local = &guardedOpens{v.FS, func() error { close(opened); return nil }}, stalledCommits{v.Local}
		}
		l.loseSession()
		l.out.Store(false)
		<-opened
		synctest.Wait()
		l.disconnect()
		l.through = nil
		l.loseSession()
		l.has(map[string]string{"/f": ""})
		l.comeHome()
		l.has(map[string]string{"/f": "mine"})
	})
}

// The connection stays up, so only the age of a write can send it to the disk.
func TestOverdueWritesAreOnDiskEncrypted(t *testing.T) {
	withHardMount(t, "kill", func(l *laptop) {
		l.change = func(o *remote.Options) { o.Clock = clock.Real }
		l.stop()
		l.through = func(v *session.Volume) { v.Local = stalledCommits{v.Local} }
		l.start()
	}, func(l *laptop) {
		l.save(l.FS, "/secret name", "secret text")
		time.Sleep(2500 * time.Millisecond)
		l.kill()
		if s, err := l.dir.Status(); err != nil || !slices.Equal(s.UnsentPaths, []string{"/secret name"}) || len(s.Lost) > 0 {
			l.Errorf("the disk has %+v: %v", s, err)
		}
		l.ok(filepath.WalkDir(string(l.dir), func(name string, _ fs.DirEntry, err error) error {
			if content, _ := os.ReadFile(name); bytes.Contains(content, []byte("secret")) {
				l.Errorf("%s is not encrypted", name)
			}
			return err
		}))
		l.through = nil
		l.loseSession()
		l.mountAgain()
		l.reads("/secret name", "secret text")
	})
}

// The server may have made a write that has no reply when the session ends. A second one could overwrite a later save.
func TestWriteInFlightEndsWithSession(t *testing.T) {
	for name, want := range map[string]map[string]string{
		"plain":    {"/f": "one "},
		"append":   {"/f": "one "},
		"locked":   {"/f": "", "/f (conflict partial)": "one "},
		"conflict": {"/f": "theirs", "/f (conflict partial)": "one "},
	} {
		withHardMount(t, name, nil, func(l *laptop) {
			ctx, flags := l.Context(), rw
			if name == "append" {
				flags |= vfs.OpenAppend
			}
			_, f, err := l.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, flags)
			l.ok(err)
			defer f.Close()
			if name == "locked" {
				l.ok(f.SetLock(ctx, whole(1, vfs.LockWrite), false))
			}
			l.ok(failure(f.WriteAt(ctx, []byte("one "), 0)))
			synctest.Wait()
			l.allowance.Store(1)
			written := make(chan error)
			go func() { written <- failure(f.WriteAt(ctx, []byte("two"), 4)) }()
			synctest.Wait()
			if l.loseSession(); name == "conflict" {
				l.save(l.local, "/f", "theirs")
			}
			l.out.Store(false)
			l.fails("the write", <-written, fsapi.Lost)
			l.comeHome()
			l.has(want)
			l.hasLost = len(want) > 1
		})
	}
}

// vim sets the owner of the file that it saves, and ignores a failure.
func TestChownInFlightOutlivesSession(t *testing.T) {
	for name, wantGroup := range map[string]uint32{"plain": 7, "with ctime": 7, "locked": 0, "interrupted": 0, "another file": 0} {
		withHardMount(t, name, nil, func(l *laptop) {
			ctx := l.Context()
			a, f, err := l.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
			l.ok(err)
			defer f.Close()
			content, chown := "", vfs.SetAttr{Gid: new(uint32(7))}
			switch name {
			case "locked":
				l.ok(f.SetLock(ctx, whole(1, vfs.LockWrite), false))
			case "with ctime":
				chown.Ctime = new(time.Now())
			case "plain":
				content = "text"
				l.ok(failure(f.WriteAt(ctx, []byte(content), 0)))
			}
			synctest.Wait()
			l.allowance.Store(1)
			call, interrupt := context.WithCancel(ctx)
			defer interrupt()
			changed := make(chan error, 1)
			go func() { changed <- failure(l.Setattr(call, fsapi.Root, a.Ino, chown)) }()
			if synctest.Wait(); name == "interrupted" {
				interrupt()
			}
			if l.loseSession(); name == "another file" {
				l.crash()
				a.Btime = a.Btime.Add(time.Second)
				l.goBack(a)
				l.start()
			}
			l.out.Store(false)
			if err := <-changed; (err == nil) != (wantGroup != 0) {
				l.Errorf("chown returns %v", err)
			}
			l.comeHome()
			l.has(map[string]string{"/f": content})
			if got, err := l.local.Getattr(ctx, a.Ino); err != nil || got.Gid != wantGroup {
				l.Errorf("the server has the group %d, want %d: %v", got.Gid, wantGroup, err)
			}
		})
	}
}

// rsync sets the time of an empty file after it has closed it, and then its mode and name.
func TestLateReplayOfTimes(t *testing.T) {
	withHardMount(t, "empty file", nil, func(l *laptop) {
		ctx, dir, then := l.Context(), l.mkdir(l.FS, fsapi.RootIno, "d"), time.Unix(5, 0)
		a, f, err := l.Create(ctx, mounted, dir, "tmp", vfs.NewNode{Mode: 0o600}, rw)
		l.ok(err)
		l.ok(f.Close())
		l.ok(failure(l.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mtime: &then})))
		l.ok(failure(l.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(uint32(0o644))})))
		l.ok(l.Rename(ctx, mounted, dir, "tmp", dir, "f", 0))
		l.ok(l.Access(ctx, mounted, a.Ino, 0)) // sends the deferred changes
		l.disconnect()
		l.loseSession()
		l.comeHome()
		if got, err := l.local.Lookup(ctx, fsapi.Root, dir, "f"); err != nil || !got.Mtime.Equal(then) {
			l.Errorf("the server has the time %v: %v", got.Mtime, err)
		}
	})
}
