package blob_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// lender is a drive that streams, as a watched directory does.
type lender struct{ *blobtest.Drive }

func (d lender) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	p := make([]byte, n)
	k, err := d.ReadAt(ctx, name, off, p)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return drive.NewBufferStream(p[:k], func() { clear(p) }), nil
}

// A large frame that a directory lends is verified like any other: a bad replica is left for
// the good one and reported, and without that the read fails (D8).
func TestLentFramesAreVerified(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"flipped": func(b []byte) []byte { b[100_000] ^= 1; return b },
		"cut":     func(b []byte) []byte { return b[:100_000] },
	} {
		for replicas := 1; replicas <= 2; replicas++ {
			near, other := blobtest.NewDrive(1).OfKind("dir").OnNode("//here"), blobtest.NewDrive(2).OnNode("//there")
			r := newRig(t, fsapi.CipherAES256GCM, 0, func(o *blob.Options) { o.Node = "//here" })
			r.set.Add(lender{near})
			if replicas == 2 {
				r.set.Add(other)
			}
			data := bytesOf(1, 1<<20, "random")
			st := r.store(t, class(replicas, "auto", cdc), blob.Segment, data)
			if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("before the damage: %v, or other bytes", err)
			}
			near.Damage(blob.SegmentName(st.Segments[0].ID), damage)
			r.DropCaches()
			got, err := r.read(t.Context(), st.Extents, len(data))
			if replicas == 1 && (!errors.Is(err, fsapi.Corrupt) || !strings.Contains(err.Error(), near.Info().ID.String())) ||
				replicas == 2 && (err != nil || !bytes.Equal(got, data)) {
				t.Fatalf("%s, one of %d replicas: %v", name, replicas, err)
			}
			if bad := <-r.bad; bad.Drive != near.Info().ID {
				t.Errorf("%s: reported %+v", name, bad)
			}
		}
	}
}

// advised is a directory that fails reads which drive.WillNeed has not announced to it.
type advised struct {
	*blobtest.Drive
	announced [][2]int64
}

func (d *advised) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if n := drive.NeededBytes(ctx); n > 0 {
		d.announced = append(d.announced, [2]int64{off, off + max(n, int64(len(p)))})
	}
	if !slices.ContainsFunc(d.announced, func(r [2]int64) bool { return r[0] <= off && off+int64(len(p)) <= r[1] }) {
		return 0, fsapi.IO
	}
	return d.Drive.ReadAt(ctx, name, off, p)
}

// Both disks of a mirror read ahead in long ranges, and the reads go to the disk that has.
func TestKernelReadsAhead(t *testing.T) {
	r := newRig(t, fsapi.CipherAES256GCM, 0, nil)
	a, b := &advised{Drive: blobtest.NewDrive(1).OfKind("dir")}, &advised{Drive: blobtest.NewDrive(2).OfKind("dir")}
	r.set.Add(a)
	r.set.Add(b)
	data := bytesOf(1, 7<<20, "random")
	st := r.store(t, class(2, "auto", policy.Chunking{Fixed: 256 << 10}), blob.Segment, data)
	var exts []fsapi.Extent
	for _, e := range st.Extents {
		if e.Len == 256<<10 {
			exts = append(exts, e.Extent)
		}
	}
	r.Prefetch(vol, exts)
	r.Settle()
	for _, e := range exts {
		p := make([]byte, e.Len)
		if err := r.ReadExtent(blob.ForReadOf(t.Context(), len(p)), vol, &e, 0, p); err != nil || !bytes.Equal(p, data[e.Off-1000:][:e.Len]) {
			t.Fatalf("other bytes at %d: %v", e.Off, err)
		}
	}
	if s := r.Stats(); len(a.announced) != 1 || len(b.announced) != 1 || s.BadReplicas > 0 || s.CacheBytes > 0 {
		t.Errorf("announced %v and %v; %+v", a.announced, b.announced, s)
	}
	for _, e := range exts {
		for off := int64(0); off < e.Len; off += 32 << 10 {
			if err := r.ReadExtent(t.Context(), vol, &e, off, make([]byte, 32<<10)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if n := r.Stats().BadReplicas; n > 0 {
		t.Errorf("%d small reads went to the disk that had not read ahead", n)
	}
}

// The kernel would take the reads of a frame's head and of a block for the start of a stream, and read far beyond them.
func TestSmallReadsAnnounceTheirRange(t *testing.T) {
	r := newRig(t, fsapi.CipherAES256GCM, 0, nil)
	r.set.Add(&advised{Drive: blobtest.NewDrive(1).OfKind("dir")})
	st := r.store(t, class(1, "auto", cdc), blob.Segment, bytesOf(1, 1<<20, "text"))
	if err := r.ReadExtent(t.Context(), vol, &st.Extents[0].Extent, 10_000, make([]byte, 4096)); err != nil {
		t.Errorf("a range was not announced: %v", err)
	}
}
