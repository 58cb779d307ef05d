package blob_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// meteredFile is a stored file whose drives count what is read.
type meteredFile struct {
	*rig
	data            []byte
	stored          *fsapi.StoredData
	requests, bytes atomic.Int64
}

func newMeteredFile(t *testing.T, c policy.Copy, content, driveKind string, blocks bool) *meteredFile {
	t.Helper()
	f := &meteredFile{data: bytesOf(1, 2<<20, content)}
	f.rig = newRig(t, fsapi.CipherAES256GCM, c.Width(), func(o *blob.Options) { o.BlockFrames = func() bool { return blocks } })
	for _, d := range f.drives {
		d.OfKind(driveKind).OnRead = func(n int) {
			f.requests.Add(1)
			f.bytes.Add(int64(n))
		}
	}
	f.stored = f.store(t, blob.Class{Copies: []policy.Copy{c}, Compression: "auto", Chunking: cdc}, blob.Segment, f.data)
	return f
}

// read4K reads and compares 4 KiB as a file system does, and returns what that took from the drives.
func (f *meteredFile) read4K(t *testing.T, off int64) (requests, fetched int64, err error) {
	t.Helper()
	p, at := make([]byte, 4096), f.stored.Extents[0].Off+off
	var exts []fsapi.Extent
	for _, e := range f.stored.Extents {
		if e.Off < at+4096 && e.End() > at {
			exts = append(exts, e.Extent)
		}
	}
	err = vfs.ReadExtents(f.Store, vol, exts, p, at, func(e *fsapi.Extent, off int64, p []byte) error {
		return f.ReadExtent(t.Context(), vol, e, off-e.Off, p)
	})
	if err == nil && !bytes.Equal(p, f.data[off:][:4096]) {
		t.Fatalf("other bytes at %d", off)
	}
	f.Settle()
	return f.requests.Swap(0), f.bytes.Swap(0), err
}

var (
	oneReplica  = policy.Copy{Tier: "hot", Replicas: 1}
	threeShards = policy.Copy{Tier: "hot", K: 2, M: 1}
)

func TestSmallReadsReadLittle(t *testing.T) {
	for _, c := range []policy.Copy{oneReplica, threeShards} {
		for _, content := range []string{"random", "text"} {
			f, r := newMeteredFile(t, c, content, "dir", true), rand.New(rand.NewPCG(1, 2))
			for i, off := 0, f.stored.Extents[0].Len-2000; i < 200; i, off = i+1, r.Int64N(2<<20-4096) {
				f.DropCaches()
				if _, fetched, err := f.read4K(t, off); err != nil || fetched == 0 || fetched > 32<<10 {
					t.Fatalf("%+v, %s: a cold read at %d fetched %d bytes: %v", c, content, off, fetched, err)
				}
				if requests, _, err := f.read4K(t, off); err != nil || requests != 0 {
					t.Fatalf("%+v, %s: a second read at %d made %d requests: %v", c, content, off, requests, err)
				}
			}
		}
	}
}

func TestUncompressedBlocksNeedNoHeader(t *testing.T) {
	f := newMeteredFile(t, oneReplica, "random", "dir", true)
	for i, e := range f.stored.Extents[:4] {
		if requests, _, err := f.read4K(t, e.Off+10_000); err != nil || i > 0 && requests != 1 {
			t.Errorf("chunk %d: %d requests: %v", i, requests, err)
		}
	}
}

// Where requests cost more than bytes, or old frames leave no choice, a chunk is fetched once and whole.
func TestSmallReadsThatFetchWholeChunks(t *testing.T) {
	for _, c := range []struct {
		name, content, kind string
		blocks              bool
		step, perChunk      int64
	}{
		{"in order", "random", "dir", true, 4096, 3},
		{"bucket", "random", "bucket", true, 10_000, 1},
		{"old frames", "random", "dir", false, 10_000, 1},
		{"old compressed frames", "text", "dir", false, 10_000, 2},
	} {
		f, total := newMeteredFile(t, oneReplica, c.content, c.kind, c.blocks), int64(0)
		for off := int64(0); off+4096 <= 2<<20; off += c.step {
			requests, _, err := f.read4K(t, off)
			if total += requests; err != nil {
				t.Fatal(err)
			}
		}
		if chunks := int64(len(f.stored.Extents)); total > c.perChunk*chunks {
			t.Errorf("%s: %d requests for %d chunks", c.name, total, chunks)
		}
	}
}

func TestDamagedBlock(t *testing.T) {
	for _, c := range []policy.Copy{oneReplica, twoReplicas, threeShards} {
		for _, content := range []string{"random", "text"} {
			f := newMeteredFile(t, c, content, "dir", true)
			seg, part := f.stored.Segments[0], 0
			if c.Replicas == 2 { // the one that is read first
				part = slices.Index(seg.Copies[0].Drives, blob.PreferredDrive(t.Context(), f.Store, vol, &f.stored.Extents[0].Extent))
			}
			on := seg.Copies[0].Drives[part]
			f.drives[on-1].Damage(blob.PartName(seg.ID, &seg.Copies[0], part), func(b []byte) []byte { b[1000] ^= 1; return b })
			if _, _, err := f.read4K(t, f.stored.Extents[0].Len-4096); err != nil {
				t.Errorf("%+v, %s: another block of the chunk: %v", c, content, err)
			}
			_, _, err := f.read4K(t, 0)
			if redundant := c.Width() > 1; redundant && err != nil || !redundant && !errors.Is(err, fsapi.Corrupt) {
				t.Errorf("%+v, %s: %v", c, content, err)
			}
			if len(f.bad) == 0 || (<-f.bad).Drive != on {
				t.Errorf("%+v, %s: drive %v was not reported", c, content, on)
			}
		}
	}
}
