package upkeep_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/test/harness"
)

// fsync waits for a file as ack=remote does, and fails unless the bucket then has all its chunks.
func (r *billedRig) fsync(name string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Timeout)
	defer cancel()
	var in *meta.Inode
	r.update(func(tx *meta.Tx) (err error) { in, err = tx.Lookup(fsapi.RootIno, name); return err })
	r.must(upkeep.AwaitFiles(ctx, r.up, r.vol.ID, []fsapi.Ino{in.Ino}, upkeep.BucketTiers{"cold"}, false))
	r.must(r.meta.FileChunks(ctx, r.vol.ID, in.Ino, func(page *meta.FileChunks) error {
		for _, c := range page.Chunks {
			if s, err := r.meta.Segment(ctx, c.Loc.Segment); err != nil || !s.HasPartOn(false, 0, r.bucket.Info().ID) {
				return errors.Join(err, errors.New("the bucket lacks a chunk"))
			}
		}
		return nil
	}))
}

// D2: an fsync needs the chunks of its file, whoever wrote them, and no others. The queue does not run here.
func TestFsyncWaitsForItsOwnChunks(t *testing.T) {
	r := newBilledRig(t, "hot:1,warm:1,cold:1", 1) // the warm copy never comes
	r.setAck("", policy.AckRemote)
	r.write("other", blob.Segment, random(1, 5*unit))
	r.write("original", blob.Segment, random(2, 5*unit))
	if stored := r.write("duplicate", blob.Segment, random(2, 5*unit)); len(stored.Segments) > 0 {
		t.Fatal("it was stored again")
	}
	if r.fsync("duplicate"); r.puts.Load() != 1 {
		t.Errorf("%d uploads", r.puts.Load())
	}
}

// D2: the file's data was written under a policy without a bucket, and no relayout has reached it.
func TestFsyncAppliesThePolicyOfItsFile(t *testing.T) {
	r := newBilledRig(t, "hot:1", 1)
	r.write("f", blob.Segment, random(1, 5*unit))
	r.want("hot:1,cold:1")
	r.setAck("", policy.AckRemote)
	r.fsync("f")
}

// The queue hangs at a disk with the same segment. It does not upload that again afterwards.
func TestFsyncPassesAHungDisk(t *testing.T) {
	r := newBilledRig(t, "hot:1,warm:1,cold:1", 1)
	r.setAck("", policy.AckRemote)
	hangs, answers := make(chan struct{}), make(chan struct{})
	hang := sync.OnceFunc(func() { close(hangs); <-answers })
	r.addDrive("warm").Fail = func(op, _ string) error {
		if op == "Commit" {
			hang()
		}
		return nil
	}
	r.write("f", blob.Segment, random(1, 50*unit))
	scanned := make(chan error, 1)
	go func() { scanned <- r.up.Scan(t.Context()) }()
	<-hangs
	func() {
		defer close(answers)
		r.fsync("f")
	}()
	if r.must(<-scanned); r.puts.Load() != 1 || len(r.pending()) > 0 {
		t.Errorf("%d uploads, %d pending", r.puts.Load(), len(r.pending()))
	}
}
