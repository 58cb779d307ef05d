package blob

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/retrybudget"
)

// Pending copies, repairs, promotions and evictions are all retried without end. This file limits what they download from
// buckets in vain (D26).

// SegmentRetryDivisor gives the part of Options.RetryBytes that one damaged segment may cause.
const SegmentRetryDivisor = 16

// MaxRetryWait is how long failed writes can delay the next attempt, and so a repair after the end of their fault.
const MaxRetryWait = 15 * time.Minute

// wastedDownloads holds the charges by their cause.
type wastedDownloads struct {
	byTarget retrybudget.Budget[fsapi.DriveID]
	bySource retrybudget.Budget[damagedSource]
}

// damagedSource is one copy of a segment, so that its damage does not keep the other copies from being read.
type damagedSource struct {
	segment fsapi.SegmentID
	name    string // segmentSource.String, or the tier for VerifyCopy
}

// copyAttempt accounts for one attempt to write parts of a segment. A nil copyAttempt admits every source.
type copyAttempt struct {
	pi        *partIO
	seg       *fsapi.Segment
	targets   []drive.Drive
	downloads bool // a source in a bucket was admitted
}

// admit returns fsapi.Busy if src is in a bucket, and it or all targets have used up their budget.
func (a *copyAttempt) admit(src segmentSource) error {
	if a == nil || !src.cost().bucket {
		return nil
	}
	wasted, now := a.pi.wasted, a.pi.o.Clock.Now()
	err := wasted.bySource.Check(damagedSource{a.seg.ID, src.String()}, now)
	if err != nil || a.downloads {
		return err
	}
	for _, d := range a.targets {
		if err = wasted.byTarget.Begin(d.Info().ID, now); err == nil {
			break
		}
		err = fsapi.Wrap(fsapi.Busy, err, "copy to drive "+d.Info().Name)
	}
	a.downloads = err == nil
	return err
}

// noteRead takes the result of reading an admitted source.
func (a *copyAttempt) noteRead(src segmentSource, err error) {
	if a != nil && src.cost().bucket {
		chargeDamage(a.pi, a.seg, src.String(), err)
	}
}

// end charges the targets that have failed to store a download, and renews the budget of the others. err is that of the
// sources.
func (a *copyAttempt) end(ctx context.Context, writers []*partWriter, err error) {
	if !a.downloads || err != nil {
		return
	}
	for _, w := range writers {
		switch {
		case w == nil:
		case w.err == nil:
			a.pi.wasted.byTarget.Forgive(w.d.Info().ID)
		case ctx.Err() == nil:
			a.pi.wasted.byTarget.Charge(w.d.Info().ID, a.seg.Size, a.pi.o.RetryBytes, a.pi.o.Clock.Now())
		}
	}
}

// chargeDamage charges a source for a download that ended with err, if that shows it to be unusable.
func chargeDamage(pi *partIO, seg *fsapi.Segment, source string, err error) {
	if errors.Is(err, fsapi.Corrupt) || errors.Is(err, ErrNoKey) {
		pi.wasted.bySource.Charge(damagedSource{seg.ID, source}, seg.Size, pi.o.RetryBytes/SegmentRetryDivisor, pi.o.Clock.Now())
	}
}
