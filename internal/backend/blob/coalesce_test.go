package blob_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// billed is a rig whose drives count their reads.
type billed struct {
	*rig
	requests, bytes atomic.Int64
}

func newBilled(t *testing.T, kind string, drives int, change func(*blob.Options)) *billed {
	t.Helper()
	r := &billed{rig: newRig(t, fsapi.CipherAES256GCM, drives, change)}
	for _, d := range r.drives {
		d.OfKind(kind).OnRead = func(n int) {
			r.requests.Add(1)
			r.bytes.Add(int64(n))
		}
	}
	return r
}

// cost is what fn asks of the drives, with empty caches.
func (r *billed) cost(fn func()) (requests, bytes int64) {
	r.DropCaches()
	r.requests.Store(0)
	r.bytes.Store(0)
	fn()
	r.Settle()
	return r.requests.Load(), r.bytes.Load()
}

// shuffled is the extents of a file whose pieces were written in random order.
func shuffled(st *fsapi.StoredData) []fsapi.Extent {
	exts := dataOf(st)
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(exts), func(i, j int) { exts[i], exts[j] = exts[j], exts[i] })
	return exts
}

// stream reads extents of data as a sequential reader does, in steps that grow to most bytes.
func (r *billed) stream(t *testing.T, exts []fsapi.Extent, data []byte, most int64) {
	t.Helper()
	for step := int64(256 << 10); len(exts) > 0; step = min(2*step, most) {
		n := min(int(max(step/exts[0].Len, 1)), len(exts))
		r.Prefetch(vol, exts[:n])
		for i := range exts[:n] {
			e := &exts[i]
			got := make([]byte, e.Len)
			if err := r.ReadExtent(t.Context(), vol, e, 0, got); err != nil || !bytes.Equal(got, data[e.Off-1000:][:e.Len]) {
				t.Fatalf("read of the extent at %d: %v", e.Off, err)
			}
		}
		exts = exts[n:]
	}
}

func chunksOf(exts []fsapi.Extent) (chunks []fsapi.Chunk) {
	for _, e := range exts {
		chunks = append(chunks, fsapi.Chunk{ID: e.Chunk, Len: e.ChunkLen, Loc: e.Loc})
	}
	return chunks
}

// D20: a file in many small pieces costs a bucket few more requests than a plain one.
func TestRequestsDoNotFollowFragments(t *testing.T) {
	data := bytesOf(1, 16<<20, "random")
	for name, copies := range map[string]policy.Copy{"replica": {Tier: "hot", Replicas: 1}, "shards": {Tier: "hot", K: 2, M: 1}} {
		t.Run(name, func(t *testing.T) {
			var plain map[string]int64
			for _, piece := range []int{1 << 20, 32 << 10, 8 << 10} {
				r := newBilled(t, "bucket", 3, nil)
				c := class(1, "none", policy.Chunking{Fixed: piece})
				c.Copies = []policy.Copy{copies}
				st := r.store(t, c, blob.Segment, data)
				exts, seg := dataOf(st), &st.Segments[0]
				if plain != nil {
					exts = shuffled(st)
				}
				asked := map[string]int64{}
				for what, work := range map[string]func() error{
					"read":   func() error { r.stream(t, exts, data, 16<<20); return nil },
					"verify": func() error { return r.VerifyCopy(t.Context(), seg, &seg.Copies[0]) },
					"compact": func() error {
						some := slices.DeleteFunc(chunksOf(dataOf(st)), func(c fsapi.Chunk) bool { return piece < 1<<20 && c.ID[0] > 64 })
						return r.ScanChunks(t.Context(), vol, some, func(_ int, _ []byte, err error) error { return err })
					},
					"rewrite": func() error {
						return r.ReadChunks(t.Context(), vol, chunksOf(dataOf(st)), func(_ int, _ []byte, err error) error { return err })
					},
				} {
					var fetched int64
					asked[what], fetched = r.cost(func() {
						if err := work(); err != nil {
							t.Errorf("%s: %v", what, err)
						}
					})
					if plain != nil && asked[what] > 3*plain[what] || fetched > 3*int64(len(data)) {
						t.Errorf("%s in pieces of %d: %d requests for %d bytes; a plain file takes %d", what, piece, asked[what], fetched, plain[what])
					}
				}
				if plain == nil {
					plain = asked
				}
			}
		})
	}
}

// Each write-back stores its pieces in the order of the file, so a reader takes turns among the segments.
func TestInterleavedSegmentsTakeFewRequests(t *testing.T) {
	const segments, piece = 8, 16 << 10
	r := newBilled(t, "bucket", 1, func(o *blob.Options) { o.SegmentBytes = 1 << 20 })
	data := bytesOf(1, segments<<20, "random")
	st := r.store(t, class(1, "none", policy.Chunking{Fixed: piece}), blob.Segment, data)
	exts := dataOf(st)
	slices.SortStableFunc(exts, func(a, b fsapi.Extent) int { return int(a.Loc.Offset) - int(b.Loc.Offset) })
	if n, _ := r.cost(func() { r.stream(t, exts, data, 512<<10) }); n > 2*int64(len(st.Segments)) {
		t.Errorf("%d segments took %d requests", len(st.Segments), n)
	}
}

