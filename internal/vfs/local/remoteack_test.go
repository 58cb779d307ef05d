package local_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/stack"
)

func TestRenamesWithAckRemote(t *testing.T) {
	ctx, root := t.Context(), fsapi.RootIno
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var last local.BucketWait
	var started atomic.Int64
	interruptible, interrupt := context.WithCancel(ctx)
	defer interrupt()
	s, err := stack.Open(stack.Options{Policy: policy.Policy{Ack: policy.AckRemote}, VFSOptions: func(o *local.Options) {
		o.FlushAge = time.Hour
		o.StartUploads = func(segs []fsapi.Segment) { started.Add(int64(len(segs))) }
		o.AwaitBucket = func(ctx context.Context, w local.BucketWait) error {
			last = w
			interrupt()
			return ctx.Err()
		}
	}})
	ok(err)
	defer s.Close()
	write := func(name string, size int) fsapi.Ino {
		a, f, err := s.Local.Create(ctx, fsapi.Root, root, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
		ok(err)
		data := make([]byte, size)
		rand.NewChaCha8([32]byte{}).Read(data)
		_, err = f.WriteAt(ctx, data, 0)
		ok(errors.Join(err, f.Close()))
		return a.Ino
	}

	old, next := write("f", 1), write("next", 3<<20)
	err = s.Local.Rename(interruptible, fsapi.Root, root, "next", root, "f", 0)
	if a, _ := s.Local.Lookup(ctx, fsapi.Root, root, "f"); err == nil || a.Ino != old || !slices.Contains(last.Files, next) {
		t.Errorf("a file was replaced before the bucket had the new one: %v, after the wait %+v", err, last)
	}
	if started.Load() == 0 {
		t.Error("the flush started no upload")
	}
	ok(s.Local.Rename(ctx, fsapi.Root, root, "next", root, "f", 0))

	_, err = s.Local.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "/part", Mode: 0o755}})
	ok(errors.Join(err, vfs.SyncDir(ctx, s.Local, fsapi.Root, root)))
	ok(s.Local.Rename(ctx, fsapi.Root, root, "part", root, "tree", 0))
	ok(vfs.SyncDir(ctx, s.Local, fsapi.Root, root))
	if last.Others == local.NoOtherData {
		t.Error("the sync of a renamed directory does not wait for the files in it")
	}
}
