package chaos

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// verify compares everything in the store with the model, and checks the metadata.
func (s *sim) verify() error {
	return inOrder(s.checkClients, s.checkFiles, s.checkSnapshots, s.checkMeta, s.checkWaitReasons, s.checkRecordedParts)
}

func (s *sim) checkMeta() error { return s.store.Layers().CheckMeta(s.ctx) }

// checkWaitReasons checks that the store can say why each pending copy is pending.
func (s *sim) checkWaitReasons() error {
	list, err := s.pendingCopies()
	for _, p := range list {
		if why := s.store.Upkeep.WaitReason(p); why == "" || p.Attempts > 0 && p.Err == "" {
			return fmt.Errorf("segment %v is pending after %d attempts, with reason %q and error %q", p.Segment, p.Attempts, why, p.Err)
		}
	}
	return err
}

// checkRecordedParts checks that each recorded part is on its drive, unless a fault has removed it.
func (s *sim) checkRecordedParts() error {
	if s.operator.rewound { // older metadata lists segments of files that were deleted since
		return nil
	}
	if err := s.noteRepairs(); err != nil {
		return err
	}
	list, err := s.segments()
	for i := range list {
		listed := map[part]bool{}
		for _, p := range s.partsOf(&list[i].Segment) {
			switch {
			case listed[p.part]:
				return fmt.Errorf("%v is recorded in two copies", p)
			case p.drive.wiped:
			case slices.Contains(p.placement.Drives[:p.index], p.drive.id):
				return fmt.Errorf("%v shares its drive with another part of the same copy", p)
			case !s.isDamaged(p.part) && !s.partExists(p.part):
				return fmt.Errorf("%v is recorded, but missing", p)
			}
			listed[p.part] = true
		}
	}
	return err
}

// checkNewSegments checks that new segments were acknowledged with a write quorum. If upkeep has run, their policy may
// have changed since, so they are only noted.
func (s *sim) checkNewSegments(onlyClientsWrote bool) error {
	list, err := s.segments()
	for i := range list {
		seg := &list[i].Segment
		isNew := !s.checked[seg.ID]
		s.checked[seg.ID] = true
		if !isNew || !onlyClientsWrote || hasWriteQuorum(seg) {
			continue
		}
		// A segment that files with different policies share needs only its writer's quorum at first.
		merged := !slices.ContainsFunc(policiesFor(s.script.store.number("warm")), func(text string) bool {
			p, err := parseCopies(text)
			return err == nil && slices.Equal(p.Copies, seg.Want)
		})
		if !merged || !s.hasUnhealthyDrive() {
			return fmt.Errorf("segment %v was acknowledged with %+v, but its policy is %+v", seg.ID, seg.Copies, seg.Want)
		}
	}
	return err
}

func hasWriteQuorum(seg *fsapi.Segment) bool {
	return slices.ContainsFunc(seg.Want, func(want fsapi.CopySpec) bool {
		c := seg.FindCopy(want)
		if c == nil && want.K > 0 && want.Min == 0 { // two replicas stand in for shards without parity
			c = seg.FindCopy(fsapi.CopySpec{Tier: want.Tier, Replicas: 2})
			return c != nil && c.Count() == 2
		}
		return c != nil && c.Count() >= want.WriteQuorum()
	})
}

// explain logs the state of the drives, and of the segments that an error names.
func (s *sim) explain(err error) {
	list, _ := s.segments() // the run has failed already
	for i := range list {
		seg := &list[i]
		if !strings.Contains(err.Error(), seg.ID.String()) {
			continue
		}
		s.logf("segment %v wants %+v, has %d live bytes, condemned %v", seg.ID, seg.Want, seg.LiveBytes, seg.Condemned)
		for _, p := range s.partsOf(&seg.Segment) {
			s.logf("%v: exists %t, damaged %t, readable %t, verified %v", p, s.partExists(p.part), s.isDamaged(p.part), s.isReadable(p.part), p.placement.Verified)
		}
	}
	for _, d := range s.drives {
		s.logf("drive %s (%v): %v, fault '%s', wiped %t", d.name, d.id, s.stateOf(d), d.fault(), d.wiped)
	}
}
