//go:build linux

package realfs

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/object"
	objectdir "github.com/strakefs/strake/internal/backend/object/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// newPool mounts mergerfs over two disks, and puts new files on the emptier one. That is the first, until fillFirst is called.
func newPool(t *testing.T) (pool string, branches [2]*disk, fillFirst func()) {
	pool, branches = mountPoint(t), [2]*disk{ext4.make(t), ext4.make(t)}
	run(t, "fallocate -l 100M %s/.DS_Store", branches[1].at) // a name that an empty drive may have
	run(t, "mergerfs -o category.create=mfs,minfreespace=1M,cache.entry=0,cache.attr=0 %s:%s %s", branches[0].at, branches[1].at, pool)
	return pool, branches, func() { run(t, "fallocate -l 300M %s/.DS_Store", branches[0].at) }
}

// Nothing but the other branches tells a new process of a disk that is not mounted.
func TestBranchIsMissingAtTheStart(t *testing.T) {
	for name, below := range map[string]string{"directory": "/drive", "whole pool": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, branches, fillFirst := newPool(t)
			ctx, path := t.Context(), pool+below
			d := newDrive(t, &disk{drive: path})
			must(t, putFilm(ctx, d, blob))
			fillFirst()
			must(t, errors.Join(putFilm(ctx, d, blob+"2"), d.Close()))

			var missing error
			for _, b := range branches {
				unmount(t, b)
				if _, missing = dir.Open(dir.Options{Path: path}); !errors.Is(missing, fsapi.NoDevice) {
					t.Fatalf("open without %s: %v", b.at, missing)
				}
				remount(t, b)
				d = openDrive(t, path)
				must(t, errors.Join(readFilm(ctx, d, blob), readFilm(ctx, d, blob+"2"), d.Close()))
			}

			unmount(t, branches[1])
			_, missing = dir.Open(dir.Options{Path: path})
			advice := regexp.MustCompile(`'(setfattr .*)'`).FindStringSubmatch(missing.Error())
			if advice == nil {
				t.Fatalf("no way out: %v", missing)
			}
			harness.Tool(t, "setfattr")
			must(t, exec.Command("sh", "-c", advice[1]).Run())
			d = openDrive(t, path)
			must(t, readFilm(ctx, d, blob))
			if err := readFilm(ctx, d, blob+"2"); !errors.Is(err, fsapi.NotExist) {
				t.Errorf("a blob of the branch that was given up: %v", err)
			}
		})
	}
}

func TestBranchOfFileBucketIsMissing(t *testing.T) {
	t.Parallel()
	pool, branches, fillFirst := newPool(t)
	o := objectdir.Options{Path: pool + "/bucket"}
	s, err := objectdir.Open(o)
	must(t, err)
	defer s.Close()
	_, err = object.PutBytes(t.Context(), s, "a/1", film, object.Condition{})
	must(t, err)
	fillFirst()
	_, err = object.PutBytes(t.Context(), s, "a/2", film, object.Condition{})
	must(t, err)

	unmount(t, branches[1])
	if _, _, err := s.Get(t.Context(), "a/2", 0, make([]byte, 1)); !fsapi.IsInaccessible(err) {
		t.Errorf("get: %v, want an outage", err)
	}
	if _, err := objectdir.Open(o); !fsapi.IsInaccessible(err) {
		t.Errorf("open: %v, want an outage", err)
	}
}

func TestFilesInTheMountPointOfABranch(t *testing.T) {
	on := newUnion(t)
	d := newDrive(t, on)
	must(t, errors.Join(putFilm(t.Context(), d, blob), putFilm(t.Context(), d, blob+"2")))
	detach(t, on)
	must(t, os.MkdirAll(on.at+"/drive/seg", 0o700))
	if err := putFilm(t.Context(), d, "seg/01/late"); !errors.Is(err, fsapi.NoDevice) {
		t.Errorf("a write before any probe: %v", err)
	}
	expectOutage(t, d)
}
