package blob_test

import (
	"bytes"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Both caches report room, but fill up while the segment is written.
func TestSegmentOverflowsTwoCaches(t *testing.T) {
	r, c := newRig(t, fsapi.CipherAES256GCM, 3, nil), class(1, "auto", policy.Chunking{Fixed: 500})
	c.Copies = nil
	for i, tier := range fsapi.Tiers() {
		c.Copies = append(c.Copies, policy.Copy{Tier: tier, Replicas: 1, Evictable: tier != "cold"})
		r.drives[i].With(tier, tier).Fail = func(op, _ string) error {
			if op == "Write" && tier != "cold" {
				return fsapi.NoSpace
			}
			return nil
		}
	}
	data := bytesOf(1, 5000, "random")
	st := r.store(t, c, blob.Segment, data)
	r.DropCaches()
	if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read from %+v: %v", st.Segments, err)
	}
}
