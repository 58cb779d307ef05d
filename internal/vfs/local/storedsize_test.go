package local_test

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// storedSize is the size that a file has after a crash.
func (r *rig) storedSize(f vfs.File) (size int64) {
	r.Helper()
	r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
		in, err := tx.Inode(f.Ino())
		if err == nil {
			size = in.Size
		}
		return err
	}))
	return size
}

// meanwhile is a local.Blob that runs a function once, after a flush has taken dirty bytes and before it fixes the size.
type meanwhile struct {
	local.Blob
	do func()
}

func (m *meanwhile) run() {
	if do := m.do; do != nil {
		m.do = nil
		do()
	}
}

func (m *meanwhile) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) local.BlobBatch {
	return meanwhileBatch{m.Blob.NewBatch(ctx, vol, c), m}
}

type meanwhileBatch struct {
	local.BlobBatch
	m *meanwhile
}

func (b meanwhileBatch) Add(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error) {
	b.m.run()
	return b.BlobBatch.Add(ctx, ino, off, data, hold)
}

// newMeanwhileRig is a rig without write-back by age. Held bytes are stored from where they are if there is set.
func newMeanwhileRig(t *testing.T, there bool) (r *rig, m *meanwhile) {
	m = &meanwhile{}
	r = newRig(t, rigOptions{options: func(o *local.Options) {
		idle(o)
		m.Blob, o.Blob, o.SegmentBytes = o.Blob, m, 128<<10
		if there {
			o.StoreStaged = func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, parts []vfs.StagedRange) (*fsapi.StoredData, error) {
				m.run()
				return r.storeAway(ctx, vol, c, parts)
			}
		}
	}})
	return r, m
}

// TestSyncStoresTruncatedSize: a file is made large and then filled. fsync stores its size though the writer goes on (D2).
func TestSyncStoresTruncatedSize(t *testing.T) {
	const size, part = 10 << 20, 100 << 10
	hold := func(r *rig, f vfs.File, at int64) { r.hold(f, noise(uint64(at), part), at*part) }
	write := func(r *rig, f vfs.File, at int64) { r.write(f, noise(uint64(at), 10<<10), at*part) }
	for name, c := range map[string]struct {
		there          bool
		before, during func(*rig, vfs.File, int64)
	}{
		"dirty":            {false, write, write},
		"dirty, then held": {true, write, hold},
		"fetched":          {false, hold, hold},
		"held, then dirty": {true, hold, write},
	} {
		t.Run(name, func(t *testing.T) {
			r, m := newMeanwhileRig(t, c.there)
			f := r.create("f")
			r.ok(f.Truncate(r.ctx, size))
			c.before(r, f, 1)
			c.before(r, f, 2)
			m.do = func() { c.during(r, f, 0) }
			r.ok(f.Sync(r.ctx, false))
			if got := r.storedSize(f); got != size || m.do != nil {
				t.Errorf("%d bytes are stored; written meanwhile: %v", got, m.do == nil)
			}
			r.ok(f.Close())
		})
	}
}

// TestOrphanClosedDuringFlush: the last handle of an unlinked file is closed while its bytes are being stored. Until it is
// reclaimed, fsck must find nothing wrong with it.
func TestOrphanClosedDuringFlush(t *testing.T) {
	r, m := newMeanwhileRig(t, false)
	f := r.create("f")
	r.rm("/f")
	r.write(f, noise(1, 100<<10), 0)
	m.do = func() { r.ok(f.Close()) }
	r.ok(r.fs.FlushAll())
	if r.check(); m.do != nil {
		t.Fatal("the file was not closed during a flush")
	}
}

// TestHeldBehindDirty: a small and a large write are appended during a flush. No size is stored that covers the small one
// without its bytes: a crash would leave zeros in its place.
func TestHeldBehindDirty(t *testing.T) {
	const small, large = 10 << 10, 100 << 10
	r, m := newMeanwhileRig(t, true)
	f := r.create("f")
	r.write(f, noise(1, large), 0)
	r.ok(f.Sync(r.ctx, false))
	r.write(f, noise(2, small), large)
	r.hold(f, noise(3, small), 0)
	m.do = func() {
		r.write(f, noise(4, small), large+small)
		r.hold(f, noise(5, large), large+2*small)
	}
	r.ok(f.Sync(r.ctx, false))
	if got := r.storedSize(f); got != large+small {
		t.Errorf("%d bytes are stored, and %d were written before fsync", got, large+small)
	}
	r.ok(f.Close())
}
