package upkeep

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func checkReplaceArgs(args []string) ([]string, error) {
	if len(args) != 2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give the old drive and its replacement")
	}
	from, err := fsapi.ParseDriveID(args[0])
	if err != nil {
		return nil, err
	}
	to, err := fsapi.ParseDriveID(args[1])
	if err == nil && from == to {
		err = fsapi.Errorf(fsapi.Invalid, "a drive cannot replace itself")
	}
	return []string{from.String(), to.String()}, err
}

// runReplace moves the data of a drive to its replacement, least redundant segments first. Each part is read from the
// best source: the old drive, another replica, or shards. The old drive is removed only after a full pass finds no
// record that lists it.
func (mg *migrator) runReplace(ctx context.Context, t *job.Task) error {
	args, err := checkReplaceArgs(t.Args())
	if err != nil {
		return err
	}
	from, _ := fsapi.ParseDriveID(args[0])
	to, _ := fsapi.ParseDriveID(args[1])
	if len(t.Cursor()) == 0 {
		if err := mg.reportDriveTotal(ctx, t, from); err != nil {
			return err
		}
	}
	prefix, after := parseSegmentCursor(t.Cursor(), 1)
	for pass := min(int(prefix[0]), passRest); ; pass = min(pass+1, passRest) {
		r := replacePass{migrator: mg, from: from, to: to, pass: pass}
		m := pageMover{migrator: mg, task: t}
		err := mg.walkSegments(ctx, t, []byte{byte(pass)}, after, func(s *meta.SegmentUse) bool { return hasPartOn(&s.Segment, from) }, func(page []meta.SegmentUse) (int64, int64, error) {
			return m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) { return r.moveSegment(ctx, s) })
		})
		fullPass := after.IsZero()
		after = fsapi.SegmentID{}
		if err == nil && pass < passRest {
			err = beginPass(ctx, t, pass+1)
		}
		if err != nil {
			return err
		}
		if pass < passRest {
			continue // the next pass retries failures
		}
		forPoint, err := mg.collector.deleteUnmovable(ctx, from, r.dead)
		t.SetNote("") // of the last wait
		if err != nil {
			return err
		}
		if n := r.lost.Load(); n > 0 {
			return errors.Join(m.jobError(nil, "segments could not be copied"), fsapi.Errorf(fsapi.Corrupt,
				"%d segments cannot be read without the old drive: bring it back, or read its note in 'strake drive list' before you accept their loss with 'strake drive remove --lose'", n))
		}
		if err := m.jobError(nil, "segments could not be copied"); err != nil {
			return err
		}
		if fullPass && r.found.Load() == 0 {
			return mg.finishReplace(ctx, t, from, to)
		}
		if forPoint > 0 {
			why := fsapi.Errorf(fsapi.Busy, "%d segments of the last complete state cannot be read now: see 'strake drive list'", forPoint)
			if err := mg.postponeJob(ctx, t, why); err != nil {
				return err
			}
		}
	}
}

// finishReplace forgets a drive that no record lists any more.
func (mg *migrator) finishReplace(ctx context.Context, t *job.Task, from, to fsapi.DriveID) error {
	if err := mg.awaitMetadataOn(ctx, t, to); err != nil {
		return err
	}
	if err := mg.awaitHandover(ctx, t, from); err != nil {
		return err
	}
	left, err := mg.collector.EvacuateQuarantine(ctx, from)
	if err != nil {
		return err
	}
	readable := mg.o.Drives.State(from).Readable()
	if left.Stuck > 0 && readable {
		return fsapi.Errorf(fsapi.Precondition, "all data in use is copied, but some quarantined data cannot be read or finds no space: "+
			"add space, run 'strake quarantine release', or keep the old disk and forget it with 'strake drive remove'")
	}
	timeline, err := mg.o.Meta.Timeline(ctx)
	switch {
	case err != nil:
		return err
	case timeline.Awaits(from):
		t.SetNote("everything is copied, but keep the old disk if it may still work: the last recovery could not read it, and it may have newer files")
	case left.Total() > 0:
		t.SetNote("everything is copied, except for quarantined data: keep the old disk if you may want that back")
	default:
		t.SetNote("everything is copied: the old disk can be removed")
	}
	return mg.o.OnReplaced(ctx, from)
}

// replacePass is one pass over all segments.
type replacePass struct {
	migrator *migrator
	from, to fsapi.DriveID
	pass     int
	found    atomic.Int64 // segments with a part on the old drive
	lost     atomic.Int64 // of these, the ones that cannot be read

	mu   sync.Mutex
	dead []fsapi.SegmentID // unreadable segments without live data; guarded by mu
}

// moveSegment moves a segment's parts off the old drive. It also moves condemned segments, whose records would
// otherwise list the drive until they are deleted.
func (r *replacePass) moveSegment(ctx context.Context, s *meta.SegmentUse) (bool, error) {
	u := r.migrator
	if !hasPartOn(&s.Segment, r.from) {
		return false, nil
	}
	tolerance := u.copies.diskTolerance(&s.Segment)
	if r.pass != passRest && tolerance > r.pass {
		return false, nil
	}
	r.found.Add(1)
	if tolerance < 0 {
		return r.noteUnreadable(ctx, s)
	}
	if !s.Condemned.IsZero() {
		if err := u.o.Meta.Uncondemn(ctx, s.ID); err != nil {
			return true, err
		}
	}
	err := u.copies.MoveOff(ctx, s.ID, r.from, r.to)
	if errors.Is(err, fsapi.Exist) || errors.Is(err, fsapi.NoSpace) || errors.Is(err, meta.ErrDriveLeft) {
		err = u.copies.MoveOff(ctx, s.ID, r.from, 0) // the new drive has a part already, is full, or is leaving too
	}
	if errors.Is(err, blob.ErrNoIntactCopy) {
		if err := u.collector.compactor.vacateIfDamaged(ctx, s.ID, err); err != nil {
			return true, err
		}
		// The emptied segment cannot be moved, so it is deleted, unless another drive may return with an intact copy.
		if !slices.ContainsFunc(u.copies.unreadableDrives(&s.Segment), func(d fsapi.DriveID) bool { return d != r.from }) {
			return r.noteUnreadable(ctx, &meta.SegmentUse{Segment: s.Segment})
		}
	}
	if isMoved(err) { // for example by a repair; the next pass checks again
		return false, nil
	}
	return true, err
}

// noteUnreadable counts an unreadable segment as lost. If it has no live data, it is condemned instead, to be deleted
// once a full metadata scan finds no reference to it.
func (r *replacePass) noteUnreadable(ctx context.Context, s *meta.SegmentUse) (bool, error) {
	if r.pass != passRest {
		return false, nil
	}
	if s.LiveBytes != 0 {
		r.lost.Add(1)
		return false, nil
	}
	if err := r.migrator.o.Meta.Condemn(ctx, s.ID); err != nil {
		return true, ignoreNotExist(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dead = append(r.dead, s.ID)
	return false, nil // it is no progress: it may stay for many passes
}
