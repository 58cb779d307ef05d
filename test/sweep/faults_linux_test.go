package sweep

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/test/harness"
)

type fault string

const (
	removed    fault = "removed"
	flipped    fault = "flipped"
	truncated  fault = "truncated"
	zeroed     fault = "zeroed"
	unreadable fault = "EIO"
	older      fault = "older" // replaced by its version of the previous stop
)

// damage is a fault in one file, whose path is relative to the store's root.
type damage struct {
	file  string
	fault fault
}

func (d damage) String() string { return strings.ReplaceAll(d.file, "/", ":") + "=" + string(d.fault) }

// place is the drive or data directory that has the file.
func (d damage) place() string { return strings.Split(d.file, "/")[0] }

// faultsOf returns the faults that change a file.
func (s *store) faultsOf(file string) []fault {
	now, err := os.ReadFile(filepath.Join(s.root+".base", file))
	s.must(err)
	list := []fault{removed}
	if file == "data0/lock" { // all trials share its inode
		return list
	}
	if len(now) > 0 {
		list = append(list, flipped, truncated, zeroed, unreadable)
	}
	if was, err := os.ReadFile(filepath.Join(s.root+".older", file)); err == nil && !bytes.Equal(was, now) {
		list = append(list, older)
	}
	return list
}

func (s *store) apply(d damage) {
	path := s.path(d.file)
	data, err := os.ReadFile(path)
	s.must(err)
	middle := len(bytes.TrimRight(data, "\x00")) / 2 // logs are preallocated
	switch d.fault {
	case removed:
		s.must(os.Remove(path))
		return
	case unreadable:
		s.mountBadDisk(d)
		return
	case flipped:
		data[middle] ^= 1
	case truncated:
		data = data[:middle]
	case zeroed:
		clear(data)
	case older:
		data, err = os.ReadFile(filepath.Join(s.root+".older", d.file))
		s.must(err)
	}
	s.must(os.WriteFile(path, data, 0))
}

// mountBadDisk puts a place behind a loopback mount on which one file cannot be read, until the trial ends.
func (s *store) mountBadDisk(d damage) {
	harness.FUSE(s.t)
	held, err := os.Open(s.path(d.file)) // so that no other file gets its inode number
	s.must(err)
	info, err := held.Stat()
	s.must(err)
	dir := s.path(d.place())
	s.must(os.Rename(dir, dir+".disk"))
	s.must(os.Mkdir(dir, 0o700))
	loop, err := fs.NewLoopbackRoot(dir + ".disk")
	s.must(err)
	root := &badDisk{loop.(*fs.LoopbackNode), new(atomic.Uint64)}
	root.bad.Store(info.Sys().(*syscall.Stat_t).Ino)
	_, err = fs.Mount(dir, root, &fs.Options{MountOptions: fuse.MountOptions{DirectMount: true, DisabledCapabilities: fuse.CAP_PASSTHROUGH}})
	s.must(err)
	s.t.Cleanup(func() {
		syscall.Unmount(dir, syscall.MNT_DETACH) // unless the place was destroyed
		held.Close()
	})
	if _, err := os.ReadFile(s.path(d.file)); !errors.Is(err, syscall.EIO) {
		s.t.Fatalf("reading %s: %v, want EIO", d.file, err)
	}
}

// badDisk fails each read of one inode with EIO until that is overwritten, as a disk does with a bad sector.
type badDisk struct {
	*fs.LoopbackNode
	bad *atomic.Uint64
}

func (n *badDisk) WrapChild(_ context.Context, child fs.InodeEmbedder) fs.InodeEmbedder {
	return &badDisk{child.(*fs.LoopbackNode), n.bad}
}

func (n *badDisk) Read(ctx context.Context, f fs.FileHandle, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	if n.StableAttr().Ino == n.bad.Load() {
		return nil, syscall.EIO
	}
	return f.(fs.FileReader).Read(ctx, dest, off)
}

func (n *badDisk) Write(ctx context.Context, f fs.FileHandle, data []byte, off int64) (uint32, syscall.Errno) {
	if off == 0 {
		n.bad.CompareAndSwap(n.StableAttr().Ino, 0)
	}
	return f.(fs.FileWriter).Write(ctx, data, off)
}
