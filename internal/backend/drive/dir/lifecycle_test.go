package dir_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// test/realfs has the life cycle on real disks. These tests cover what needs an exact moment.

func putByte(t *testing.T, d drive.Drive, name string) error {
	return drivetest.Put(t.Context(), d, name, []byte{1}, 1, 1)
}

func readByte(t *testing.T, d drive.Drive, name string) error {
	_, err := d.ReadAt(t.Context(), name, 0, make([]byte, 1))
	return err
}

func TestOutageOfAnyLengthIsNoDamage(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EIO, syscall.ENOENT} {
		for start := range int64(6) {
			for length := range int64(12) {
				fsys := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
				d := made(t, dir.Options{FS: fsys, Path: "/drive"})
				must(t, putByte(t, d, "a/b"))
				var calls atomic.Int64
				fsys.SetRule(func(osfstest.Call) (out osfstest.Outcome) {
					if n := calls.Add(1) - start; n > 0 && n <= length {
						out.Err = errno
					}
					return out
				})
				if err := readByte(t, d, "a/b"); fsapi.IsDamage(err) {
					t.Errorf("%v for %d calls from call %d: %v", errno, length, start, err)
				}
				fsys.SetRule(nil)
				must(t, errors.Join(readByte(t, d, "a/b"), d.Close()))
			}
		}
	}
}

func TestBadSectorsInTheIdentityAreNoOutage(t *testing.T) {
	for _, bad := range [][]string{{"drive"}, {"drive", "drive.copy"}} {
		fsys := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
		d := made(t, dir.Options{FS: fsys, Path: "/disk", Owner: &identity.Owner{Store: identity.StoreID{1}}})
		fsys.SetRule(func(c osfstest.Call) (out osfstest.Outcome) {
			if i := slices.Index(bad, filepath.Base(c.Name)); i >= 0 && c.Op == osfstest.OpRead {
				out.Err = syscall.EIO
			} else if i >= 0 && c.Op == osfstest.OpRename {
				bad = slices.Delete(bad, i, i+1)
			}
			return out
		})
		if wantKind(t, readByte(t, d, "absent"), fsapi.NotExist); len(bad) > 0 {
			t.Errorf("%q were not written again", bad)
		}
		must(t, d.Close())
	}
}

func TestReturnIsLikeACrash(t *testing.T) {
	fsys, reopened := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil), 0
	o := dir.Options{FS: fsys, Path: "/drive", Owner: &identity.Owner{Store: identity.StoreID{1}}, OnReopen: func(*dir.Drive) { reopened++ }}
	d := made(t, o)
	defer d.Close()
	must(t, putByte(t, d, "a/b"))
	outage := func() {
		fsys.SetRule(func(osfstest.Call) osfstest.Outcome { return osfstest.Outcome{Err: syscall.EIO} })
		wantKind(t, readByte(t, d, "a/b"), fsapi.NoDevice)
		fsys.SetRule(nil)
	}

	outage()
	fsys.SetRule(osfstest.FailOp(osfstest.OpWrite, "/drive/.strake/*", syscall.EROFS))
	must(t, readByte(t, d, "a/b"))
	if err := putByte(t, d, "a/c"); fsapi.FailureOf(err) != fsapi.FailureRefused || dir.Locked(fsys, o.Path) || reopened != 0 {
		t.Errorf("a disk that has returned read-only is in use: %v", err)
	}
	fsys.SetRule(nil)
	must(t, putByte(t, d, "a/c"))
	if _, risk := d.UncleanSince(); !risk || reopened != 1 {
		t.Errorf("reopened %d times; the last writes are suspect: %t", reopened, risk)
	}

	outage()
	o.Owner, o.TakeOver = &identity.Owner{Store: identity.StoreID{2}}, true
	must(t, opened(t, o).Close())
	if err := putByte(t, d, "a/d"); !errors.Is(err, fsapi.CodeTakenByStore) {
		t.Errorf("a drive that was taken over during its outage: %v", err)
	}
}

func TestEmptyDirectoriesMayVanish(t *testing.T) {
	root := t.TempDir()
	d := made(t, dir.Options{Path: root, Reserve: -1})
	defer d.Close()
	for range 2 {
		for _, write := range []func() error{
			func() error { return putByte(t, d, "a/b/c") },
			func() error { return d.Replace(t.Context(), "a/b/c", []byte{1}) },
		} {
			must(t, errors.Join(write(), readByte(t, d, "a/b/c"), d.Delete(t.Context(), "a/b/c")))
			must(t, errors.Join(os.RemoveAll(root+"/a"), os.Remove(dir.Private(root)+"/tmp")))
		}
	}
}

func TestListRemovesOldTemporaryFiles(t *testing.T) {
	root := t.TempDir()
	var crossed atomic.Bool
	d := made(t, dir.Options{Path: root, Reserve: -1, FS: osfstest.NewFault(osfs.OS{}, func(c osfstest.Call) (out osfstest.Outcome) {
		if c.Op == osfstest.OpLink && !crossed.Swap(true) {
			out.Err = syscall.EXDEV
		}
		return out
	})})
	defer d.Close()
	must(t, errors.Join(putByte(t, d, "a/b"), os.WriteFile(root+"/a/.strake-tmp-old", nil, 0o600)))
	w, err := d.Create(t.Context(), "a/c", 0)
	must(t, err)
	must(t, errors.Join(d.List(t.Context(), "", "", func(drive.Blob) error { return nil }), w.Commit(t.Context())))
	if names, _ := (osfs.OS{}).ReadDir(root + "/a"); fmt.Sprint(names) != "[b c]" {
		t.Errorf("the directory has %q", names)
	}
}

func TestDrivesShareTheDescriptorLimit(t *testing.T) {
	var limit syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 200, Max: limit.Max}))
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	var open atomic.Int64
	fsys := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(c osfstest.Call) osfstest.Outcome {
		if strings.Contains(c.Name, "blob") {
			open.Add(map[osfstest.Op]int64{osfstest.OpOpen: 1, osfstest.OpClose: -1}[c.Op])
		}
		return osfstest.Outcome{}
	})
	for i := range 4 {
		d := made(t, dir.Options{FS: fsys, Path: fmt.Sprint("/drive", i)})
		t.Cleanup(func() { d.Close() })
		for k := range 30 {
			must(t, errors.Join(putByte(t, d, fmt.Sprint("blob", k)), readByte(t, d, fmt.Sprint("blob", k))))
		}
	}
	if n := open.Load(); n == 0 || n > 50 {
		t.Errorf("%d of 200 descriptors stay open", n)
	}
}

func TestProofRefusesAndLeavesNothing(t *testing.T) {
	const segment = "/disk/drive/.strake/trial/seg/00/trial"
	for op, fault := range map[osfstest.Op]osfstest.Outcome{
		osfstest.OpLink: {Err: syscall.EACCES}, osfstest.OpRead: {FlipBit: 9}, osfstest.OpRemove: {Err: syscall.EPERM},
	} {
		fsys := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(c osfstest.Call) (out osfstest.Outcome) {
			if c.Op == op && filepath.Clean(c.Name) == segment {
				out = fault
			}
			return out
		})
		err := dir.InitProven(t.Context(), fsys, "/disk/drive", dir.Identity{ID: testID})
		if err == nil || osfs.MayExist(fsys, "/disk/drive") {
			t.Errorf("%s fails, but the directory stays: %v", op, err)
		}
		fsys.SetRule(nil)
		must(t, dir.InitProven(t.Context(), fsys, "/disk/drive", dir.Identity{ID: testID}))
	}
}
