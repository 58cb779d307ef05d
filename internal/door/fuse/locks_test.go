//go:build linux

package fuse

import (
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/vfs/model"
)

// TestLocksOnOneProcessor has many threads of one processor wait for a lock, and the one who has it give it back among them.
func TestLocksOnOneProcessor(t *testing.T) {
	s := mountFS(t, model.New(model.Options{}), nil)
	name := filepath.Join(s.Dir(), "f")
	must(t, os.WriteFile(name, nil, 0o644))
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			runtime.LockOSThread() // not unlocked: the thread ends with the goroutine
			var one unix.CPUSet
			one.Set(0)
			_ = unix.SchedSetaffinity(0, &one)
			fd, err := unix.Open(name, unix.O_RDWR|unix.O_CLOEXEC, 0)
			if err != nil {
				t.Error(err)
				return
			}
			defer unix.Close(fd)
			for range 100 {
				for _, how := range []int{unix.LOCK_EX, unix.LOCK_UN} {
					for err = unix.EINTR; err == unix.EINTR; {
						err = unix.Flock(fd, how)
					}
					if err != nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	all.Wait()
}

// TestLockKeepsPages: a lock invalidates nothing of a file that nobody else changes.
func TestLockKeepsPages(t *testing.T) {
	for _, shared := range []bool{false, true} {
		fs := model.New(model.Options{})
		s := mountFS(t, fs, func(o *Options) { o.Shared = shared })
		f, err := os.Create(filepath.Join(s.Dir(), "f"))
		must(t, err)
		defer f.Close()
		put(t, fs, "another", "file")
		settle(t, s)
		_, err = f.Write(make([]byte, 4096))
		must(t, err)
		page, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
		must(t, err)
		defer unix.Munmap(page)
		must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
		var cached [1]byte
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&page[0])), 4096, uintptr(unsafe.Pointer(&cached)))
		if errno != 0 || cached[0]&1 == 0 {
			t.Errorf("shared %v: the page is gone from the cache (%v)", shared, errno)
		}
	}
}