// Extents still name the place where a chunk was written, after it was packed or compacted.
func TestMovedChunksAreReadTogether(t *testing.T) {
	r := newBilled(t, "dir", 1, nil)
	data := bytesOf(1, 1<<20, "random")
	exts := shuffled(r.store(t, class(1, "none", policy.Chunking{Fixed: 4096}), blob.Segment, data))
	for i := range exts {
		exts[i].Loc.Segment[3] ^= 0xff
	}
	if n, _ := r.cost(func() { r.Prefetch(vol, exts); r.stream(t, exts, data, 1<<20) }); n != 1 {
		t.Errorf("%d chunks of one segment took %d reads", len(exts), n)
	}
}

// Readers who do not go on make a bucket send no more than a bounded amount in vain.
func TestScatteredReadsFetchLittleInVain(t *testing.T) {
	const allowed = 6 << 20
	r := newBilled(t, "bucket", 1, func(o *blob.Options) { o.PrefetchBytes = allowed })
	exts := shuffled(r.store(t, class(1, "none", policy.Chunking{Fixed: 8 << 10}), blob.Segment, bytesOf(1, 16<<20, "random")))
	if _, n := r.cost(func() { r.Prefetch(vol, exts[:4]) }); n > 2*4*9<<10+256<<10 {
		t.Errorf("four pages cost %d bytes", n)
	}
	const reads, pages = 8, 32
	var fetched int64
	for i := range reads {
		_, n := r.cost(func() { r.Prefetch(vol, exts[i*pages:][:pages]) })
		fetched += n
	}
	if most := int64(allowed + reads*(3*pages*9<<10+256<<10)); fetched > most {
		t.Errorf("%d bytes were fetched, want at most %d", fetched, most)
	}
}

// D8 holds for a frame in a kept block.
func TestBadFrameInKeptBlockIsRepaired(t *testing.T) {
	r := newBilled(t, "bucket", 2, nil)
	data := bytesOf(1, 6<<20, "random")
	st := r.store(t, class(2, "none", policy.Chunking{Fixed: 8 << 10}), blob.Segment, data)
	name, found := blob.SegmentName(st.Segments[0].ID), 0
	for _, d := range r.drives { // one of them is the nearest
		whole := bytes.Clone(d.Bytes(name))
		d.Damage(name, func(b []byte) []byte { b[1<<20] ^= 1; return b })
		if n, _ := r.cost(func() { r.stream(t, shuffled(st), data, 4<<20) }); n > 40 {
			t.Errorf("one bad frame made it %d requests", n)
		}
		if len(r.bad) == 0 {
			d.Put(name, whole)
			continue
		}
		found++
		if b := <-r.bad; b.Drive != d.Info().ID || !b.Repaired || !bytes.Equal(d.Bytes(name), whole) {
			t.Errorf("told %+v, and the replica was not repaired", b)
		}
	}
	if found != 1 {
		t.Errorf("a bad replica on each of two drives was found %d times", found)
	}
}

// A frame that is lost takes none of its neighbours with it.
func TestOneBadFrameAmongMany(t *testing.T) {
	for _, kind := range []string{"dir", "bucket"} {
		t.Run(kind, func(t *testing.T) {
			r := newBilled(t, kind, 1, nil)
			data := bytesOf(1, 1<<20, "random")
			st := r.store(t, class(1, "none", policy.Chunking{Fixed: 4096}), blob.Segment, data)
			exts, seg := shuffled(st), &st.Segments[0]
			lost := exts[100]
			r.drives[0].Damage(blob.SegmentName(seg.ID), func(b []byte) []byte { b[lost.Loc.Offset+1000] ^= 1; return b })
			next := 0
			err := r.ReadChunks(t.Context(), vol, chunksOf(exts), func(i int, got []byte, err error) error {
				if i != next || (i == 100) != errors.Is(err, fsapi.Corrupt) || err == nil && !bytes.Equal(got, data[exts[i].Off-1000:][:4096]) {
					return fmt.Errorf("chunk %d in the place of %d: %w", i, next, err)
				}
				next++
				return nil
			})
			if err != nil || next != len(exts) {
				t.Errorf("%d of %d chunks: %v", next, len(exts), err)
			}
			if err := r.VerifyPart(t.Context(), seg, &seg.Copies[0], 0); !errors.Is(err, fsapi.Corrupt) {
				t.Errorf("verify: %v", err)
			}
			sr, err := r.Open(drive.Uncached(t.Context()), seg)
			if err != nil {
				t.Fatal(err)
			}
			if err := sr.Verify(t.Context()); err == nil || !strings.Contains(err.Error(), lost.Chunk.String()) {
				t.Errorf("the error does not name chunk %v: %v", lost.Chunk, err)
			}
		})
	}
}
