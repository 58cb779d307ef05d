package chaos

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/stack"
	"github.com/strakefs/strake/test/workload"
)

// finish ends all faults. The store must then repair itself completely, and free every byte once all files are deleted.
// After an operator's mistakes, it must instead give back all content.
func (s *sim) finish() error {
	if s.operator.rewound {
		return s.checkRecoverable()
	}
	if err := s.clearAllFaults(); err != nil {
		return err
	}
	uploads := s.openUploads() // those that a kill has interrupted are left to the bucket's lifecycle rules
	err := inOrder(
		s.syncfs, s.repairEverything, s.removeRottenOrphans, s.forgetWipedDrives, s.retireOldKeys, s.verify, s.checkOnNewMachine,
		s.deleteEverything, s.checkNothingLeft, s.checkBucketGarbage,
	)
	if n := s.openUploads() - uploads; err == nil && n > 0 {
		return fmt.Errorf("a healthy store has left %d multipart uploads open", n)
	}
	return err
}

func (s *sim) openUploads() (n int) {
	for _, d := range s.drives {
		if d.bucket != nil {
			n += d.bucket.Uploads()
		}
	}
	return n
}

// upkeepUntil runs upkeep until check passes, for at most six hours.
func (s *sim) upkeepUntil(check func() error) (err error) {
	for range 36 {
		if err = check(); err == nil {
			return nil
		}
		s.upkeepFor(10 * time.Minute)
	}
	return fmt.Errorf("after six hours without faults: %w", err)
}

// repairEverything lets upkeep finish its work, and then verifies every part.
func (s *sim) repairEverything() error {
	if err := s.findRot(); err != nil { // first, since nothing can be copied from it
		return fmt.Errorf("first scrub: %w", err)
	}
	if err := s.upkeepUntil(s.checkUpkeepDone); err != nil {
		return err
	}
	if _, err := s.store.Upkeep.Scrub(s.ctx, true); err != nil {
		return fmt.Errorf("second scrub: %w", err)
	}
	if err := s.store.Layers().Check(s.ctx); err != nil {
		return fmt.Errorf("after a scrub that repairs: %w", err)
	}
	return inOrder(s.noteRepairs, s.checkPartsIntact)
}

// uncheckedParts matches the error of a scrub that has done all it could, and captures the number of parts that it left.
var uncheckedParts = regexp.MustCompile(`^it left .* in (\d+) replicas or shards unchecked: `)

// findRot runs a deep scrub. A wiped drive that is being replaced, or has not opened since a start, is offline.
// The scrub must say that it could not check the parts there. It may leave nothing else.
func (s *sim) findRot() error {
	list, err := s.liveSegments()
	if err != nil {
		return err
	}
	unreachable := 0
	for i := range list {
		for _, p := range s.partsOf(&list[i].Segment) {
			if p.drive.wiped && s.store.Drives.Set.State(p.drive.id) != drive.Retired {
				unreachable++
			}
		}
	}
	_, err = s.store.Upkeep.Scrub(s.ctx, true)
	if unreachable == 0 {
		return err
	}
	left := uncheckedParts.FindStringSubmatch(fmt.Sprint(err))
	if !errors.Is(err, fsapi.CodeOutage) || left == nil || left[1] != strconv.Itoa(unreachable) {
		return errors.Join(fmt.Errorf("it must leave exactly the %d parts on wiped drives unchecked", unreachable), err)
	}
	return nil
}

func (s *sim) liveSegments() ([]meta.SegmentUse, error) {
	list, err := s.segments()
	return slices.DeleteFunc(list, func(u meta.SegmentUse) bool { return !u.Condemned.IsZero() }), err
}

func (s *sim) checkUpkeepDone() error {
	jobs, err := s.store.Upkeep.Runner.Jobs(s.ctx)
	if err != nil {
		return err
	}
	pending, err := s.pendingCopies()
	if err != nil {
		return err
	}
	if len(pending) > 0 {
		return fmt.Errorf("segment %v is pending after %d attempts: %s", pending[0].Segment, pending[0].Attempts, pending[0].Err)
	}
	for _, j := range jobs {
		if !j.State.Ended() {
			return fmt.Errorf("job %d (%s %v) is %v", j.ID, j.Kind, j.Args, j.State)
		}
	}
	list, err := s.liveSegments()
	for i := range list {
		seg := &list[i].Segment
		if !seg.MatchesPolicy() {
			return fmt.Errorf("segment %v has %+v and wants %+v", seg.ID, seg.Copies, seg.Want)
		}
		for _, p := range s.partsOf(seg) {
			if p.drive.wiped {
				return fmt.Errorf("%v is still recorded, although the drive was wiped", p)
			}
		}
	}
	return err
}

