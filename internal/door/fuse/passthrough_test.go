//go:build linux

package fuse

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
)

// copying has who copies files wait while it is locked.
type copying struct {
	vfs.FS
	sync.RWMutex
}

func (c *copying) Open(ctx context.Context, by *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if by.Door.Name == "plain" {
		c.RLock()
		defer c.RUnlock()
	}
	return c.FS.Open(ctx, by, ino, flags)
}

// plainText is a file that is large enough for a copy.
var plainText = strings.Repeat("0123456789abcdef", 2<<20/16)

// mountPlain mounts a file system that has plainText in the file "a", and reads it until the kernel reads it by itself.
func mountPlain(t *testing.T) (s *Server, fs *copying, at string) {
	t.Helper()
	fs = &copying{FS: model.New(model.Options{})}
	put(t, fs, "a", plainText)
	s = mountFS(t, fs, func(o *Options) {
		o.PlainDir, o.Writeback = t.TempDir(), true // as the configuration may say for all mounts
		must(t, o.Set("ro,plain_cache=1GiB"))
	})
	at = filepath.Join(s.Dir(), "a")
	for end := time.Now().Add(20 * time.Second); ; {
		f, err := os.OpenFile(at, os.O_RDONLY|unix.O_DIRECT, 0)
		must(t, err)
		through := s.passes()
		if !through {
			_, err = io.Copy(io.Discard, f)
			must(t, err)
		}
		must(t, f.Close())
		if through {
			return s, fs, at
		}
		if time.Now().After(end) {
			t.Fatal("the server reads the file still")
		}
	}
}

// passes reports whether a file is open that the kernel reads by itself.
func (s *Server) passes() (yes bool) {
	s.r.files.each(func(_ uint64, h *fileHandle) { yes = yes || h.use != nil && h.use.BackingID != 0 })
	return yes
}

// TestPlainCache reads a file that the kernel reads by itself, and changes it then.
func TestPlainCache(t *testing.T) {
	s, fs, at := mountPlain(t)
	put(t, fs, "small", "text")
	sees(t, s, "a", plainText)
	sees(t, s, "small", "text")
	f, err := os.Open(at)
	must(t, err)
	defer f.Close()
	m, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(m)
	if !bytes.HasPrefix(m, []byte("0123")) {
		t.Errorf("mapped, it begins with %q", m[:4])
	}
	put(t, fs, "a", "next")
	sees(t, s, "a", "next")
	if b, err := io.ReadAll(f); string(b) != "next" {
		t.Errorf("who has it open reads %d bytes, %v", len(b), err)
	}
	must(t, unix.Mount("", s.Dir(), "", unix.MS_REMOUNT|unix.MS_NOSUID|unix.MS_NODEV, ""))
	if err := os.WriteFile(at, []byte("x"), 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("writing to it: %v", err)
	}
}

// TestPlainCacheIsBehind opens a file whose copy takes long to be made right.
func TestPlainCacheIsBehind(t *testing.T) {
	s, fs, at := mountPlain(t)
	f, err := os.Open(at)
	must(t, err)
	defer f.Close()
	fs.Lock()
	defer fs.Unlock()
	put(t, fs, "a", "next")
	sees(t, s, "a", "next")
}

// TestPlainCacheIsMapped changes a file that was closed after it was mapped.
func TestPlainCacheIsMapped(t *testing.T) {
	s, fs, at := mountPlain(t)
	f, err := os.Open(at)
	must(t, err)
	m, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(m)
	must(t, f.Close())
	harness.Until(t, "the kernel reports the close", func() bool { return !s.passes() })
	// Without O_TRUNC: while a file is empty, reading its mapping raises SIGBUS.
	_, w, err := fs.Create(t.Context(), other, fsapi.RootIno, "a", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, vfs.OpenWrite)
	must(t, err)
	_, err = w.WriteAt(t.Context(), []byte("next"), 0)
	must(t, errors.Join(err, w.Close()))
	harness.Until(t, "the mapping shows the new content", func() bool { return bytes.HasPrefix(m, []byte("next")) })
}

// tardy is a kernel that hears of inodes when told.
type tardy struct {
	kernel
	now chan struct{}
}

func (l *tardy) InodeNotify(node uint64, off, length int64) fuse.Status {
	<-l.now
	return l.kernel.InodeNotify(node, off, length)
}

// delay has the kernel hear of changes when somebody waits for that, or the function is called that it returns.
func (s *Server) delay() (tell func()) {
	k := &tardy{s.r.inval.k, make(chan struct{})}
	tell = sync.OnceFunc(func() { close(k.now) })
	s.r.inval.k = k
	s.r.inval.after = func(d time.Duration) <-chan time.Time {
		tell()
		return time.After(100 * d)
	}
	return tell
}

// TestPlainCacheSize opens a file before the kernel has heard that it is shorter: OPEN waits until it has (K2).
func TestPlainCacheSize(t *testing.T) {
	s, fs, at := mountPlain(t)
	f, err := os.Open(at)
	must(t, err)
	defer f.Close()
	defer s.delay()()
	put(t, fs, "a", "next")
	sees(t, s, "a", "next")
}

// TestDirectSize is the same for who reads directly.
func TestDirectSize(t *testing.T) {
	fs := model.New(model.Options{})
	put(t, fs, "a", "text")
	s := mountFS(t, fs, nil)
	sees(t, s, "a", "text")
	defer s.delay()()
	put(t, fs, "a", "longer")
	f, err := os.OpenFile(filepath.Join(s.Dir(), "a"), os.O_RDONLY|unix.O_DIRECT, 0)
	must(t, err)
	defer f.Close()
	if st, err := f.Stat(); err != nil || st.Size() != 6 {
		t.Errorf("it has %d bytes, %v", st.Size(), err)
	}
}

// TestPlainCacheWriter creates a file that exists already, which the kernel does not know yet. Writing to it must not end in
// the copy.
func TestPlainCacheWriter(t *testing.T) {
	s, _, _ := mountPlain(t)
	in := &fuse.CreateIn{Flags: unix.O_WRONLY | unix.O_CREAT}
	in.NodeId = fuse.FUSE_ROOT_ID
	if st := s.r.Create(nil, in, "a", &fuse.CreateOut{}); st != fuse.EROFS {
		t.Errorf("creating it: %v", st)
	}
}

// TestPlainCacheIsRefused asks for what cannot be.
func TestPlainCacheIsRefused(t *testing.T) {
	harness.FUSE(t)
	for options, want := range map[string]fsapi.Kind{"plain_cache=1G": fsapi.Invalid, "ro,plain_cache=much": fsapi.Invalid} {
		o := Options{FS: model.New(model.Options{}), Dir: mountPoint(t), PlainDir: t.TempDir(), Log: quiet()}
		err := o.Set(options)
		if err == nil {
			_, err = Mount(o)
		}
		if err == nil || fsapi.KindOf(err) != want {
			t.Errorf("%s: %v", options, err)
		}
	}
}
