package blob_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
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
			if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) || !r.ReadsLocally(t.Context(), &st.Extents[0].Extent) {
				t.Fatalf("before the damage: %v, or other bytes, or the chunk is not near", err)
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
