//go:build linux

package fuse

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	teststack "github.com/strakefs/strake/test/stack"
)

// TestFileHandles opens by open_by_handle_at(2) what a mount showed that has ended,
// so that the kernel knows nothing of it any more.
func TestFileHandles(t *testing.T) {
	st := teststack.Start(t, teststack.Options{Engine: teststack.Mem})
	s := mountFS(t, st.Local, nil)
	at := func(name string) string { return filepath.Join(s.Dir(), name) }
	must(t, os.MkdirAll(at("a/b/c"), 0o755))
	must(t, os.WriteFile(at("a/b/f"), []byte("content"), 0o644))
	must(t, os.Link(at("a/b/f"), at("link")))
	must(t, os.WriteFile(at("a/moved"), []byte("moved"), 0o644))
	must(t, os.WriteFile(at("gone"), []byte("gone"), 0o644))
	_, err := st.Local.CreateSnapshot(t.Context(), fsapi.Root, vfs.Snapshot{Name: "s"})
	must(t, err)
	handles := map[string]unix.FileHandle{}
	for _, name := range []string{".", "a/b/f", "a/b/c", "link", "a/moved", "gone", ".strake/snapshots/s/a/b/f"} {
		h, _, err := unix.NameToHandleAt(unix.AT_FDCWD, at(name), 0)
		must(t, err)
		handles[name] = h
	}
	must(t, s.Unmount(t.Context()))

	s = mountFS(t, st.Local, nil)
	must(t, os.Remove(at("gone")))
	must(t, os.WriteFile(at("gone"), []byte("another"), 0o644))
	must(t, os.Rename(at("a/moved"), at("here")))
	root, err := os.Open(s.Dir())
	must(t, err)
	defer root.Close()
	open := func(name string) (*os.File, error) {
		fd, err := unix.OpenByHandleAt(int(root.Fd()), handles[name], unix.O_RDONLY|unix.O_CLOEXEC)
		if err != nil {
			return nil, err
		}
		f := os.NewFile(uintptr(fd), name)
		t.Cleanup(func() { f.Close() })
		return f, nil
	}
	for name, want := range map[string]string{"a/b/f": "content", "link": "content", "a/moved": "moved", ".strake/snapshots/s/a/b/f": "content"} {
		f, err := open(name)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if b, err := io.ReadAll(f); err != nil || string(b) != want {
			t.Errorf("%s holds %q, %v", name, b, err)
		}
	}
	for name, want := range map[string]string{".": s.Dir(), "a/b/c": at("a/b/c")} {
		f, err := open(name)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", f.Fd())); err != nil || got != want {
			t.Errorf("%s is at %s, %v", name, got, err)
		}
	}
	if f, err := open("gone"); !errors.Is(err, unix.ESTALE) {
		t.Errorf("a deleted file: %v, %v", f, err)
	}
}
