package trace_test

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/live"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/internal/vfs/trace"
)

type writtenBytes struct{ byInode map[fsapi.Ino]int64 }

func (w *writtenBytes) Called(_ context.Context, c *live.Call) { w.byInode[c.Ino] += c.Written }

func TestEveryCallIsCounted(t *testing.T) {
	ctx, log, written := t.Context(), trace.NewLog(), &writtenBytes{map[fsapi.Ino]int64{}}
	log.Hub().Add(written)
	fs := trace.Wrap(model.New(model.Options{}), log)
	create := func(name string) vfs.File {
		_, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	src, dst := create("src"), create("dst")
	_, writeErr := src.WriteAt(ctx, []byte("hello"), 0)
	_, copyErr := src.CopyRange(ctx, 0, dst, 0, 3)
	if err := errors.Join(writeErr, copyErr, fs.Rename(ctx, fsapi.Root, fsapi.RootIno, "dst", fsapi.RootIno, "new", 0)); err != nil {
		t.Fatal(err)
	}
	if n := fs.Calls(); n != 5 {
		t.Errorf("%d calls, want 5", n)
	}
	if written.byInode[src.Ino()] != 5 || written.byInode[dst.Ino()] != 3 {
		t.Errorf("bytes written, by inode: %v", written.byInode)
	}
}
