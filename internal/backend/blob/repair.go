package blob

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxRepairs bounds concurrent read repairs. Scrub repairs the rest.
const maxRepairs = 2

// PartRef identifies the replica or shards of a segment on one drive.
type PartRef struct {
	Segment fsapi.SegmentID
	Drive   fsapi.DriveID
}

// activeParts is the set of parts that are being repaired or verified in the background.
type activeParts struct {
	mu   sync.Mutex
	busy map[PartRef]bool // guarded by mu
}

func (p *activeParts) begin(n PartRef, limit int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy[n] || len(p.busy) >= limit {
		return false
	}
	p.busy[n] = true
	return true
}

func (p *activeParts) end(n PartRef) {
	p.mu.Lock()
	delete(p.busy, n)
	p.mu.Unlock()
}

// reportBadParts handles the parts that a read found bad. It ignores unreachable drives, whose parts may be intact. If
// another copy served the read (repairable), it first repairs the part in the background.
func (s *Store) reportBadParts(bad []BadPart, repairable bool) {
	for _, b := range bad {
		if st := s.o.Drives.State(b.Drive); !st.Readable() || st == drive.Suspect || !fsapi.IsDamage(b.Err) {
			continue
		}
		n := PartRef{b.Segment, b.Drive}
		if s.o.ReportToLeader != nil {
			s.o.ReportToLeader(n)
			if s.o.OnBadPart != nil {
				s.o.OnBadPart(b)
			}
			continue
		}
		s.stats.badReplicas.Add(1)
		s.dropDriveCache(b)
		if repairable && fsapi.IsMediaError(b.Err) { // so that it is healed later if it cannot be now
			b.Err = fsapi.Errorf(fsapi.Corrupt, "%w", b.Err)
		}
		if !repairable || !s.repairs.begin(n, maxRepairs) {
			s.notifyBadPart(b)
			continue
		}
		started := s.goBackground(func() {
			defer s.repairs.end(n)
			if err := s.Repair(s.ctx, b.Segment, b.Drive); err != nil {
				s.o.Log.Error("a bad replica could not be repaired", "segment", b.Segment, "drive", b.Drive, "found", b.Err, "err", err)
			} else {
				b.Repaired = true
			}
			s.notifyBadPart(b)
		})
		if !started {
			s.repairs.end(n)
			s.notifyBadPart(b)
		}
	}
}

// dropDriveCache evicts a bad part from the drive's cache, so that the next read reaches the drive.
func (s *Store) dropDriveCache(b BadPart) {
	d, err := s.o.Drives.Drive(b.Drive)
	if err != nil {
		return
	}
	if f, ok := d.(drive.CacheEvicter); ok {
		f.Forget(SegmentName(b.Segment))
		f.Forget(ShardName(b.Segment, b.Shard))
	}
}

func (s *Store) notifyBadPart(b BadPart) {
	s.o.Log.Warn("bad replica", "segment", b.Segment, "drive", b.Drive, "repaired", b.Repaired, "err", b.Err)
	if s.o.OnBadPart != nil {
		s.o.OnBadPart(b)
	}
}

// SegmentLock keeps the parts of a segment from being deleted until unlock is called. Several callers may hold it.
type SegmentLock func(ctx context.Context, id fsapi.SegmentID) (unlock func(), err error)

// SetRepairLock makes Repair hold a lock. Upkeep, which moves and deletes parts, calls it before it does either.
func (s *Store) SetRepairLock(lock SegmentLock) { s.repairLock.Store(&lock) }

// Repair rewrites the damaged or missing parts of a segment on one drive from verified sources, and leaves intact parts
// alone. If the other parts are damaged too, it changes nothing and returns ErrNoIntactCopy. If the drive does not respond,
// it returns that error: an unreachable part is not assumed to be bad.
func (s *Store) Repair(ctx context.Context, id fsapi.SegmentID, on fsapi.DriveID) error {
	// Lock before reading the record. Otherwise the part could be deleted, and its name be given to a shard of another
	// layout, which this repair would then overwrite.
	if lock := s.repairLock.Load(); lock != nil {
		unlock, err := (*lock)(ctx, id)
		if err != nil {
			return err
		}
		defer unlock()
	}
	seg, err := s.o.Index.Segment(ctx, id)
	if err != nil {
		return err
	}
	d, err := s.o.Drives.Drive(on)
	if err != nil {
		return err
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, at := range c.Drives {
			if at != on {
				continue
			}
			err := s.VerifyPart(ctx, &seg, c, n)
			switch {
			case err == nil:
				continue
			case !fsapi.IsDamage(err):
				return err
			}
			if err := s.replacePart(ctx, seg, i, n, d); err != nil {
				return err
			}
			s.wasted.bySource.Forgive(damagedSource{id, c.Tier})
			s.stats.repaired.Add(1)
		}
	}
	return nil
}
