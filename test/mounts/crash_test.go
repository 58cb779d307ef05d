//go:build linux

package mounts

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/test/harness"
)

// Programs outlive a crash, and go on from what they have done, whether or not they had synced it.
func TestCrashKeepsSmallChanges(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	at := func(name string) string { return filepath.Join(s.mnt, name) }
	db := open(t, s.mnt, "db", 0)
	write(t, db, "synced, and too long")
	must(t, errors.Join(os.WriteFile(at("journal"), nil, 0o644), db.Sync()))

	_, err := db.WriteAt([]byte("edited"), 0)
	must(t, errors.Join(err, db.Truncate(11), os.Remove(at("journal")), os.Mkdir(at("dir"), 0o755), os.WriteFile(at("temp"), []byte("new"), 0o644),
		os.Rename(at("temp"), at("dir/file")), os.Chmod(at("dir/file"), 0o600), os.Symlink("file", at("dir/link"))))
	s.restart(syscall.SIGKILL)
	s.restart(syscall.SIGKILL) // the second server has not synced them either

	wantContent(t, db, "edited, and")
	must(t, db.Sync())
	other := s.dir + "/other" // its kernel cache is empty
	s.run("mount", other)
	for _, dir := range []string{s.mnt, other} {
		wantFile(t, dir+"/db", "edited, and")
		wantFile(t, dir+"/dir/link", "new")
		if info, err := os.Stat(dir + "/dir/file"); err != nil || info.Mode() != 0o600 {
			t.Errorf("the file in %s: %v, %v", dir, info, err)
		}
		for _, gone := range []string{"/journal", "/temp"} {
			if _, err := os.Lstat(dir + gone); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s is back: %v", dir+gone, err)
			}
		}
	}
}

// Large writes are not logged. Their programs get errors, and the kernel forgets their pages (D6).
//
// It is not parallel. Each program that another test starts closes its copies of these descriptors, and a close may store the file.
func TestCrashReportsLostWrites(t *testing.T) {
	s := newSite(t, "")
	lost := make([]byte, 256<<10)
	rand.Read(lost)
	writer, intact := open(t, s.mnt, "written", 0), open(t, s.mnt, "intact", 0)
	appender, err := os.OpenFile(s.mnt+"/appended", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(t, err)
	defer appender.Close()
	temporary := open(t, s.mnt, "temporary", 0)
	for _, f := range []*os.File{writer, appender, intact} {
		write(t, f, "synced")
		must(t, f.Sync())
	}
	_, err = writer.WriteAt(lost, 0)
	must(t, err)
	write(t, temporary, string(lost))
	write(t, appender, string(lost))
	wantFile(t, writer.Name(), string(lost)) // the kernel has its pages now
	s.restart(syscall.SIGKILL)

	wantEIO := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, unix.EIO) {
			t.Errorf("%s: %v, want EIO", what, err)
		}
	}
	wantFile(t, writer.Name(), "synced")
	wantEIO("fsync of the writer", writer.Sync())
	wantEIO("its second fsync", writer.Sync())
	_, err = writer.WriteString("more")
	wantEIO("its next write", err)
	wantEIO("fsync of the appender", appender.Sync())
	write(t, appender, " and more")
	must(t, appender.Sync())
	wantFile(t, appender.Name(), "synced and more")
	wantEIO("the rename to a final name", os.Rename(temporary.Name(), s.mnt+"/final"))
	must(t, intact.Sync())
	wantEIO("the barrier", fusemount.SyncTop(t.Context(), s.mnt))
	must(t, fusemount.SyncTop(t.Context(), s.mnt))

	wantEIO("close of the writer", writer.Close())
	harness.Eventually(t, "the file can be used again", func() error { // close does not wait for the release
		f := open(t, s.mnt, "written", 0)
		_, err := f.WriteString("SYN")
		return errors.Join(err, f.Sync(), f.Close())
	})
	wantFile(t, writer.Name(), "SYNced")
}

