package blob

import (
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/retrybudget"
)

// Pending copies, repairs, promotions and evictions are all retried without end. This file limits what they download from
// buckets in vain (D26).

// SegmentRetryDivisor gives the part of Options.RetryBytes that one damaged segment may cause.
const SegmentRetryDivisor = 16

// wastedDownloads holds the charges by their cause.
type wastedDownloads struct {
	byTarget  retrybudget.Budget[fsapi.DriveID]
	bySegment retrybudget.Budget[fsapi.SegmentID]
}

// copyAttempt accounts for one attempt to write parts of a segment. A nil copyAttempt admits every source.
type copyAttempt struct {
	pi      *partIO
	seg     *fsapi.Segment
	targets []drive.Drive
	charged bool // the targets are; in advance, so that concurrent attempts do not overdraw
}

// admit returns fsapi.Busy if src is in a bucket, and the segment or all targets have used up their budget.
func (a *copyAttempt) admit(src segmentSource) error {
	if a == nil || !src.cost().bucket {
		return nil
	}
	wasted, now := a.pi.wasted, a.pi.o.Clock.Now()
	err := wasted.bySegment.Check(a.seg.ID, now)
	if err != nil || a.charged {
		return err
	}
	for _, d := range a.targets {
		if err = wasted.byTarget.Check(d.Info().ID, now); err == nil {
			break
		}
		err = fsapi.Wrap(fsapi.Busy, err, "copy to drive "+d.Info().Name)
	}
	if err != nil {
		return err
	}
	for _, d := range a.targets {
		wasted.byTarget.Charge(d.Info().ID, a.seg.Size, a.pi.o.RetryBytes, now)
	}
	a.charged = true
	return nil
}

// noteRead takes the result of reading an admitted source.
func (a *copyAttempt) noteRead(src segmentSource, err error) {
	if a != nil && src.cost().bucket {
		chargeDamage(a.pi, a.seg, err)
	}
}

// end leaves the charge with the targets whose writers have failed. err is that of the sources.
func (a *copyAttempt) end(writers []*partWriter, err error) {
	for _, d := range a.targets {
		var refund int64
		i := slices.IndexFunc(writers, func(w *partWriter) bool { return w != nil && w.d.Info().ID == d.Info().ID })
		stored := err == nil && i >= 0 && writers[i].err == nil
		if stored {
			refund += a.seg.Size
		}
		if a.charged && (stored || err != nil) {
			refund += a.seg.Size
		}
		a.pi.wasted.byTarget.Charge(d.Info().ID, -refund, a.pi.o.RetryBytes, a.pi.o.Clock.Now())
	}
}

// chargeDamage charges a segment for a download that ended with err, if that shows it to be unusable.
func chargeDamage(pi *partIO, seg *fsapi.Segment, err error) {
	if errors.Is(err, fsapi.Corrupt) || errors.Is(err, ErrNoKey) {
		pi.wasted.bySegment.Charge(seg.ID, seg.Size, pi.o.RetryBytes/SegmentRetryDivisor, pi.o.Clock.Now())
	}
}
