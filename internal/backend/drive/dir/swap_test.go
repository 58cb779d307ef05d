package dir_test

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// An older image takes the drive's place during a Replace. With the current generation written into it, it would
// pass for a drive that another copy of the store has used, and the server would turn read-only.
func TestReplaceLeavesASwappedImageAlone(t *testing.T) {
	const name = "claim/generation"
	path, image := filepath.Join(t.TempDir(), "drive"), filepath.Join(t.TempDir(), "image")
	var armed atomic.Bool
	fsys := osfstest.NewFault(osfs.OS{}, func(c osfstest.Call) osfstest.Outcome {
		if filepath.Dir(c.Name) == filepath.Join(dir.Private(path), "tmp") && armed.Swap(false) {
			must(t, errors.Join(os.Rename(path, path+".away"), os.Rename(image, path)))
		}
		return osfstest.Outcome{}
	})
	run := func() dir.Options {
		return dir.Options{FS: fsys, Path: path, Owner: &identity.Owner{Store: identity.StoreID{1}, Incarnation: identity.NewIncarnation(), Host: "h"}}
	}
	d := made(t, run())
	must(t, errors.Join(d.Replace(t.Context(), name, []byte("old")), d.Close(), os.CopyFS(image, os.DirFS(path))))

	d = opened(t, run())
	defer d.Close()
	armed.Store(true)
	if err := d.Replace(t.Context(), name, []byte("new")); !errors.Is(err, fsapi.CodeTakenByClone) {
		t.Errorf("Replace: %v", err)
	}
	if got := readFile(t, osfs.OS{}, filepath.Join(path, name)); got != "old" || armed.Load() {
		t.Errorf("the image has %q; swapped: %t", got, !armed.Load())
	}
}
