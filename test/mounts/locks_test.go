//go:build linux

package mounts

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// again repeats a call that a signal interrupted.
func again(call func() error) (err error) {
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = call()
	}
	return err
}

// lockRange sets a byte-range lock; n is 0 for the rest of the file.
func lockRange(f *os.File, cmd int, typ int16, off, n int64) error {
	return again(func() error { return unix.FcntlFlock(f.Fd(), cmd, &unix.Flock_t{Type: typ, Start: off, Len: n}) })
}

// locked runs fn under a write lock of a whole file. The kind of lock changes with the turn.
func locked(t *testing.T, f *os.File, turn int, fn func()) {
	t.Helper()
	set := func(typ int16, how int) error {
		switch turn % 3 {
		case 0:
			return lockRange(f, unix.F_SETLKW, typ, 0, 0)
		case 1:
			return lockRange(f, unix.F_OFD_SETLKW, typ, 0, 0)
		}
		return again(func() error { return unix.Flock(int(f.Fd()), how) })
	}
	must(t, set(unix.F_WRLCK, unix.LOCK_EX))
	fn()
	must(t, set(unix.F_UNLCK, unix.LOCK_UN))
}

// shows fails the test unless a file has some content. The turn decides which call is the first to need the size.
func shows(t *testing.T, f *os.File, turn int, want []byte) {
	t.Helper()
	for n := range 3 {
		var size int64
		switch (turn/6 + n) % 3 {
		case 0:
			size, _ = f.Seek(0, io.SeekEnd)
		case 1:
			st, err := f.Stat()
			must(t, err)
			size = st.Size()
		default:
			got := make([]byte, len(want)+100)
			read, _ := f.ReadAt(got, 0)
			if size = int64(read); !bytes.Equal(got[:read], want) {
				t.Fatalf("turn %d: read %d bytes that differ from the %d that were written", turn, read, len(want))
			}
		}
		if size != int64(len(want)) {
			t.Fatalf("turn %d: the size is %d, not %d", turn, size, len(want))
		}
	}
}

func record(n int) []byte { return fmt.Appendf(nil, "%09d\n", n) }

const turns = 120

// TestLocks is D18: whoever acquires a lock sees everything that was written under it.
func TestLocks(t *testing.T) {
	harness.Slow(t)
	for _, writeback := range []bool{false, true} {
		t.Run(fmt.Sprint("writeback=", writeback), func(t *testing.T) {
			r := serve(t, fmt.Sprintf("[fuse]\nwriteback = %v\n", writeback))
			t.Run("rewrite", func(t *testing.T) { r.pairs(t, rewrite) })
			t.Run("append", func(t *testing.T) { r.pairs(t, appendRecords) })
			t.Run("sqlite", func(t *testing.T) { r.pairs(t, sqlite) })
			t.Run("close", func(t *testing.T) { r.pairs(t, closeUnlocks) })
			t.Run("webdav-local", func(t *testing.T) { r.withWebDAV(t, r.local[0], "dav-local") })
			t.Run("webdav-remote", func(t *testing.T) { r.withWebDAV(t, r.remote[0], "dav-remote") })
			t.Run("rest", func(t *testing.T) {
				f := open(t, r.local[0], "pushed", 0)
				locked(t, f, 0, func() { f.WriteString("text") })
				if got := r.rest(t, "GET", "pushed", ""); got != "text" {
					t.Errorf("after the unlock, REST reads %q", got)
				}
			})
			if !writeback { // see docs/guides/mounts.md
				t.Run("lockfile", func(t *testing.T) { r.pairs(t, lockFile) })
				t.Run("mapped", func(t *testing.T) { r.pairs(t, mapped) })
				t.Run("ranges", func(t *testing.T) { r.pairs(t, ranges) })
			}
		})
	}
}

// rewrite lets a file grow and shrink.
func rewrite(t *testing.T, dirs [2]string) {
	files := [2]*os.File{open(t, dirs[0], "f", 0), open(t, dirs[1], "f", 0)}
	var want []byte
	for n := range turns {
		f := files[n%2]
		locked(t, f, n, func() {
			shows(t, f, n, want)
			want = bytes.Repeat(record(n), n*577%900)
			_, err := f.WriteAt(want, 0)
			must(t, errors.Join(err, f.Truncate(int64(len(want)))))
		})
	}
}

// appendRecords appends with O_APPEND in one mount and with SEEK_END in the other, before anything else asks for the size.
func appendRecords(t *testing.T, dirs [2]string) {
	files := [2]*os.File{open(t, dirs[0], "f", os.O_APPEND), open(t, dirs[1], "f", 0)}
	appendUnder(t, files, files)
}

