package follower

import (
	"bytes"
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/ondemand"
)

// promptReplica has each batch of its leader at once.
type promptReplica struct {
	Replica
	engine       kv.Engine
	o            local.Options
	leader       *local.FS
	afterBarrier func()
}

func (*promptReplica) Following() bool { return true }

func (r *promptReplica) Tail() (kv.Tail, kv.Seq, error) {
	last := r.engine.LastSeq()
	tail, err := r.engine.Tail(last + 1)
	return tail, last, err
}

func (r *promptReplica) Barrier(context.Context, []fsapi.VolumeID) (*State, error) {
	defer r.afterBarrier()
	return &State{Meta: r.o.Meta, Blob: r.o.Blob, Before: r.engine.LastSeq(), Dirty: map[fsapi.VolumeID]local.InoRanges{r.o.Volume: r.leader.DirtyInodes()}}, nil
}

// session is the leader as a node's doors reach it.
type session struct{ *local.FS }

func (session) Idle() bool { return false }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A file is clean at the barrier, and is written in place before the request pins the metadata.
func TestFileThatChangesAfterTheBarrier(t *testing.T) {
	root := fsapi.Root
	for _, c := range []struct {
		name, dir, file string
		bytes           int
		then            func(ctx context.Context, leader vfs.FS, dir fsapi.Ino) error
		served          int64
	}{
		{"partial flush", "d", "f", 9<<20 + 1, func(context.Context, vfs.FS, fsapi.Ino) error { synctest.Wait(); return nil }, 0},
		{"rename", "d", "g", 5, func(ctx context.Context, fs vfs.FS, d fsapi.Ino) error {
			return fs.Rename(ctx, root, d, "f", d, "g", 0)
		}, 0},
		{"rename of its directory", "e", "f", 5, func(ctx context.Context, fs vfs.FS, _ fsapi.Ino) error {
			return fs.Rename(ctx, root, fsapi.RootIno, "d", fsapi.RootIno, "e", 0)
		}, 0},
		{"only a neighbour changes", "d", "f", 0, func(ctx context.Context, fs vfs.FS, d fsapi.Ino) error {
			_, f, err := fs.Create(ctx, root, d, "other", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
			return must(f, err).Close()
		}, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, engine := t.Context(), must(mem.Open(mem.Options{}))
				defer engine.Close()
				m := must(meta.Open(ctx, engine, meta.Options{}))
				blobs := must(blob.New(blob.Options{Index: m, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: blob.NewDriveSet(blobtest.NewDrive(1))}))
				defer blobs.Close()
				volume := must(m.CreateVolume(ctx, meta.Volume{Name: "v", Encrypted: true, Policy: policy.Default()})).ID
				o := local.Options{Meta: m, Blob: local.AdaptBlobStore(blobs), Volume: volume, SegmentBytes: 1 << 20, FlushAge: time.Hour}
				leader := must(local.New(o))
				d := must(leader.Mknod(ctx, root, fsapi.RootIno, "d", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})).Ino
				_, f, err := leader.Create(ctx, root, d, "f", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
				reads := NewReads(&promptReplica{engine: engine, o: o, leader: leader, afterBarrier: func() {
					must(f.WriteAt(ctx, bytes.Repeat([]byte{1}, c.bytes), 0))
					must(0, c.then(ctx, leader, d))
				}}, nil, slog.Default())
				fs := &FS{
					FS:       ondemand.New(ondemand.Options{Open: func(context.Context) (ondemand.Volume, error) { return session{leader}, nil }, Timeout: time.Minute}),
					Location: func() Location { return Location{Volume: volume} },
				}
				defer leader.Close(ctx)
				defer must(f, err).Close()

				request, end := reads.Begin(ctx)
				got := must(fs.Lookup(request, root, must(fs.Lookup(request, root, fsapi.RootIno, c.dir)).Ino, c.file))
				end()
				if served, _ := reads.Counts(); got.Size != int64(c.bytes) || served != c.served {
					t.Errorf("the file has %d bytes, and the node answered %d requests alone; want %d and %d", got.Size, served, c.bytes, c.served)
				}
			})
		})
	}
}
