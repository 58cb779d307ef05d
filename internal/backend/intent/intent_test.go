package intent

import (
	"bytes"
	"context"
	"errors"
	"os"
	"reflect"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newDir(t *testing.T) *Dir { return &Dir{FS: osfs.OS{}, Path: t.TempDir(), Key: make([]byte, 32)} }

func newEngine(t *testing.T) kv.Engine {
	e, err := mem.Open(mem.Options{})
	ok(t, err)
	t.Cleanup(func() { ok(t, e.Close()) })
	return e
}

func sampleFile() *File {
	return &File{
		Ino: 7, Btime: 11, Path: [][]byte{[]byte("dir"), []byte("caf\xe9")}, Mode: 0o640, Uid: 1, Gid: 2, Base: Version{1, 2, 3}, Dirty: Version{32, 5, 20},
		Atime: Time{-1, 1}, Mtime: Time{1 << 40, 2}, TruncateAt: 2, Writes: []Write{{1, 2, []byte("ab")}, {9, 3, []byte("cde")}}, Append: Append{4, 5, 9},
	}
}

// count commits a batch that shows if it is applied twice.
func count(t *testing.T, e kv.Engine, padding int) {
	_, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
		tx.Add([]byte("count"), 1)
		tx.Put([]byte("padding"), make([]byte, padding))
		return nil
	})
	ok(t, err)
}

// logSamples logs sampleFile, and four batches in two files.
func logSamples(t *testing.T, d *Dir) kv.Engine {
	ok(t, d.Volume(1).Replace(func(add func(*File) error) error { return add(sampleFile()) }))
	e := newEngine(t)
	b, err := d.Redo(t.Context(), e)
	ok(t, err)
	for _, padding := range []int{0, minBatchFileBytes, 0, 0} {
		count(t, e, padding)
		ok(t, b.Save(t.Context()))
	}
	if len(b.files) != 2 {
		t.Fatalf("the batches are in %d files", len(b.files))
	}
	return e
}

func wantsRedone(t *testing.T, d *Dir, e kv.Engine, want int64, wantBranches int) []*Branch {
	t.Helper()
	_, err := d.Redo(t.Context(), e)
	ok(t, err)
	branches, err := d.Diverged()
	ok(t, err)
	ok(t, e.View(t.Context(), func(r kv.Reader) error {
		got, err := r.Counter([]byte("count"))
		if got != want || len(branches) != wantBranches {
			t.Fatalf("%d batches are applied and %d branches set aside, want %d and %d", got, len(branches), want, wantBranches)
		}
		return err
	}))
	return branches
}

func TestRedoFromEachPrefix(t *testing.T) {
	d := newDir(t)
	first := logSamples(t, d)
	for stored := range 5 {
		tail, err := first.Tail(1)
		ok(t, err)
		e := newEngine(t)
		for range stored {
			b, err := tail.Next(t.Context())
			ok(t, err)
			_, err = e.Update(t.Context(), kv.UpdateOptions{Sync: true, Stamp: b.Stamp}, b.Apply)
			ok(t, err)
		}
		tail.Close()
		wantsRedone(t, d, e, 4, 0)
		ok(t, e.Sync(t.Context()))
		wantsRedone(t, d, e, 4, 0)
	}
}

func TestRedoSparesAnotherHistory(t *testing.T) {
	d, other := newDir(t), newEngine(t)
	logSamples(t, d)
	_, err := other.Update(t.Context(), kv.UpdateOptions{Sync: true, Stamp: 1}, func(tx kv.Tx) error { tx.Delete([]byte("key")); return nil })
	ok(t, err)
	kept := 0
	ok(t, wantsRedone(t, d, other, 0, 1)[0].Read(context.Background(), func(kv.Batch) error { kept++; return nil }))
	if kept != 4 {
		t.Errorf("%d batches are kept", kept)
	}
}

func TestDamagedFilesAreKept(t *testing.T) {
	d := newDir(t)
	logSamples(t, d)
	for _, name := range []string{"volume-1", "batches-00000000000000000002"} {
		ok(t, os.Truncate(d.path(name), 90))
	}
	wantsRedone(t, d, newEngine(t), 2, 1)
	ok(t, d.Begin())
	err := d.Volume(1).Replay(func(*File) error { return nil }, func() error { return nil })
	if left, _ := d.Unreplayed(); !errors.Is(err, fsapi.Corrupt) || len(left) != 3 {
		t.Errorf("the replay says %v, and leaves %v", err, left)
	}
}

// Version 0.26.0 has written the fixture with logSamples.
func TestReleasedLog(t *testing.T) {
	d := newDir(t)
	ok(t, os.CopyFS(d.Path, os.DirFS("../../../test/released/v16.3/intent")))
	wantsRedone(t, d, newEngine(t), 4, 0)
	ok(t, d.Begin())
	var got *File
	ok(t, d.Volume(1).Replay(func(f *File) error { got = f; return nil }, func() error { return nil }))
	if !reflect.DeepEqual(got, sampleFile()) {
		t.Errorf("the log has %+v", got)
	}
}

func FuzzDecode(f *testing.F) {
	var files, batches bytes.Buffer
	ok(f, encodeFile(&files, sampleFile()))
	ok(f, writeRecord(&batches, kv.AppendPosition(nil, kv.Position{})))
	ok(f, writeRecord(&batches, kv.AppendBatch(nil, kv.Batch{Seq: 1, Ops: []kv.Op{{Kind: kv.OpDelete, Key: []byte("key")}}})))
	f.Add(files.Bytes())
	f.Add(batches.Bytes())
	f.Fuzz(func(t *testing.T, data []byte) {
		_ = decodeFiles(bytes.NewReader(data), func(f *File) error {
			for _, w := range f.Writes {
				if w.Off < 0 || int64(len(w.Data)) != w.Len || w.Off+w.Len > f.Dirty.Size {
					t.Errorf("a file of %d bytes has the write %+v", f.Dirty.Size, w)
				}
			}
			return nil
		})
		_ = new(batchFile).decode(bytes.NewReader(data), func(after kv.Position, b kv.Batch) error {
			if b.Seq != after.Seq+1 {
				t.Errorf("batch %d follows %d", b.Seq, after.Seq)
			}
			return nil
		})
	})
}
