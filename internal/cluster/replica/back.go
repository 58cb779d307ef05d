package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// numbersApart is how many numbers of inodes a promoted volume leaves out at least: more than the
// source can have given out since the last moment.
const numbersApart = 1 << 30

// numbersMoved is the same for a volume that moves: as many as a restart leaves out.
const numbersMoved = 1 << 16

// maxQuotas is how many quotas surely fit into the setting that keeps the state, with all else in it.
const maxQuotas = 500

// leave readies a volume that is to follow: it finds what it has in common with its source, and
// keeps the rest in a snapshot. REQUIRES that the volume is frozen.
func (f *Follower) leave(ctx context.Context, common []string) error {
	s := &f.state
	all, err := f.o.Meta.Snapshots(ctx, s.Volume)
	if err != nil {
		return err
	}
	s.Moments = nil
	for _, sn := range all {
		if slices.Contains(common, sn.Name) && !sn.Deleting {
			s.Moments = append(s.Moments, Whole{Name: sn.Name, Snapshot: sn.ID, Taken: sn.Created})
		}
	}
	if err := f.checkRetained(ctx); err != nil {
		return err
	}
	if err := f.release(ctx); err != nil {
		return err
	}
	empty := false
	err = f.o.Meta.View(ctx, s.Volume, func(tx *meta.Tx) (err error) {
		empty, err = tx.Empty(fsapi.RootIno)
		return err
	})
	if err != nil {
		return err
	}
	if s.Quotas, err = f.o.Meta.Quotas(ctx, s.Volume); err != nil {
		return err
	}
	if len(s.Quotas) > maxQuotas {
		f.o.Log.Warn("dropping directory quotas: there are too many to keep for later", "count", len(s.Quotas))
		s.Quotas = nil
	}
	// What is under retention here cannot be lost, whatever the source has.
	until, err := f.o.Meta.RetainedUntil(ctx, s.Volume)
	if err != nil {
		return err
	}
	first := meta.Snapshot{Auto: true}
	if len(s.Moments) == 0 {
		first.Until = until
	}
	snap, err := f.keep(ctx, first)
	if err != nil {
		return err
	}
	name := snap.Name
	if len(s.Moments) == 0 {
		if s.Start, s.StartName = snap.ID, name; !empty {
			s.Left = name
		}
		return nil
	}
	s.Back = &Back{From: snap.ID, To: s.last().Snapshot}
	list, next, err := f.o.Meta.Entries(ctx, s.Volume, meta.Between{From: snap.ID, To: s.last().Snapshot}, nil, pageBytes)
	if err != nil {
		return err
	}
	switch {
	case next == nil && len(list) == 0:
		s.Back.Drop = name
	case until.IsZero():
		s.Left = name
	default:
		s.Back.Drop, s.Left = name, name+"-retained"
		_, err = f.o.Meta.CreateSnapshot(ctx, s.Volume, meta.Snapshot{Name: s.Left, Auto: true, Until: until})
	}
	return err
}

// namedRetained is how many files an error names.
const namedRetained = 20

// checkRetained refuses to take retained files out of the volume, unless Options.MoveRetained allows it.
func (f *Follower) checkRetained(ctx context.Context) error {
	if f.o.MoveRetained {
		return nil
	}
	loss, err := f.o.Meta.RetainedSince(ctx, f.state.Volume, f.state.last().Snapshot)
	if err != nil || loss.Count == 0 {
		return err
	}
	return fsapi.Errorf(fsapi.Immutable,
		"these files are under retention, and are not known to be so at the source:%s\nTo follow anyway, add --move-retained: a snapshot keeps them until their retention ends",
		loss.Lines(namedRetained))
}

// keepTries is how often a volume may begin to follow within a second.
const keepTries = 3

// keep takes a snapshot of the volume as it is before it follows, with a name of its own.
func (f *Follower) keep(ctx context.Context, snap meta.Snapshot) (meta.Snapshot, error) {
	name := "before-following-" + f.o.Clock.Now().UTC().Format("2006-01-02T15:04:05Z")
	for try := 1; ; try++ {
		if snap.Name = name; try > 1 {
			snap.Name = fmt.Sprintf("%s-%d", name, try)
		}
		made, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, snap)
		if try == keepTries || !errors.Is(err, fsapi.Exist) {
			return made, err
		}
	}
}

