package checkpoint

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
)

// This file keeps abandoned epochs (D32): those with batches that the engine lacks, after a rollback, the restore of an
// older image, or the work of a clone. A pin on the drive exempts the epoch's last state, which is its newest checkpoint and
// all later groups, from every limit of the history. Pins are not in the metadata, which the next rollback would take back.

// DefaultAbandonedAge is the Options.AbandonedAge of a store.
const DefaultAbandonedAge = 30 * 24 * time.Hour

// pinFormat is the name of a pin. The blob is empty, so that a listing tells all.
const pinFormat = Prefix + "pin/%016x-%016x"

// pin records that an epoch was abandoned.
type pin struct {
	epoch uint64
	since int64 // Unix seconds
}

func (p pin) name() string { return fmt.Sprintf(pinFormat, p.epoch, p.since) }

func parsePin(name string) (p pin, ok bool) {
	_, err := fmt.Sscanf(name, pinFormat, &p.epoch, &p.since)
	return p, err == nil && p.name() == name
}

// Pin makes a drive keep its newest metadata for Options.AbandonedAge from now. Call it before a Shipper gets a drive that
// may have batches which its engine lacks. The Shipper then writes only later epochs. With the error of a write, it returns the
// names for Options.UnwrittenPins.
func Pin(ctx context.Context, d drive.Drive, now time.Time) (unwritten []string, err error) {
	c := readCatalog(ctx, []drive.Drive{d})
	if len(c.errs) > 0 {
		return nil, c.errs[0]
	}
	var epochs []uint64
	if log := c.currentLog(); log != nil {
		epochs = append(epochs, log[0].epoch)
	}
	if len(c.locations) > 0 && c.newestCheckpoint() == nil { // files can be salvaged from its groups
		epochs = append(epochs, c.highestEpoch)
	}
	for _, epoch := range epochs {
		name := pin{epoch, now.Unix()}.name()
		if refused := d.Replace(drive.Essential(ctx), name, nil); refused != nil {
			unwritten, err = append(unwritten, name), refused
		}
	}
	return unwritten, err
}

// loadUnwrittenPins adds Options.UnwrittenPins to s.abandoned. REQUIRES logMu.
func (s *Shipper) loadUnwrittenPins(ctx context.Context) error {
	if s.o.UnwrittenPins == nil {
		return nil
	}
	names, err := s.o.UnwrittenPins(ctx)
	for _, name := range names {
		if p, ok := parsePin(name); ok && !s.pinExpired(p) && !slices.Contains(s.abandoned, p) {
			s.abandoned = append(s.abandoned, p)
		}
	}
	return err
}

// noteDivergence has the newest epoch on the drives pinned if the engine provably lacks its last batch. Only durable batches
// are shipped, so no crash leads here. REQUIRES logMu.
func (s *Shipper) noteDivergence(ctx context.Context, c *catalog) {
	log := c.currentLog()
	if s.o.AbandonedAge == 0 || log == nil {
		return
	}
	last := log[len(log)-1]
	if s.o.Engine.LastSeq() >= last.last {
		own, known := engineStamp(ctx, s.o.Engine, last.last)
		if !known { // it is just too old to tell, like most periodic backups
			return
		}
		if stamp, err := stampOf(ctx, last, c.locations[last], s.o.StoreKey); err == nil && stamp == own {
			return
		}
	}
	s.abandon(last.epoch)
}

// abandon has an epoch pinned on every drive that has it. REQUIRES logMu.
func (s *Shipper) abandon(epoch uint64) {
	s.abandoned = append(s.abandoned, pin{epoch, s.o.Ages.Or(clock.Real)().Wall.Unix()})
}

// ReleasePins makes the abandoned epochs ordinary history, which gives way on a full drive. An unavailable drive keeps its pins.
func (s *Shipper) ReleasePins(ctx context.Context) error {
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	defer unlock(s.logMu)
	s.released = slices.Clone(s.abandoned)
	for _, p := range s.drives {
		s.released = append(s.released, p.pins...)
	}
	if len(s.released) == 0 {
		return nil
	}
	return s.awaitDrives(ctx, func(p *driveState) bool { return p.copyingBase }) // that can take hours
}

