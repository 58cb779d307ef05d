package remote_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/test/harness"
)

// withLaptop runs a subtest in simulated time. The server durably has text at /f.
func withLaptop(t *testing.T, name, text string, test func(l *laptop, f fsapi.Attr)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := newLaptop(t)
			l.save(l.local, "/f", text)
			l.ok(l.local.Syncfs(t.Context()))
			a, err := l.local.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "f")
			l.ok(err)
			test(l, a)
		})
	})
}

func (l *laptop) appendTo(at, text string) {
	l.Helper()
	f, err := l.open(l.FS, at, vfs.OpenWrite|vfs.OpenAppend)
	l.ok(err)
	a, err := f.Attr(l.Context())
	l.ok(errors.Join(err, failure(f.WriteAt(l.Context(), []byte(text), a.Size)), f.Close()))
}

// goBack stores a file that has only grown since as it was, as a recovery from older metadata does.
func (l *laptop) goBack(was fsapi.Attr) {
	l.ok(failure(l.meta.Update(l.Context(), l.vol.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		in, err := tx.Inode(was.Ino)
		if err == nil {
			err = tx.SetExtents(in, was.Size, in.Size, nil)
		}
		if err != nil {
			return err
		}
		in.Attr = was
		in.Change--
		return tx.SetInode(in)
	})))
}

// D29: unsent data is applied to the version that it was written against, and to no other.
func TestUnsentWritesNeedTheirVersion(t *testing.T) {
	t.Parallel()
	withLaptop(t, "a later edit has earlier times", "old", func(l *laptop, f fsapi.Attr) {
		l.save(l.FS, "/f", "mine")
		l.leave()
		l.loseSession()
		l.save(l.local, "/f", "theirs")
		l.ok(failure(l.local.Setattr(l.Context(), fsapi.Root, f.Ino, vfs.SetAttr{Mtime: &f.Mtime, Ctime: &f.Ctime})))
		l.comeHome()
		l.has(map[string]string{"/f": "theirs", "/f (conflict)": "mine"})
	})
	withLaptop(t, "only the attributes have changed", "old", func(l *laptop, f fsapi.Attr) {
		l.save(l.FS, "/f", "mine")
		l.leave()
		l.loseSession()
		l.ok(failure(l.local.Setattr(l.Context(), fsapi.Root, f.Ino, vfs.SetAttr{Mode: new(uint32(0o600))})))
		l.comeHome()
		l.has(map[string]string{"/f": "mine"})
	})
	withLaptop(t, "the server has the first write", "one ", func(l *laptop, _ fsapi.Attr) {
		l.appendTo("/f", "two ")
		l.ok(l.local.Syncfs(l.Context()))
		l.appendTo("/f", "three")
		l.leave()
		l.loseSession()
		l.comeHome()
		l.has(map[string]string{"/f": "one two three"})
	})
	large := strings.Repeat("x", 70_000)
	for name, c := range map[string]struct {
		old, conflict string
		keepsSession  bool
		reports       int
	}{
		"recovery":                  {"one ", "one two three", false, 0},
		"recovery with the session": {"one ", "one two three", true, 0},
		"recovery of a large file":  {large, large + "\x00\x00\x00\x00three", false, 1},
	} {
		withLaptop(t, name, c.old, func(l *laptop, f fsapi.Attr) {
			l.appendTo("/f", "two ")
			l.ok(l.Commit(l.Context()))
			l.appendTo("/f", "three")
			l.leave()
			l.crash()
			l.goBack(f)
			if l.start(); !c.keepsSession {
				l.loseSession()
			}
			l.comeHome()
			copied := "/f (conflict)"
			if c.reports > 0 {
				copied, l.hasLost = "/f (conflict partial)", true
			}
			l.has(map[string]string{"/f": c.old, copied: c.conflict})
			if got := l.Status().Lost; len(got) != c.reports {
				l.Errorf("loss reports: %q", got)
			}
		})
	}
}

// TestHandleDoesNotReachAnotherFile has a server go back with an image of its machine, and use an inode number again.
func TestHandleDoesNotReachAnotherFile(t *testing.T) {
	withLaptop(t, "write", "theirs", func(l *laptop, a fsapi.Attr) {
		f, err := l.open(l.FS, "/f", vfs.OpenWrite)
		l.ok(err)
		defer f.Close()
		l.leave()
		l.crash()
		a.Btime = a.Btime.Add(time.Second)
		l.goBack(a)
		l.start()
		l.comeHome()
		l.fails("a write", failure(f.WriteAt(l.Context(), []byte("mine"), 0)), fsapi.Stale)
		l.has(map[string]string{"/f": "theirs"})
	})
}

