//go:build linux

package fuse

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	teststack "github.com/strakefs/strake/test/stack"
)

// TestSnapshotsThroughTheKernel browses snapshots by system calls while the live
// tree changes, and sees them go.
func TestSnapshotsThroughTheKernel(t *testing.T) {
	st := teststack.Start(t, teststack.Options{Engine: teststack.Mem})
	s := mountFS(t, st.Local, nil)
	snaps := filepath.Join(s.Dir(), vfs.VirtualName, "snapshots")
	at := func(parts ...string) string { return filepath.Join(append([]string{s.Dir()}, parts...)...) }
	then := bytes.Repeat([]byte("then "), 100_000)
	must(t, os.Mkdir(at("d"), 0o755))
	must(t, os.WriteFile(at("d", "f"), then, 0o640))
	must(t, os.Symlink("f", at("d", "l")))
	must(t, unix.Setxattr(at("d", "f"), "user.a", []byte("then"), 0))
	take := func(name string) {
		t.Helper()
		// What the kernel holds back is written first, as sync(1) does.
		fd, err := unix.Open(s.Dir(), unix.O_RDONLY, 0)
		must(t, err)
		must(t, unix.Syncfs(fd))
		must(t, unix.Close(fd))
		_, err = st.Local.CreateSnapshot(t.Context(), fsapi.Root, vfs.Snapshot{Name: name})
		must(t, err)
	}
	names := func(dir string) string {
		t.Helper()
		es, err := os.ReadDir(dir)
		must(t, err)
		var list []string
		for _, e := range es {
			list = append(list, e.Name())
		}
		return strings.Join(list, " ")
	}
	if got := names(snaps); got != "" {
		t.Errorf("snapshots %q before any", got)
	}
	take("one")
	must(t, os.WriteFile(at("d", "f"), []byte("now"), 0o640))
	must(t, os.Remove(at("d", "l")))
	must(t, os.WriteFile(at("d", "new"), nil, 0o644))
	take("two")
	must(t, os.Rename(at("d"), at("e")))

	for range 2 { // the second time from the kernel's caches
		if got := names(snaps); got != "one two" {
			t.Errorf("snapshots %q", got)
		}
		old := filepath.Join(snaps, "one", "d")
		if got := names(old); got != "f l" {
			t.Errorf("names of then %q", got)
		}
		if got := names(filepath.Join(snaps, "two", "d")); got != "f new" {
			t.Errorf("names of later %q", got)
		}
		b, err := os.ReadFile(filepath.Join(old, "l"))
		if err != nil || !bytes.Equal(b, then) {
			t.Errorf("through the symlink: %d bytes, %v", len(b), err)
		}
		v := make([]byte, 10)
		n, err := unix.Getxattr(filepath.Join(old, "f"), "user.a", v)
		if err != nil || string(v[:n]) != "then" {
			t.Errorf("attribute %q, %v", v[:max(n, 0)], err)
		}
	}
	if b, err := os.ReadFile(at("e", "f")); err != nil || string(b) != "now" {
		t.Errorf("live: %q, %v", b, err)
	}
	for what, err := range map[string]error{
		"write":  os.WriteFile(filepath.Join(snaps, "one", "d", "f"), nil, 0o644),
		"create": os.WriteFile(filepath.Join(snaps, "one", "d", "x"), nil, 0o644),
		"remove": os.Remove(filepath.Join(snaps, "one", "d", "f")),
		"mkdir":  os.Mkdir(filepath.Join(snaps, "one", "x"), 0o755),
		"chmod":  os.Chmod(filepath.Join(snaps, "one", "d", "f"), 0o777),
		"rename": os.Rename(filepath.Join(snaps, "one", "d", "f"), at("x")),
		"link":   os.Link(filepath.Join(snaps, "one", "d", "f"), at("x")),
	} {
		if !errors.Is(err, unix.EROFS) {
			t.Errorf("%s: %v, want EROFS", what, err)
		}
	}
	must(t, st.Local.DeleteSnapshot(t.Context(), fsapi.Root, "one"))
	must(t, s.Settle(t.Context()))
	if _, err := os.Stat(filepath.Join(snaps, "one", "d", "f")); !errors.Is(err, unix.ENOENT) {
		t.Errorf("of a deleted snapshot: %v", err)
	}
	if got := names(snaps); got != "two" {
		t.Errorf("snapshots %q", got)
	}
}