// release gives up what was kept for the replica that takes this volume's place: it is this one that
// needs it now.
func (f *Follower) release(ctx context.Context) error {
	all, err := Standbys(ctx, f.o.Meta, f.state.Volume)
	if err != nil {
		return err
	}
	mine := func(name string) bool {
		return slices.ContainsFunc(f.state.Moments, func(m Whole) bool { return m.Name == name })
	}
	for _, sb := range all {
		if !slices.ContainsFunc(sb.Moments, mine) {
			continue
		}
		if err := f.o.Meta.DeleteSetting(ctx, standbySetting(sb.Volume, sb.As)); err != nil {
			return err
		}
		for _, name := range sb.Moments {
			if mine(name) {
				continue
			}
			if err := f.dropSnapshot(ctx, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// back makes the volume what it was at a moment, where it is on the way to one. REQUIRES work.
func (f *Follower) back(ctx context.Context) error {
	if f.state.Back == nil {
		return nil
	}
	f.touched = nil
	if err := f.o.Meta.BeginReceive(ctx, f.state.Volume, 0); err != nil {
		return err
	}
	for {
		b := *f.state.Back
		list, next, err := f.o.Meta.Entries(ctx, f.state.Volume, meta.Between{From: b.From, To: b.To, Trash: f.state.History}, b.Mark, pageBytes)
		if err != nil {
			return err
		}
		for part := range slices.Chunk(list, pieceEntries) {
			if err := f.receive(ctx, nil, part); err != nil {
				return err
			}
		}
		if next == nil {
			break
		}
		b.Mark = next
		if err := f.change(ctx, func(s *State) { s.Back = &b }); err != nil {
			return err
		}
	}
	if err := f.o.Meta.EndReceive(ctx, f.state.Volume); err != nil {
		return err
	}
	drop := f.state.Back.Drop
	if err := f.change(ctx, func(s *State) { s.Back = nil }); err != nil {
		return err
	}
	if drop == "" {
		return nil
	}
	return f.dropSnapshot(ctx, drop)
}

// giveUp goes back from a round that is on its way to the last whole moment. REQUIRES work.
func (f *Follower) giveUp(ctx context.Context) error {
	if err := f.back(ctx); err != nil { // which may lead to an older moment, that the round is compared with
		return err
	}
	if f.state.Round == nil {
		return nil
	}
	last := f.state.last()
	if last.Snapshot == 0 {
		return f.change(ctx, func(s *State) { s.Round = nil })
	}
	back, err := f.wayTo(ctx, last.Name)
	if err != nil {
		return err
	}
	if err := f.change(ctx, func(s *State) { s.Round, s.Back = nil, back }); err != nil {
		return err
	}
	return f.back(ctx)
}

// unfinished begins the names of snapshots of what a round had brought that was given up.
const unfinished = "unfinished-"

// wayTo is the way back to a moment, for the state. REQUIRES work.
func (f *Follower) wayTo(ctx context.Context, moment string) (*Back, error) {
	i := slices.IndexFunc(f.state.Moments, func(m Whole) bool { return m.Name == moment })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "this replica does not have the snapshot %s", moment)
	}
	snap, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, meta.Snapshot{
		Name: unfinished + f.o.Clock.Now().UTC().Format(time.RFC3339Nano), Auto: true,
	})
	if err != nil {
		return nil, err
	}
	return &Back{From: snap.ID, To: f.state.Moments[i].Snapshot, Drop: snap.Name}, nil
}

// Promote makes the replica a volume of its own, as it was at the last whole moment, and says which
// that was. The source is not needed. It ends the following. When it fails or is broken off and
// State.Promoting is set, it is to be called again, and the volume does not follow any more.
func (f *Follower) Promote(ctx context.Context) (Whole, error) {
	f.Stop()
	f.work.Lock()
	defer f.work.Unlock()
	last := f.state.last()
	if r := f.state.Round; r != nil && r.Come {
		if err := f.whole(ctx); err != nil {
			return last, err
		}
		last = f.state.last()
	}
	if last.Snapshot == 0 {
		return last, fsapi.Errorf(fsapi.Busy, "this replica has no complete snapshot yet: it can be promoted when the first one has arrived")
	}
	if err := f.change(ctx, func(s *State) { s.Promoting = true }); err != nil {
		return last, err
	}
	if err := f.giveUp(ctx); err != nil {
		return last, err
	}
	if err := f.skipNumbers(ctx); err != nil {
		return last, err
	}
	// The moment stays: with it the old source can follow without all having to travel.
	var old []string
	for _, m := range f.state.Moments[:len(f.state.Moments)-1] {
		old = append(old, m.Name)
	}
	sb := Standby{Volume: f.state.Volume, As: FormerSource, Moments: []string{last.Name}, Seen: f.o.Clock.Now()}
	if err := putStandby(ctx, f.o.Meta, &sb); err != nil {
		return last, err
	}
	for dir, q := range f.state.Quotas {
		_, err := f.o.Meta.Update(ctx, f.state.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			in, err := tx.Inode(dir)
			if err != nil {
				return err
			}
			return tx.SetQuota(in, q)
		})
		if ctx.Err() != nil {
			return last, err
		}
		if err != nil && !errors.Is(err, fsapi.Stale) {
			f.o.Log.Warn("the quota of a directory could not be set again", "inode", dir, "err", err)
		}
	}
	ctx = context.WithoutCancel(ctx) // who hangs up must not leave half of it
	for _, name := range []string{handedSetting(f.state.Volume), stateSetting(f.state.Volume)} {
		if err := f.o.Meta.DeleteSetting(ctx, name); err != nil {
			return last, err
		}
	}
	if err := f.o.FS.Thaw(ctx); err != nil {
		return last, err
	}
	for _, name := range old {
		if err := f.dropSnapshot(ctx, name); err != nil { // the volume can be changed all the same
			f.o.Log.Warn("cannot delete a snapshot that is no longer needed", "snapshot", name, "err", err)
		}
	}
	return last, nil
}

// skipNumbers leaves out the numbers of inodes that other sites may have given out. Change counters
// follow from these numbers, so that they differ from those of other sites, too.
func (f *Follower) skipNumbers(ctx context.Context) error {
	next, err := f.o.Meta.NewIno(ctx, f.state.Volume) // above all that the source has told of
	if err != nil {
		return err
	}
	apart := fsapi.Ino(numbersMoved)
	if !f.o.Moves {
		// Another replica may be promoted from the same moment, and cannot be asked.
		apart = numbersApart + rand.N[fsapi.Ino](numbersApart)
	}
	return f.o.Meta.SkipNumbers(ctx, f.state.Volume, next+apart)
}

// FormerSource is what the source of a volume is called that was promoted.
const FormerSource = "former source"

// Forget ends the following for a volume that is going to be deleted.
func (f *Follower) Forget(ctx context.Context) error {
	f.End()
	f.work.Lock()
	defer f.work.Unlock()
	return f.o.Meta.DeleteSetting(ctx, stateSetting(f.state.Volume))
}
