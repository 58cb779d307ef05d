package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Reads repair only a few bad parts at a time, and no part can be repaired while its source is unreachable. The rest
// wait in the damage register, from which a heal job repairs them without waiting for a scrub.

// healable returns the damaged segments that the parts on other drives may restore, the least redundant first.
// Parts that are all damaged may still hold every frame between them.
func (h *healer) healable(ctx context.Context) ([]damage.Segment, error) {
	all, err := h.o.Damage.Segments(ctx)
	var byTolerance [passCount][]damage.Segment
	for _, s := range all {
		if n := h.copies.diskTolerance(&s.Segment, s.Drives()...); (n >= 0 || len(s.Parts) > 1 && len(h.copies.unreadableDrives(&s.Segment)) == 0) && len(h.healableParts(s)) > 0 {
			n = min(max(n, passUrgent), passRest)
			byTolerance[n] = append(byTolerance[n], s)
		}
	}
	return slices.Concat(byTolerance[:]...), err
}

// healableParts returns the drives of a segment's damaged parts that can be written now. It leaves out what fsck found:
// whoever ran it without --repair may want to look first.
func (h *healer) healableParts(s damage.Segment) (on []fsapi.DriveID) {
	for _, p := range s.Parts {
		if p.Source != damage.ByFsck && !p.Tentative && h.o.Drives.State(p.Drive).Writable() && h.o.Damage.Has(s.ID, p.Drive) { // s may be cached
			on = append(on, p.Drive)
		}
	}
	return on
}

// unconfirmed returns the registered parts on readable drives that may be intact, each with whether it is tentative.
func (h *healer) unconfirmed() map[blob.PartRef]bool {
	found := map[blob.PartRef]bool{}
	for id, parts := range h.o.Damage.Unconfirmed() {
		for _, p := range parts {
			if h.o.Drives.State(p.Drive).Readable() {
				found[blob.PartRef{Segment: id, Drive: p.Drive}] = p.Tentative
			}
		}
	}
	return found
}

// recheck clears or confirms the unconfirmed parts, which needs no other copy. It returns an error if a drive was inaccessible.
func (h *healer) recheck(ctx context.Context) (outage error) {
	failures := map[fsapi.DriveID]int{}
	for p, tentative := range h.unconfirmed() {
		if failures[p.Drive] > maxGapsPerDrive {
			continue
		}
		switch err := h.recheckPart(ctx, p, tentative); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			h.o.Damage.Clear(ctx, p.Segment, p.Drive)
		case fsapi.IsDamage(err):
			h.o.Damage.Confirm(p.Segment, p.Drive)
		case fsapi.IsInaccessible(err) && !errors.Is(err, blob.ErrNoKey):
			failures[p.Drive]++
			outage = err
		}
	}
	return outage
}

func (h *healer) recheckPart(ctx context.Context, p blob.PartRef, tentative bool) error {
	d, err := h.o.Drives.Drive(p.Drive)
	if err != nil {
		return fsapi.Wrap(fsapi.NoDevice, err, "check a part")
	}
	// In a bucket only an outage has made a part tentative, which is no reason to pay for its download.
	sc := scrubScope{deep: !tentative || d.Info().Kind != bucketKind}
	s, err := h.o.Meta.Segment(ctx, p.Segment)
	for i := range s.Copies {
		if n := slices.Index(s.Copies[i].Drives, p.Drive); n >= 0 && err == nil {
			_, err = h.copies.checkPart(ctx, &s, &s.Copies[i], n, sc)
		}
	}
	return err
}

// startHeal starts a heal job if a damaged part has become repairable or unconfirmed since the last one. A part that this fails to
// repair is left to the scrubs: every attempt reads the segment, which may cost money or wake a disk.
func (h *healer) startHeal(ctx context.Context) error {
	list, err := h.healable(ctx)
	parts, found := map[blob.PartRef]bool{}, false
	for _, s := range list {
		for _, on := range h.healableParts(s) {
			part := blob.PartRef{Segment: s.ID, Drive: on}
			parts[part], found = true, found || !h.tried[part]
		}
	}
	for part := range h.unconfirmed() {
		parts[part], found = true, found || !h.tried[part]
	}
	if found {
		if _, err := h.runner.Start(ctx, JobHeal, nil, false); err != nil {
			return err
		}
	}
	h.tried = parts
	return err
}

// runHeal implements JobHeal. It ends when no part is left that it has not tried.
func (h *healer) runHeal(ctx context.Context, t *job.Task) error {
	m := pageMover{migrator: h.migrator, task: t}
	tried := map[fsapi.SegmentID][]fsapi.DriveID{}
	// Repairs come first, and again for what the recheck has confirmed.
	if err := h.healAll(ctx, t, &m, tried); err != nil {
		return err
	}
	if len(h.unconfirmed()) == 0 {
		return nil
	}
	if err := t.Advance(ctx, []byte("recheck"), 0, 0); err != nil {
		return err
	}
	outage := h.recheck(ctx)
	return errors.Join(h.healAll(ctx, t, &m, tried), outage)
}

// healPriority lets repairs go before the recheck, which may read a whole drive (D26). Only the recheck sets a cursor.
func healPriority(cursor []byte) int {
	if len(cursor) > 0 {
		return 0
	}
	return topPriority(nil)
}

// healAll repairs the healable segments that are not in tried, and adds them to it.
func (h *healer) healAll(ctx context.Context, t *job.Task, m *pageMover, tried map[fsapi.SegmentID][]fsapi.DriveID) error {
	for {
		list, err := h.healable(ctx)
		if list = slices.DeleteFunc(list, func(s damage.Segment) bool { _, ok := tried[s.ID]; return ok }); len(list) == 0 {
			if err := m.jobError(nil, "segments stay damaged"); err != nil {
				t.SetNote(err.Error()) // status reports the damage itself, for as long as it lasts
			}
			return errors.Join(err, h.o.Damage.Flush(ctx))
		}
		t.SetTotal(t.Progress().Done+int64(len(list)), 0)
		for segs := range slices.Chunk(list, jobPage) {
			page := make([]meta.SegmentUse, len(segs))
			for i, s := range segs {
				page[i].Segment, tried[s.ID] = s.Segment, h.healableParts(s)
			}
			items, bytes, err := m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) { return true, h.healParts(ctx, &s.Segment, tried[s.ID]) })
			if err == nil {
				err = t.Advance(ctx, nil, items, bytes)
			}
			if err != nil {
				return err
			}
		}
	}
}

func (h *healer) healParts(ctx context.Context, s *fsapi.Segment, drives []fsapi.DriveID) error {
	var errs []error
	for _, on := range drives {
		err := h.migrator.collector.compactor.repairOrVacate(ctx, s, on)
		if errs = append(errs, err); err == nil {
			h.o.Damage.Clear(ctx, s.ID, on)
			h.o.Log.Warn("repaired a replica", "segment", s.ID, "drive", on)
		}
	}
	return errors.Join(errs...)
}