// TestCtimeMovesWhileTheClockIsBehind keeps a write visible to programs that compare ctimes.
func TestCtimeMovesWhileTheClockIsBehind(t *testing.T) {
	withLaptop(t, "write", "old", func(l *laptop, f fsapi.Attr) {
		ahead := f.Ctime.Add(time.Hour)
		l.ok(failure(l.local.Setattr(l.Context(), fsapi.Root, f.Ino, vfs.SetAttr{Ctime: &ahead})))
		l.appendTo("/f", "er")
		if a, err := l.local.Getattr(l.Context(), f.Ino); err != nil || !a.Ctime.After(ahead) {
			l.Errorf("the ctime is %v: %v", a.Ctime, err)
		}
	})
}

// TestOutdatedCopyIsNotServed has a laptop leave after the news of a change, and before the download.
func TestOutdatedCopyIsNotServed(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(l *laptop) error{
		"overwritten": func(*laptop) error { return nil },
		"removed":     func(l *laptop) error { return l.local.Unlink(l.Context(), fsapi.Root, fsapi.RootIno, "f") },
		"moved aside": func(l *laptop) error {
			return l.local.Rename(l.Context(), fsapi.Root, fsapi.RootIno, "f", fsapi.RootIno, "f~", 0)
		},
	} {
		withLaptop(t, name, "old", func(l *laptop, _ fsapi.Attr) {
			l.save(l.local, "/other", "stays")
			time.Sleep(time.Second)
			l.mark(1<<30, "/")
			l.ok(before(l))
			l.save(l.local, "/f", "new")
			time.Sleep(200 * time.Millisecond) // simulated: enough for the notice, and too little for a pass
			l.leave()
			for range 2 {
				l.isAway("/f")
				l.reads("/other", "stays")
				l.shutDown()
				l.boot()
			}
			l.comeHome()
			<-l.Refresh()
			l.leave()
			l.reads("/f", "new")
		})
	}
	withLaptop(t, "the download fails", "old", func(l *laptop, _ fsapi.Attr) {
		l.mark(1<<30, "/")
		l.leave()
		l.ok(os.Mkdir(filepath.Join(string(l.dir), "cache", "tmp"), 0o700))
		l.save(l.local, "/f", "new")
		l.comeHome()
		<-l.Refresh()
		l.leave()
		l.shutDown() // the session has the new version in memory
		l.boot()
		l.isAway("/f")
	})
}

// TestLossOutlivesTheMount ends a mount that has changes only in its memory.
func TestLossOutlivesTheMount(t *testing.T) {
	t.Parallel()
	reports := func(l *laptop, want string) {
		l.boot()
		lost := l.Status().Lost
		if len(lost) != 1 {
			l.Fatalf("loss reports: %q", lost)
		}
		if text, err := os.ReadFile(lost[0]); !strings.Contains(string(text), want) {
			l.Errorf("the report has %q: %v", text, err)
		}
		l.ok(os.Remove(lost[0]))
		l.shutDown()
		if l.boot(); len(l.Status().Lost) > 0 {
			l.Errorf("after a clean end: %+v", l.Status())
		}
	}
	withLaptop(t, "logout with a full disk", "old", func(l *laptop, _ fsapi.Attr) {
		spool := filepath.Join(string(l.dir), "unsent")
		l.ok(errors.Join(os.Remove(spool), os.WriteFile(spool, nil, 0o600)))
		l.save(l.FS, "/f", "mine")
		l.leave()
		l.fails("the end of the mount", l.Close(l.Context()), fsapi.Lost)
		l.ok(os.Remove(spool))
		reports(l, `["/f"]`)
	})
	withLaptop(t, "kill", "old", func(l *laptop, _ fsapi.Attr) {
		l.save(l.FS, "/f", "mine")
		time.Sleep(time.Second)
		synctest.Wait()
		disk := l.TempDir()
		l.ok(os.CopyFS(disk, os.DirFS(string(l.dir))))
		l.leave()
		harness.Until(l, "a kill would lose nothing", func() bool { s, _ := l.dir.Status(); return len(s.Lost) == 0 })
		l.shutDown()
		l.dir = offline.Dir(disk)
		reports(l, "Check the files")
	})
}