// lockFile guards a file with the lock of another.
func lockFile(t *testing.T, dirs [2]string) {
	appendUnder(t, [2]*os.File{open(t, dirs[0], "lock", 0), open(t, dirs[1], "lock", 0)},
		[2]*os.File{open(t, dirs[0], "f", os.O_APPEND), open(t, dirs[1], "f", 0)})
}

func appendUnder(t *testing.T, locks, files [2]*os.File) {
	var want []byte
	for n := range turns {
		f := files[n%2]
		locked(t, locks[n%2], n, func() {
			if n%2 == 1 {
				f.Seek(0, io.SeekEnd)
			}
			_, err := f.Write(record(n))
			must(t, err)
			want = append(want, record(n)...)
			shows(t, f, n, want)
		})
	}
}

// ranges reads each record under its own lock while the next ones are written, whose invalidations keep coming.
func ranges(t *testing.T, dirs [2]string) {
	w, r := open(t, dirs[0], "f", 0), open(t, dirs[1], "f", 0)
	written := make(chan int, 1)
	go func() {
		defer close(written)
		for n := range 3 * turns {
			off := int64(10 * n)
			err := lockRange(w, unix.F_OFD_SETLKW, unix.F_WRLCK, off, 10)
			_, werr := w.WriteAt(record(n), off)
			if err := errors.Join(err, werr, lockRange(w, unix.F_OFD_SETLKW, unix.F_UNLCK, off, 10)); err != nil {
				t.Error(err)
				return
			}
			written <- n
		}
	}()
	for n := range written {
		got, off := make([]byte, 10), int64(10*n)
		err := lockRange(r, unix.F_OFD_SETLKW, unix.F_RDLCK, off, 10)
		read, _ := unix.Pread(int(r.Fd()), got, off)
		if err != nil || !bytes.Equal(got, record(n)) {
			t.Errorf("record %d: read %d bytes, %q, %v", n, read, got, err)
		}
	}
}

// mapped counts in a shared map, with msync(2) before each unlock, as the manual says.
func mapped(t *testing.T, dirs [2]string) {
	files := [2]*os.File{open(t, dirs[0], "f", 0), open(t, dirs[1], "f", 0)}
	locked(t, files[0], 0, func() { must(t, files[0].Truncate(1)) })
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // with a wrong size: the server must still be stopped
	var maps [2][]byte
	for n := range turns / 3 {
		locked(t, files[n%2], n, func() {
			m := &maps[n%2]
			if *m == nil {
				var err error
				*m, err = unix.Mmap(int(files[n%2].Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
				must(t, err)
				t.Cleanup(func() { unix.Munmap(*m) })
			}
			if got := (*m)[0]; got != byte(n) {
				t.Fatalf("turn %d finds %d", n, got)
			}
			(*m)[0]++
			must(t, unix.Msync(*m, unix.MS_SYNC))
		})
	}
}

// closeUnlocks: the lock of an open file description ends with its last descriptor, and not before.
func closeUnlocks(t *testing.T, dirs [2]string) {
	first, second := open(t, dirs[0], "f", 0), open(t, dirs[1], "f", 0)
	must(t, lockRange(first, unix.F_OFD_SETLK, unix.F_WRLCK, 0, 0))
	dup, err := unix.FcntlInt(first.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	must(t, err)
	must(t, first.Close())
	if err := lockRange(second, unix.F_OFD_SETLK, unix.F_WRLCK, 0, 0); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("while a descriptor is left: %v", err)
	}
	must(t, unix.Close(dup))
	harness.Eventually(t, "the lock ends with its file", func() error { return lockRange(second, unix.F_OFD_SETLK, unix.F_WRLCK, 0, 0) })
}

// sqlite commits rows through both mounts at the same time.
func sqlite(t *testing.T, dirs [2]string) {
	harness.Tool(t, "sqlite3")
	const rows = 20
	run := func(dir, script string) string {
		c := exec.Command("sqlite3", "-bail", "-cmd", ".timeout 120000", filepath.Join(dir, "db"))
		c.Stdin = strings.NewReader(script)
		out, err := c.CombinedOutput()
		if err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return string(out)
	}
	run(dirs[0], "CREATE TABLE t(a);")
	var all sync.WaitGroup
	for _, dir := range dirs { // the pause lets the other one in
		all.Go(func() { run(dir, strings.Repeat("INSERT INTO t VALUES(randomblob(900));\n.shell sleep 0.002\n", rows)) })
	}
	all.Wait()
	for _, dir := range dirs {
		if got, want := run(dir, "SELECT count(*) FROM t; PRAGMA integrity_check;"), fmt.Sprintf("%d\nok\n", 2*rows); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
