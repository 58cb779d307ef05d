//go:build linux

package fuse

import (
	"errors"
	"os"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/model"
)

// TestRenameOvertakesInvalidation has the mount rename a file before it learns that another door has replaced it.
func TestRenameOvertakesInvalidation(t *testing.T) {
	fs := model.New(model.Options{})
	s := mountFS(t, late{fs}, nil)
	dir := s.Dir()
	put(t, fs, "a", "old")
	if _, err := os.Stat(dir + "/a"); err != nil {
		t.Fatal(err)
	}
	replacement := put(t, fs, "new", "new")
	err := errors.Join(
		fs.Rename(t.Context(), fsapi.Root, fsapi.RootIno, "a", fsapi.RootIno, "kept", 0),
		fs.Rename(t.Context(), fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "a", 0),
		os.Rename(dir+"/a", dir+"/b"),
		os.Rename(dir+"/b", dir+"/c"),
	)
	s.r.inval.changed(fsapi.Change{
		Kind: fsapi.ChangeRename, Ino: replacement.Ino, Type: fsapi.TypeRegular, FromDir: fsapi.RootIno, From: "new", Dir: fsapi.RootIno, Name: "a",
	})
	if err := errors.Join(err, s.r.inval.settle(t.Context())); err != nil {
		t.Fatal(err)
	}
	if data, err := os.ReadFile(dir + "/c"); string(data) != "new" {
		t.Errorf("the renamed file has %q (%v), want the replacement", data, err)
	}
}
