package dir_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// everyCall returns the errors of calls that leave the objects a/x and b/x.
func everyCall(t *testing.T, s object.Store) []error {
	_, first := object.PutBytes(t.Context(), s, "a/x", []byte("1"), object.Condition{})
	_, second := object.PutBytes(t.Context(), s, "b/x", []byte("1"), object.Condition{})
	_, stat := s.Stat(t.Context(), "a/x")
	_, _, get := s.Get(t.Context(), "a/x", 0, make([]byte, 1))
	return []error{first, second, stat, get, s.Delete(t.Context(), "c"), s.List(t.Context(), "", "", func(object.Object) error { return nil })}
}

func TestEmptyMountPointIsAnOutage(t *testing.T) {
	for _, left := range []string{"..", ".", "~tmp", "~lock", "photos"} {
		root := t.TempDir() + "/b"
		s := opened(t, dir.Options{Path: root})
		if err := errors.Join(errors.Join(everyCall(t, s)...), os.Rename(root, root+".away"), os.MkdirAll(filepath.Join(root, left), 0o700)); err != nil {
			t.Fatal(err)
		}
		before, _ := os.ReadDir(root)
		for i, err := range everyCall(t, s) {
			if fsapi.FailureOf(err) != fsapi.FailureUnavailable {
				t.Errorf("with %s: call %d: %v", left, i, err)
			}
		}
		opened(t, dir.Options{Path: root})
		if after, _ := os.ReadDir(root); len(after) != len(before) {
			t.Errorf("with %s: the mount point has %v", left, after)
		}
		if err := errors.Join(os.RemoveAll(root), os.Rename(root+".away", root), errors.Join(everyCall(t, s)...)); err != nil {
			t.Errorf("with %s: after the outage: %v", left, err)
		}
	}
}

func TestBadSectorOrDeadDisk(t *testing.T) {
	disk := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
	s := opened(t, dir.Options{FS: disk, Path: "/b"})
	everyCall(t, s)
	for _, want := range []fsapi.Failure{fsapi.FailureCorrupt, fsapi.FailureUnavailable} {
		disk.SetRule(func(c osfstest.Call) (o osfstest.Outcome) {
			if c.Op == osfstest.OpRead && (c.Off == 0 && c.Name == "/b/a/x" || want == fsapi.FailureUnavailable) {
				o.Err = syscall.EIO
			}
			return o
		})
		if _, _, err := s.Get(t.Context(), "a/x", 0, make([]byte, 1)); fsapi.FailureOf(err) != want {
			t.Errorf("%v, want %v", err, want)
		}
	}
}