func (s *sim) checkPartsIntact() error {
	list, err := s.liveSegments()
	for i := range list {
		seg := &list[i].Segment
		for _, p := range s.partsOf(seg) {
			if s.isDamaged(p.part) {
				return fmt.Errorf("%v was not repaired", p)
			}
			if err := s.store.Blob.VerifyPart(s.ctx, seg, p.placement, p.index); err != nil {
				return fmt.Errorf("%v: %w", p, err)
			}
		}
	}
	return err
}

// removeRottenOrphans removes the damaged parts that no live segment lists. The store cannot tell what they contain or
// which key they need, and so rightly keeps both (D4).
func (s *sim) removeRottenOrphans() error {
	for p, bad := range s.damaged {
		if bad == nil {
			continue
		}
		if err := s.writePart(p, nil); err != nil {
			return err
		}
	}
	return nil
}

// retireOldKeys rotates the key once more, and waits until the store has dropped all older ones.
func (s *sim) retireOldKeys() error {
	if err := s.rotateKey(); err != nil || !s.encrypted() {
		return err
	}
	return s.upkeepUntil(func() error {
		if err := s.store.Layers().GC(s.ctx); err != nil {
			return err
		}
		if err := s.forgetWipedDrives(); err != nil {
			return err
		}
		if err := s.store.Upkeep.Reencrypt(s.ctx, true); err != nil || len(s.store.Keys.Versions(s.store.Volume)) == 1 {
			return err
		}
		progress, err := s.store.Upkeep.ReencryptProgress(s.ctx, s.store.Volume)
		return errors.Join(fmt.Errorf("old keys are still needed: %+v", progress), err)
	})
}

// checkOnNewMachine checks that a store in a bucket shows the same tree without its data directory.
func (s *sim) checkOnNewMachine() error {
	if err := s.closeFiles(); err != nil || s.metaBucket == nil {
		return err
	}
	before, err := stack.Image(s.ctx, s.store.Local, fsapi.RootIno)
	if err != nil {
		return err
	}
	if err := inOrder(s.stop, s.removeDataDir, s.start); err != nil {
		return err
	}
	after, err := stack.Image(s.ctx, s.store.Local, fsapi.RootIno)
	if err != nil {
		return err
	}
	for name, line := range before {
		if after[name] != line {
			return fmt.Errorf("on a new machine %q is %q, and was %q", name, after[name], line)
		}
	}
	if len(after) != len(before) {
		return fmt.Errorf("a new machine shows %d names instead of %d", len(after), len(before))
	}
	return s.verify()
}

func (s *sim) deleteEverything() error {
	volume := s.store.Local
	snapshots, err := volume.Snapshots(s.ctx)
	if err != nil {
		return err
	}
	for _, snap := range snapshots {
		if snap.Deleting {
			continue
		}
		if err := volume.DeleteSnapshot(s.ctx, fsapi.Root, snap.Name); err != nil {
			return err
		}
	}
	if err := workload.RemoveBelow(s.ctx, volume, fsapi.RootIno); err != nil {
		return err
	}
	if _, err := volume.EmptyTrash(s.ctx, 0, time.Time{}); err != nil {
		return err
	}
	if err := s.stop(); err != nil {
		return err
	}
	if s.metaBucket != nil {
		time.Sleep(25 * time.Hour) // the objects that interrupted starts have left expire
	}
	if err := s.start(); err != nil {
		return err
	}
	return s.upkeepUntil(func() error {
		left, err := s.store.Local.Snapshots(s.ctx)
		if len(left) > 0 {
			return errors.New("deleted snapshots are not released")
		}
		return err
	})
}

// checkNothingLeft collects garbage, after which no segment may be left, recorded or not.
func (s *sim) checkNothingLeft() error {
	gc := func() error { return s.store.Layers().GC(s.ctx) }
	// A lone shard is kept while a wiped drive is recorded, which lasts until the dead segments on it are collected.
	if err := inOrder(gc, s.forgetWipedDrives, gc, s.checkMeta); err != nil {
		return fmt.Errorf("with all files deleted: %w", err)
	}
	list, err := s.segments()
	if err != nil {
		return err
	}
	if len(list) > 0 {
		return fmt.Errorf("all files are deleted, but segment %v is recorded with %d live bytes", list[0].ID, list[0].LiveBytes)
	}
	for _, d := range s.liveDrives() {
		names, err := s.storedParts(d)
		if err != nil {
			return err
		}
		if len(names) > 0 {
			return fmt.Errorf("all files are deleted, but drive %s holds %v", d.name, slices.Sorted(maps.Keys(names)))
		}
	}
	return nil
}
