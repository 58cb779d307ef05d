//go:build linux

package mounts

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

func TestNames(t *testing.T) {
	harness.Slow(t)
	r := serve(t, "")
	write := func(dir string) func(*testing.T, string) {
		return func(t *testing.T, name string) {
			must(t, os.WriteFile(filepath.Join(dir, name), []byte("text"), 0o644))
		}
	}
	remove := func(dir string) func(*testing.T, string) {
		return func(t *testing.T, name string) { must(t, os.Remove(filepath.Join(dir, name))) }
	}
	t.Run("local", func(t *testing.T) { atOnce(t, r.local[1], write(r.local[0]), remove(r.local[0])) })
	t.Run("remote", func(t *testing.T) { atOnce(t, r.local[1], write(r.remote[0]), remove(r.remote[0])) })
	t.Run("rest", func(t *testing.T) {
		atOnce(t, r.local[1], func(t *testing.T, name string) { r.rest(t, "PUT", name, "text") },
			func(t *testing.T, name string) { r.rest(t, "DELETE", name, "") })
	})
	t.Run("leased", func(t *testing.T) { // the remote mount answers for a new directory itself, until another looks
		for n, other := range []string{r.local[0], r.remote[1]} {
			name := fmt.Sprint("leased", n)
			mine, theirs := filepath.Join(r.remote[0], name, "below"), filepath.Join(other, name, "below")
			_, _ = os.Stat(theirs) // its kernel caches that nothing is there
			must(t, os.MkdirAll(mine, 0o755))
			for n := range 300 {
				write(mine)(t, fmt.Sprint(n))
			}
			remove(mine)(t, "0")
			if _, err := os.Stat(filepath.Join(mine, "0")); !errors.Is(err, os.ErrNotExist) {
				t.Fatalf("a removed file: %v", err)
			}
			if list, err := os.ReadDir(theirs); err != nil || len(list) != 299 {
				t.Fatalf("the other finds %d files, %v", len(list), err)
			}
			must(t, use(filepath.Join(theirs, "299")))
			write(theirs)(t, "0")
			must(t, use(filepath.Join(mine, "0")))
		}
	})
	t.Run("leased old directory", func(t *testing.T) { // the other kernel has cached its names before the lease
		for n, other := range []string{r.local[0], r.remote[0]} {
			name := fmt.Sprint("old", n)
			mine, theirs := filepath.Join(r.remote[1], name), filepath.Join(other, name)
			time.Sleep(time.Duration(n) * 1500 * time.Millisecond) // a recall pauses the mount's leases
			must(t, os.Mkdir(filepath.Join(r.local[1], name), 0o755))
			write(filepath.Join(r.local[1], name))(t, "before")
			r.run("flush")
			exists := func(name string) bool {
				_, err := os.Stat(filepath.Join(theirs, name))
				return err == nil
			}
			if !exists("before") || exists("after") {
				t.Fatal("the directory is not as it was made")
			}
			for n := range 20 {
				write(mine)(t, fmt.Sprint(n))
			}
			must(t, os.Rename(filepath.Join(mine, "before"), filepath.Join(mine, "after")))
			if after, before := exists("after"), exists("before"); before || !after {
				t.Errorf("after the rename %s finds the old name: %v, the new name: %v", other, before, after)
			}
		}
	})
	t.Run("refused write", func(t *testing.T) {
		must(t, os.Mkdir(filepath.Join(r.local[0], "full"), 0o755))
		r.run("quota", "set", "/full", "--bytes", "500KiB")
		path, want := filepath.Join(r.local[0], "full", "f"), bytes.Repeat([]byte("a"), 300_000)
		must(t, os.WriteFile(path, want, 0o644))
		if n, err := open(t, r.local[0], "full/f", 0).WriteAt(make([]byte, 600_000), 8192); n != 0 || !errors.Is(err, unix.EDQUOT) {
			t.Fatalf("wrote %d bytes, %v", n, err)
		}
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the mount shows bytes that were refused (%v)", err)
		}
	})
	t.Run("deleted", func(t *testing.T) { // the remote mount has a small file in memory, and does not open it at the server
		write(r.remote[0])(t, "small")
		f, err := os.Open(filepath.Join(r.remote[0], "small"))
		must(t, err)
		defer f.Close()
		remove(r.local[0])(t, "small")
		_, err = f.Stat()
		must(t, err)
		if end, err := f.Seek(0, unix.SEEK_HOLE); err != nil || end != 4 {
			t.Errorf("the data ends at %d, %v", end, err)
		}
		shows(t, f, 0, []byte("text"))
	})
	t.Run("replaced", func(t *testing.T) {
		r.pairs(t, func(t *testing.T, dirs [2]string) {
			neverStale(t, dirs[:], "conf", func() {
				write(dirs[0])(t, "new")
				must(t, os.Rename(filepath.Join(dirs[0], "new"), filepath.Join(dirs[0], "conf")))
			})
		})
		neverStale(t, []string{r.local[0], r.remote[0]}, "conf", func() { r.rest(t, "PUT", "conf", "text") })
	})
}

// atOnce: a mount that has cached names, or their absence, shows each change as soon as it has returned.
func atOnce(t *testing.T, dir string, write, remove func(*testing.T, string)) {
	each := func(do func(name string, stat func() (os.FileInfo, error))) {
		for n := range 100 {
			name := fmt.Sprint(filepath.Base(t.Name()), n)
			do(name, func() (os.FileInfo, error) { return os.Stat(filepath.Join(dir, name)) })
		}
	}
	each(func(_ string, stat func() (os.FileInfo, error)) { stat() })
	each(func(name string, stat func() (os.FileInfo, error)) {
		write(t, name)
		if st, err := stat(); err != nil || st.Size() != 4 {
			t.Fatalf("%s was written: %v, %v", name, st, err)
		}
	})
	each(func(_ string, stat func() (os.FileInfo, error)) { stat() })
	each(func(name string, stat func() (os.FileInfo, error)) {
		remove(t, name)
		if _, err := stat(); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("%s was removed: %v", name, err)
		}
	})
}

// neverStale opens and uses a file in each directory while it is replaced again and again.
func neverStale(t *testing.T, dirs []string, name string, replace func()) {
	replace()
	var done atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer done.Store(true)
	for _, dir := range dirs {
		readers.Go(func() {
			for !done.Load() {
				if err := use(filepath.Join(dir, name)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 150 {
		replace()
	}
}

func use(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	b, err := io.ReadAll(f)
	if err == nil && string(b) != "text" {
		err = fmt.Errorf("%s has %q", path, b)
	}
	_, serr := f.Stat()
	return errors.Join(err, serr, again(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_SH) }))
}