// The kernel sends the requests again that a killed server has not answered. One that took effect twice would fail, or
// repeat a line.
func TestCrashRepeatsNoChange(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	kills := 5
	if harness.Nightly() {
		kills = 200
	}
	var rounds [4]atomic.Int64
	var stop atomic.Bool
	var workers sync.WaitGroup
	for w := range rounds {
		workers.Go(func() {
			for i := int64(0); !stop.Load(); i = rounds[w].Add(1) {
				if err := changeEverything(fmt.Sprint(s.mnt, "/", w), i); err != nil {
					t.Errorf("worker %d, round %d: %v", w, i, err)
					stop.Store(true)
				}
			}
		})
	}
	for range kills {
		before := rounds[0].Load()
		harness.Until(t, "the programs go on", func() bool { return stop.Load() || rounds[0].Load() > before+5 })
		s.restart(syscall.SIGKILL)
	}
	stop.Store(true)
	workers.Wait()

	other := s.dir + "/other"
	s.run("mount", other)
	for w := range rounds {
		var want strings.Builder
		for i := range rounds[w].Load() {
			fmt.Fprintln(&want, i)
		}
		wantFile(t, fmt.Sprint(other, "/", w, ".log"), want.String())
	}
	if left, err := os.ReadDir(other); err != nil || len(left) != len(rounds) {
		t.Errorf("the volume has %v (%v), want only the logs", left, err)
	}
}

// changeEverything makes each kind of change that fails if it is repeated, and appends n to prefix.log.
func changeEverything(prefix string, n int64) error {
	file, dir := prefix+".file", prefix+".dir"
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	log, err := os.OpenFile(prefix+".log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	_, err = fmt.Fprintln(log, n)
	if err == nil && n%3 == 0 {
		err = log.Sync()
	}
	return errors.Join(err, log.Close(), f.Close(), os.Mkdir(dir, 0o755), os.Link(file, dir+"/link"), os.Symlink("link", dir+"/symlink"),
		unix.Setxattr(file, "user.a", []byte("b"), unix.XATTR_CREATE), unix.Removexattr(file, "user.a"),
		unix.Renameat2(unix.AT_FDCWD, file, unix.AT_FDCWD, dir+"/file", unix.RENAME_NOREPLACE),
		unix.Unlink(dir+"/file"), unix.Unlink(dir+"/link"), unix.Unlink(dir+"/symlink"), unix.Rmdir(dir))
}

// What another door has changed just before a crash must not stay in the kernel's cache, and must not be overwritten by
// the mount's older writes.
func TestCrashKeepsOtherDoorsChanges(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	other := s.dir + "/other"
	s.run("mount", other)
	first := open(t, s.mnt, "file", 0)
	write(t, first, "first")
	second := open(t, other, "file", 0)
	write(t, second, "later")
	must(t, second.Sync())
	s.restart(syscall.SIGKILL)
	wantFile(t, s.mnt+"/file", "later")
	wantFile(t, other+"/file", "later")
}

// The changes of two mounts are repeated in the order in which they were made.
func TestCrashKeepsOrderOfMounts(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	a, b := s.mnt, s.dir+"/other"
	s.run("mount", b)
	must(t, errors.Join(os.Mkdir(a+"/old", 0o755), os.Mkdir(a+"/journal", 0o755), fusemount.SyncTop(t.Context(), a)))
	must(t, errors.Join(os.Mkdir(a+"/first", 0o755), os.Remove(b+"/journal"), os.Remove(b+"/old"), os.Rename(a+"/first", a+"/old"),
		os.Mkdir(b+"/old/second", 0o755), os.Mkdir(a+"/old/second/third", 0o755)))
	s.restart(syscall.SIGKILL)
	for _, dir := range []string{a, b} {
		must(t, fusemount.SyncTop(t.Context(), dir))
		if found, err := filepath.Glob(dir + "/[a-z]*"); err != nil || len(found) != 1 {
			t.Errorf("%s has %q (%v), want only old", dir, found, err)
		}
		_, err := os.Stat(dir + "/old/second/third")
		must(t, err)
	}
}

// With ack=async, fsync stores nothing. A program that outlives the crash must not find older content all the same.
func TestCrashKeepsAsyncWrites(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	s.run("policy", "set", "/", "ack=async")
	f := open(t, s.mnt, "file", 0)
	must(t, fusemount.SyncTop(t.Context(), s.mnt))
	write(t, f, "new")
	must(t, f.Sync())
	s.restart(syscall.SIGKILL)
	wantContent(t, f, "new")
}