// TestSnapshotNumbers looks at the inode numbers by which programs that back up
// snapshots know what they have saved.
func TestSnapshotNumbers(t *testing.T) {
	st := teststack.Start(t, teststack.Options{Engine: teststack.Mem})
	s := mountFS(t, st.Local, nil)
	at := func(parts ...string) string { return filepath.Join(append([]string{s.Dir()}, parts...)...) }
	snap := func(name string) string { return at(vfs.VirtualName, "snapshots", name) }
	must(t, os.MkdirAll(at("d", "e"), 0o755))
	must(t, os.WriteFile(at("d", "f"), []byte("1"), 0o644))
	must(t, os.WriteFile(at("d", "two"), []byte("1"), 0o644))
	must(t, os.Link(at("d", "two"), at("d", "names")))
	take := func(name string) {
		t.Helper()
		_, err := st.Local.CreateSnapshot(t.Context(), fsapi.Root, vfs.Snapshot{Name: name})
		must(t, err)
	}
	take("a")
	take("b")
	must(t, os.WriteFile(at("d", "f"), []byte("later"), 0o644))
	must(t, os.WriteFile(at("d", "two"), []byte("later"), 0o644))
	take("c")
	ino := func(path string) uint64 {
		t.Helper()
		var st unix.Stat_t
		must(t, unix.Lstat(path, &st))
		if st.Ino > fsapi.MaxSerial {
			t.Errorf("%s has inode number %#x", path, st.Ino)
		}
		return st.Ino
	}
	for _, name := range []string{".", "d", "d/e", "d/f", "d/two"} {
		a, b := ino(filepath.Join(snap("a"), name)), ino(filepath.Join(snap("b"), name))
		if a != b {
			t.Errorf("%s has inode numbers %d and %d in two snapshots", name, a, b)
		}
		if a == ino(at(name)) {
			t.Errorf("%s has one inode number in a snapshot and now", name)
		}
	}
	if a, c := ino(filepath.Join(snap("a"), "d/f")), ino(filepath.Join(snap("c"), "d/f")); a != c {
		t.Errorf("a file that was written to has inode numbers %d and %d", a, c)
	}
	if a, c := ino(filepath.Join(snap("a"), "d/two")), ino(filepath.Join(snap("c"), "d/two")); a == c {
		t.Error("two versions of a file with two names have one inode number: programs would link them")
	}
	if a, b := ino(filepath.Join(snap("a"), "d/two")), ino(filepath.Join(snap("a"), "d/names")); a != b {
		t.Errorf("a file with two names has inode numbers %d and %d", a, b)
	}
	for _, dir := range []string{at(vfs.VirtualName), at(vfs.VirtualName, "snapshots"), snap("a"), filepath.Join(snap("a"), "d")} {
		seen := map[uint64]string{}
		for name, d := range direntInos(t, dir) {
			if got := ino(filepath.Join(dir, name)); got != d {
				t.Errorf("%s: %s is listed with inode number %d and has %d", dir, name, d, got)
			}
			if was := seen[d]; was != "" && !strings.Contains(name+was, "names") && dir != at(vfs.VirtualName, "snapshots") {
				t.Errorf("%s: %s and %s have one inode number", dir, name, was)
			}
			seen[d] = name
		}
	}
}

// direntInos is d_ino of each name in a directory (getdents64(2)).
func direntInos(t *testing.T, dir string) map[string]uint64 {
	t.Helper()
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	must(t, err)
	defer unix.Close(fd)
	list := map[string]uint64{}
	for buf := make([]byte, 1<<16); ; {
		n, err := unix.Getdents(fd, buf)
		must(t, err)
		if n == 0 {
			return list
		}
		for b := buf[:n]; len(b) > 0; {
			size := binary.NativeEndian.Uint16(b[16:])
			name, _, _ := bytes.Cut(b[19:size], []byte{0})
			if string(name) != ".." {
				list[string(name)] = binary.NativeEndian.Uint64(b)
			}
			b = b[size:]
		}
	}
}

