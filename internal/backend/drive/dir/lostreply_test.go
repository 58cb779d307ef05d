package dir_test

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// lost simulates lost replies: each namespace operation takes effect, but returns the error of its
// retransmission.
func lost(c osfstest.Call) osfstest.Outcome {
	switch c.Op {
	case osfstest.OpLink, osfstest.OpMkdirAll:
		return osfstest.Outcome{Err: fs.ErrExist, Late: true}
	case osfstest.OpRename, osfstest.OpRemove:
		return osfstest.Outcome{Err: fs.ErrNotExist, Late: true}
	}
	return osfstest.Outcome{}
}

// TestLostReplies writes, replaces and deletes blobs on a file server whose replies
// are lost, with hard links and without, in memory and on a disk.
func TestLostReplies(t *testing.T) {
	for name, links := range map[string]bool{"links": true, "none": false} {
		for place, fsys := range map[string]osfs.FS{"mem": osfstest.NewMem(osfstest.MemOptions{}), "disk": osfs.OS{}} {
			f := osfstest.NewFault(fsys, nil)
			d := made(t, dir.Options{FS: f, Path: path.Join(t.TempDir(), "drive"), Reserve: -1})
			f.SetRule(func(c osfstest.Call) osfstest.Outcome {
				if c.Op == osfstest.OpLink && !links {
					return osfstest.Outcome{Err: syscall.EPERM}
				}
				return lost(c)
			})
			data := drivetest.Bytes(1, 20_000)
			if err := drivetest.Put(t.Context(), d, "a/b", data, 20_000, 3000); err != nil {
				t.Errorf("%s, %s: put: %v", place, name, err)
				continue
			}
			got := make([]byte, len(data))
			if _, err := d.ReadAt(t.Context(), "a/b", 0, got); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%s, %s: read: %v, or other bytes", place, name, err)
			}
			// That there is one of the name is no lost reply.
			wantKind(t, drivetest.Put(t.Context(), d, "a/b", data[:100], 100, 100), fsapi.Exist)
			for _, text := range []string{"one", "two"} {
				if err := d.Replace(t.Context(), "a/pointer", []byte(text)); err != nil {
					t.Errorf("%s, %s: replace: %v", place, name, err)
				}
			}
			if err := d.Delete(t.Context(), "a/b"); err != nil {
				t.Errorf("%s, %s: delete: %v", place, name, err)
			}
			wantKind(t, d.Delete(t.Context(), "a/b"), fsapi.NotExist)
			f.SetRule(nil)
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// Reads continue after the file server has invalidated an open handle.
func TestStaleHandle(t *testing.T) {
	f := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
	d := made(t, dir.Options{FS: f, Path: "/drive"})
	defer d.Close()
	if err := d.Replace(t.Context(), "x", []byte("body")); err != nil {
		t.Fatal(err)
	}
	f.SetRule(osfstest.FailBetween(osfstest.OpRead, "x", 2, 2, syscall.ESTALE))
	for range 3 {
		p := make([]byte, 4)
		if _, err := d.ReadAt(t.Context(), "x", 0, p); err != nil || string(p) != "body" {
			t.Errorf("read %q, %v", p, err)
		}
	}
}

// Open and List tolerate the silly-renamed files of an NFS client and the files that file browsers leave.
func TestLeftovers(t *testing.T) {
	m := osfstest.NewMem(osfstest.MemOptions{})
	f := osfstest.NewFault(m, nil)
	d := made(t, dir.Options{FS: f, Path: "/drive"})
	if err := d.Replace(t.Context(), "x", []byte("body")); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	for _, at := range []string{"/drive/.nfs0001", "/drive/.strake/tmp/.nfs0002", "/drive/Thumbs.db"} {
		file, err := m.OpenFile(at, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		file.Close()
	}
	f.SetRule(osfstest.FailOp(osfstest.OpRemove, ".nfs*", syscall.EBUSY))
	d, err := dir.Open(dir.Options{FS: f, Path: "/drive"})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	n := 0
	err = d.List(t.Context(), "", "", func(drive.Blob) error { n++; return nil })
	if n != 1 || err != nil {
		t.Errorf("%d blobs, %v", n, err)
	}
}
