package chaos

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
)

// These steps are no mistakes. But between a restore and its undo, they could destroy what only the abandoned history needs.

// swapDrive moves everything off a healthy drive, by kind=replace or else by an evacuation. As soon as the store lets the
// drive go, the operator throws it away.
func (s *sim) swapDrive() error {
	if err := s.beginRewind(); err != nil || s.lacksDrive() {
		return err
	}
	old, err := s.namedDrive()
	if err != nil {
		return err
	}
	if lacks, err := s.lacksParts(); lacks || err != nil {
		return err
	}
	d := s.newDrive(old.slot)
	s.logf("drive %s takes the place of %s", d.name, old.name)
	if s.args["kind"] == "replace" {
		err = s.replaceDrive(old, d)
	} else {
		err = s.evacuateDrive(old, d)
	}
	if err != nil {
		return err
	}
	old.wiped = true
	old.setFault(offline, nil)
	return s.checkFiles()
}

// lacksParts reports whether older metadata has brought back deleted files whose content is gone. No job can move those.
func (s *sim) lacksParts() (bool, error) {
	list, err := s.liveSegments()
	for i := range list {
		if slices.ContainsFunc(s.partsOf(&list[i].Segment), func(p recordedPart) bool { return p.drive.wiped || !s.partExists(p.part) }) {
			return true, err
		}
	}
	return false, err
}

// replaceDrive runs 'strake drive replace', and waits until the store has forgotten the old drive.
func (s *sim) replaceDrive(old, by *simDrive) (err error) {
	if by.id, err = s.store.DriveManager.Replace(s.ctx, old.id, api.DriveReplace{Path: by.where, SameDisk: true}, 0); err != nil {
		return err
	}
	return s.upkeepUntil(func() error {
		if s.store.Drives.Recorded(old.id) {
			return fmt.Errorf("drive %s is not replaced yet", old.name)
		}
		return nil
	})
}

// evacuateDrive runs 'strake drive add' and 'strake drive evacuate', and 'strake drive remove' when the job is done.
func (s *sim) evacuateDrive(old, spare *simDrive) error {
	if err := s.addDrive(spare); err != nil {
		return err
	}
	if err := s.store.DriveManager.SetState(s.ctx, old.id, drive.Draining); err != nil {
		return err
	}
	started, err := s.store.Upkeep.Runner.Start(s.ctx, upkeep.JobEvacuate, []string{old.id.String()}, false)
	if err != nil {
		return err
	}
	err = s.upkeepUntil(func() error {
		j, err := s.store.Upkeep.Runner.Job(s.ctx, started.ID)
		if err == nil && j.State != job.Done {
			return fmt.Errorf("the evacuation of drive %s is %v: %s", old.name, j.State, j.Err)
		}
		return err
	})
	if err != nil {
		return err
	}
	err = s.upkeepUntil(func() error { // the job leaves condemned segments to GC
		held, _, err := s.store.Upkeep.CountSegmentsOn(s.ctx, old.id)
		if err == nil && held > 0 {
			return fmt.Errorf("drive %s still has %d segments", old.name, held)
		}
		return cmp.Or(err, s.store.Upkeep.CheckHandover(s.ctx, old.id))
	})
	if err != nil {
		return err
	}
	if _, err := s.store.Upkeep.EvacuateQuarantine(s.ctx, old.id); err != nil { // as 'drive remove' does
		return err
	}
	_, err = s.store.DriveManager.Forget(s.ctx, old.id)
	return err
}

// pruneKeys runs 'strake key rotate --prune --now'. The store decides which keys it must keep.
func (s *sim) pruneKeys() error {
	reencrypt := func() error { return s.store.Upkeep.Reencrypt(s.ctx, true) }
	gc := func() error {
		_, err := s.store.Upkeep.GC(s.ctx, upkeep.GCOptions{SkipDelay: true})
		return err
	}
	err := inOrder(s.rotateKey, s.syncfs, reencrypt, gc, reencrypt, gc, reencrypt)
	s.logf("the volume has %d keys", len(s.store.Keys.Versions(s.store.Volume)))
	return s.unexcused(err)
}