// TestManyXattrs lists the names that an older version took, more than the kernel
// takes.
func TestManyXattrs(t *testing.T) {
	s := mountFS(t, &manyXattrs{FS: model.New(model.Options{})}, nil)
	buf := make([]byte, fsapi.MaxXattrList)
	n, err := unix.Listxattr(s.Dir(), buf)
	if err != nil || n > len(buf) || n < len(buf)-100 {
		t.Errorf("listed %d bytes, %v", n, err)
	}
}

// manyXattrs says that every inode has 2000 long names.
type manyXattrs struct{ vfs.FS }

func (m *manyXattrs) Listxattr(context.Context, *fsapi.Cred, fsapi.Ino) ([]string, error) {
	var names []string
	for i := range 2000 {
		names = append(names, fmt.Sprintf("user.%060d", i))
	}
	return names, nil
}

// TestRetentionThroughTheKernel makes a file read-only in a directory whose
// policy retains such, and finds that not even root gets rid of it.
func TestRetentionThroughTheKernel(t *testing.T) {
	st := teststack.Start(t, teststack.Options{Engine: teststack.Mem})
	s := mountFS(t, st.Local, nil)
	dir := filepath.Join(s.Dir(), "d")
	must(t, os.Mkdir(dir, 0o755))
	must(t, unix.Setxattr(dir, vfs.PolicyXattr, []byte("retention=compliance:24h"), 0))
	f := filepath.Join(dir, "f")
	must(t, os.WriteFile(f, []byte("kept"), 0o644))
	open, err := os.OpenFile(f, os.O_RDWR, 0)
	must(t, err)
	defer open.Close()
	must(t, os.Chmod(f, 0o444))
	_, writeErr := open.WriteAt([]byte("x"), 0)
	for what, err := range map[string]error{
		"write by an open handle": writeErr,
		"open to write":           os.WriteFile(f, nil, 0o644),
		"truncate":                os.Truncate(f, 0),
		"remove":                  os.Remove(f),
		"rename":                  os.Rename(f, f+"2"),
		"link":                    os.Link(f, f+"2"),
		"chmod":                   os.Chmod(f, 0o644),
		"end it":                  unix.Removexattr(f, vfs.RetentionXattr),
	} {
		if !errors.Is(err, unix.EPERM) {
			t.Errorf("%s: %v, want EPERM", what, err)
		}
	}
	v := make([]byte, 200)
	n, err := unix.Getxattr(f, vfs.RetentionXattr, v)
	must(t, err)
	if r, err := policy.ParseRetained(string(v[:n])); err != nil || r.Mode != policy.Compliance {
		t.Errorf("retention %q, %v", v[:n], err)
	}
	if b, err := os.ReadFile(f); err != nil || string(b) != "kept" {
		t.Errorf("content %q, %v", b, err)
	}
}

// TestRetentionAndMappings writes by a mapping that was made before the file
// came under retention: what could not be stored is not read afterwards.
func TestRetentionAndMappings(t *testing.T) {
	st := teststack.Start(t, teststack.Options{Engine: teststack.Mem})
	s := mountFS(t, st.Local, func(o *Options) { o.Losses = st.Local })
	f := filepath.Join(s.Dir(), "f")
	must(t, os.WriteFile(f, []byte("kept"), 0o644))
	open, err := os.OpenFile(f, os.O_RDWR, 0)
	must(t, err)
	defer open.Close()
	// Populated, as this process would wait for itself at a fault.
	mapped, err := unix.Mmap(int(open.Fd()), 0, 4, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	must(t, err)
	must(t, unix.Setxattr(f, vfs.RetentionXattr, []byte("mode=governance until=2100-01-01T00:00:00Z"), 0))
	mapped[0] = 'X'
	if err := unix.Msync(mapped, unix.MS_SYNC); !errors.Is(err, unix.EPERM) {
		t.Errorf("msync: %v, want EPERM", err)
	}
	must(t, unix.Munmap(mapped))
	if err := s.Sync(t.Context()); !errors.Is(err, fsapi.Lost) {
		t.Errorf("the barrier hides the refused page: %v", err)
	}
	settle(t, s)
	got := make([]byte, 4)
	if _, err := open.ReadAt(got, 0); err != nil || string(got) != "kept" {
		t.Errorf("by the open handle: %q, %v", got, err)
	}
	if b, err := os.ReadFile(f); err != nil || string(b) != "kept" {
		t.Errorf("content %q, %v", b, err)
	}
}
