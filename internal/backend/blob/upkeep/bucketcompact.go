package upkeep

import (
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/price"
)

// Compacting a segment in a bucket costs an upload, perhaps a download, and with some providers the rest of a minimum
// storage period. It is done only where the space that it frees pays for that (D26).

const (
	// A bucket's segment is merged for being small only below 1/bucketMergeFactor of a full one, where its requests cost more
	// than its bytes. Larger ones were merged before their upload as far as time allowed: see gather.go.
	bucketMergeFactor = 256
	// downloadRatioDivisor lowers Options.LiveRatio for a segment that must be downloaded. At Amazon's prices, a download of
	// a quarter of a segment costs as much as storing the rest for 40 days; of a half, for four months.
	downloadRatioDivisor = 2
)

// bucketTerms is what the buckets of a segment charge for its compaction.
type bucketTerms struct {
	inBucket  bool // it has a part in a bucket
	download  bool // and no readable copy elsewhere
	paidAhead bool // a provider bills its storage whether or not it is deleted now
}

func (m *copyManager) bucketTermsOf(s *fsapi.Segment) (t bucketTerms) {
	local := false
	for i := range s.Copies {
		c, billed := &s.Copies[i], false
		for _, id := range c.Drives {
			d, err := m.o.Drives.Drive(id)
			if err != nil || d.Info().Kind != bucketKind {
				continue
			}
			billed = true
			minAge := time.Duration(price.MinDays(d.Info().Where)) * 24 * time.Hour
			t.paidAhead = t.paidAhead || isRecent(m.o.Clock.Now(), s.Created, minAge)
		}
		t.inBucket = t.inBucket || billed
		local = local || !billed && m.isAvailable(c)
	}
	t.download = t.inBucket && !local
	return t
}

// isSparse reports whether a segment has little enough live data to be compacted. With requested, a user wants the space
// now, whatever it costs.
func (cp *compactor) isSparse(s meta.SegmentUse, requested bool) bool {
	if sparse := liveBelow(s, cp.o.LiveRatio); !sparse || requested {
		return sparse
	}
	t := cp.copies.bucketTermsOf(&s.Segment)
	return !t.paidAhead && (!t.download || liveBelow(s, cp.o.LiveRatio/downloadRatioDivisor))
}

// isTiny reports whether a segment is small enough to be merged with others.
func (cp *compactor) isTiny(s meta.SegmentUse) bool {
	full := cp.o.Store.Options().SegmentBytes
	if s.LiveBytes <= 0 || s.Payload >= full/mergeFactor {
		return false
	}
	if _, held := cp.copies.gathering.deadline(s.ID); held {
		return false
	}
	t := cp.copies.bucketTermsOf(&s.Segment)
	return !t.inBucket || !t.paidAhead && s.Payload < full/bucketMergeFactor
}