// pinExpired REQUIRES logMu.
func (s *Shipper) pinExpired(p pin) bool {
	return slices.Contains(s.released, p) || time.Unix(p.since, 0).Before(s.o.Ages.Or(clock.Real)().Cutoff(s.o.AbandonedAge))
}

// outrankAbandoned begins an epoch above those of other histories on the drive, and then returns errLogChanged. Otherwise a
// restore would prefer them for as long as they are kept, or mix their batches with these.
func (j *catchUpPass) outrankAbandoned(ctx context.Context) error {
	s, p, epoch := j.s, j.p, j.s.epoch
	if s.o.AbandonedAge == 0 || !s.resumed {
		return nil
	}
	var rivals []blobID
	pinned := hasPin(p.pins, epoch) || hasPin(s.abandoned, epoch)
	for o := range p.blobs {
		if o.epoch > epoch || o.epoch == epoch && pinned {
			rivals = append(rivals, o)
		}
	}
	if len(rivals) == 0 {
		return nil
	}
	highest := slices.MaxFunc(rivals, compareByEnd).epoch
	if !hasPin(p.pins, highest) {
		opens := false
		err := j.unlocked(func() (err error) {
			opens, err = opensNewestEpoch(ctx, p.d, rivals, s.o.StoreKey)
			return err
		})
		if err != nil || !opens { // no restore can use it
			return err
		}
		s.abandon(highest)
	}
	if s.epoch <= highest { // another drive's worker may have been faster
		if err := s.beginEpoch(ctx, highest, "drive "+p.d.Info().Name+" has another history"); err != nil {
			return err
		}
		s.notifyDrives()
	}
	return errLogChanged
}

func hasPin(pins []pin, epoch uint64) bool {
	return slices.ContainsFunc(pins, func(p pin) bool { return p.epoch == epoch })
}

// updatePins deletes the drive's expired pins, and writes those that it lacks.
func (j *catchUpPass) updatePins(ctx context.Context) error {
	s, p := j.s, j.p
	s.abandoned = slices.DeleteFunc(s.abandoned, s.pinExpired)
	for i, old := range slices.Backward(slices.Clone(p.pins)) {
		if !s.pinExpired(old) {
			continue
		}
		if err := j.unlocked(func() error { return drive.DeleteMany(ctx, p.d, []string{old.name()}) }); err != nil {
			return err
		}
		p.pins = slices.Delete(p.pins, i, i+1)
	}
	for _, want := range slices.Clone(s.abandoned) {
		if hasPin(p.pins, want.epoch) || len(p.lastState(want.epoch)) == 0 {
			continue
		}
		if err := j.unlocked(func() error { return p.d.Replace(ctx, want.name(), nil) }); err != nil {
			return err
		}
		p.pins = append(p.pins, want)
	}
	return nil
}

// lastState returns the drive's newest checkpoint of an epoch, and all groups of the epoch with later batches.
func (p *driveState) lastState(epoch uint64) map[blobID]bool {
	state := map[blobID]bool{}
	var base blobID // zero supersedes nothing
	for o, b := range p.blobs {
		if o.epoch != epoch {
			continue
		}
		state[o] = true
		if o.kind == kindCheckpoint && !b.damaged && o.last >= base.last {
			base = o
		}
	}
	maps.DeleteFunc(state, func(o blobID, _ bool) bool { return supersededBy(o, base) })
	return state
}

// withoutPinned removes the blobs that must stay from a list of blobs to delete.
func (j *catchUpPass) withoutPinned(list []blobID) []blobID {
	for _, pin := range slices.Concat(j.p.pins, j.s.abandoned) {
		if !j.s.pinExpired(pin) {
			pinned := j.p.lastState(pin.epoch)
			list = slices.DeleteFunc(list, func(o blobID) bool { return pinned[o] })
		}
	}
	return list
}
