package blob_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/policy"
)

// copySpy stands above a drive and below it, and counts the bytes that reach the disk from the memory of their block.
type copySpy struct {
	osfs.FS
	block    []byte
	uncopied int64
}

type (
	copySpyDrive struct {
		drive.Drive
		spy *copySpy
	}
	copySpyWriter struct {
		drive.Writer
		spy *copySpy
	}
	copySpyFile struct {
		osfs.File
		spy *copySpy
	}
)

func (d copySpyDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := d.Drive.Create(ctx, name, size)
	return copySpyWriter{w, d.spy}, err
}

func (w copySpyWriter) WriteNoCopy(p []byte, done func()) error {
	w.spy.block = p
	return drive.WriteNoCopy(w.Writer, p, done)
}

func (s *copySpy) OpenFile(name string, flag int, perm fs.FileMode) (osfs.File, error) {
	f, err := s.FS.OpenFile(name, flag, perm)
	return copySpyFile{f, s}, err
}

func (f copySpyFile) WriteAt(p []byte, off int64) (int, error) {
	if len(f.spy.block) > 0 && &p[0] == &f.spy.block[0] {
		f.spy.uncopied += int64(len(p))
	}
	return f.File.WriteAt(p, off)
}

func TestBlocksReachTheDiskWithoutACopy(t *testing.T) {
	data := bytesOf(1, 7<<20+1, "random")
	for _, chunking := range []policy.Chunking{policy.Default().Chunking, {Fixed: 4 << 20}} { // the second exceeds a block
		spy, path := &copySpy{FS: osfs.OS{}}, t.TempDir()
		initErr := dir.Init(spy, path, dir.Identity{ID: 1, Created: time.Now()})
		d, err := dir.Open(dir.Options{FS: spy, Path: path, Tier: "hot"})
		if err := errors.Join(initErr, err); err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		r := newRig(t, fsapi.CipherAES256GCM, 0, func(o *blob.Options) {
			o.Drives = blob.NewDriveSet(copySpyDrive{watch.New(d, watch.Options{}), spy})
		})
		st := r.store(t, class(1, policy.Default().Compression, chunking), blob.Segment, data)
		if copied := st.Segments[0].Size - spy.uncopied; copied > 512<<10 {
			t.Errorf("%v: %d of %d bytes were copied", chunking, copied, st.Segments[0].Size)
		}
		if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%v: the content differs: %v", chunking, err)
		}
	}
}
