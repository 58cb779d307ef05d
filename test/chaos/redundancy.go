package chaos

import (
	"bytes"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file decides which faults the storage policies must survive. Steps inject no others, so every acknowledged byte
// must be readable at all times.

func noPart(part) bool { return false }

func (s *sim) segments() (list []meta.SegmentUse, err error) {
	err = s.store.Meta.Segments(s.ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool {
		list = append(list, u)
		return true
	})
	return list, err
}

func (s *sim) syncMeta() error { return s.store.Meta.Sync(s.ctx) }

func (s *sim) isDamaged(p part) bool {
	_, damaged := s.damaged[p]
	return damaged
}

// isReadable reports whether a recorded part is certain to read correctly.
func (s *sim) isReadable(p part) bool {
	state := s.stateOf(p.drive)
	inUse := state != drive.Retired && state != drive.Offline && state != drive.Suspect
	return inUse && p.drive.responds() && !s.isDamaged(p) && !p.drive.isUnreliable(p.name)
}

func (s *sim) canLoseDrive(d *simDrive) (bool, error) {
	return s.canLose(func(p part) bool { return p.drive == d })
}

// canLose reports whether every segment stays readable without the lost parts, whatever upkeep does next. It is
// false after an error.
func (s *sim) canLose(lost func(part) bool) (bool, error) {
	if err := inOrder(s.syncMeta, s.noteRepairs); err != nil { // a kill must not take back the records that count here
		return false, err
	}
	list, err := s.segments()
	if err != nil {
		return false, err
	}
	relayout, err := s.relayoutPending()
	if err != nil {
		return false, err
	}
	for i := range list {
		if survives, misleading := s.assess(&list[i].Segment, lost); !survives || relayout && misleading {
			s.logf("skipped: segment %v need not survive it", list[i].ID)
			return false, nil
		}
	}
	return true, nil
}

// relayoutPending reports whether upkeep may yet change which copies segments should have.
func (s *sim) relayoutPending() (bool, error) {
	if b, err := s.store.Upkeep.BacklogNow(s.ctx); err != nil || b.PendingPaths > 0 {
		return true, err
	}
	jobs, err := s.store.Upkeep.Runner.Jobs(s.ctx)
	return slices.ContainsFunc(jobs, func(j job.Job) bool { return j.Kind == upkeep.JobRelayout && !j.State.Ended() }), err
}

// assess is canLose for one segment. A copy is misleading if the store has verified it, and it has become unreadable
// since. If such a copy is pinned, now or by a later policy, the store may rightly drop the others.
func (s *sim) assess(seg *fsapi.Segment, lost func(part) bool) (survives, misleading bool) {
	var pinnedReadable, spareReadable, pinnedMisleading bool
	parts := s.partsOf(seg)
	for i := range seg.Copies {
		c := &seg.Copies[i]
		at := slices.IndexFunc(seg.Want, c.MatchesLayout)
		pinned := at >= 0 && !seg.Want[at].Evictable
		good := 0
		for _, p := range parts {
			surplus := pinned && !c.Sharded() && p.index >= seg.Want[at].Replicas
			if p.placement == c && !surplus && s.isReadable(p.part) && !lost(p.part) {
				good++
			}
		}
		switch readable := good >= max(1, c.K); {
		case readable && pinned:
			pinnedReadable = true
		case readable:
			spareReadable = true
		case !c.Verified.IsZero():
			misleading, pinnedMisleading = true, pinnedMisleading || pinned
		}
	}
	return pinnedReadable || spareReadable && !pinnedMisleading, misleading
}

// canChangePolicy reports whether no segment has a misleading copy.
func (s *sim) canChangePolicy() (bool, error) {
	list, err := s.segments()
	for i := range list {
		if _, misleading := s.assess(&list[i].Segment, noPart); misleading {
			return false, err
		}
	}
	return err == nil, err
}

// noteRepairs removes the parts from s.damaged that the store has written again.
func (s *sim) noteRepairs() error {
	for p, bad := range s.damaged {
		now, err := s.readPart(p)
		switch {
		case err != nil:
			return err
		case p.drive.wiped, now != nil && !bytes.Equal(now, bad):
			delete(s.damaged, p)
		case now == nil:
			s.damaged[p] = nil
		}
	}
	return nil
}
