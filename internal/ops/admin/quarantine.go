package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
)

// quarantine describes this group's quarantine.
func (h *Metadata) quarantine(ctx context.Context) (api.Quarantine, error) {
	use, err := h.upkeep.QuarantineUse(ctx)
	out := api.Quarantine{Items: []api.QuarantinedData{}, UndoUntil: use.HoldUntil}
	for _, g := range use.Groups {
		item := api.QuarantinedData{Cause: string(g.Cause), Segments: g.Segments, Until: g.Until}
		for id, bytes := range g.Bytes {
			if bytes > 0 && h.drives.Recorded(id) {
				item.Bytes, item.Drives = item.Bytes+bytes, append(item.Drives, h.drives.Label(id))
			}
		}
		if slices.Sort(item.Drives); item.Bytes > 0 {
			out.Bytes, out.Items = out.Bytes+item.Bytes, append(out.Items, item)
		}
	}
	return out, err
}

func addQuarantine(sum *api.Quarantine, group uint32, q *api.Quarantine) {
	sum.Bytes += q.Bytes
	for _, item := range q.Items {
		item.Group = group
		sum.Items = append(sum.Items, item)
	}
	if q.UndoUntil.After(sum.UndoUntil) {
		sum.UndoUntil = q.UndoUntil
	}
}

// Quarantine sums up the quarantine of this group, and of the further groups whose statuses are given by number. It
// returns nil if there is nothing to show.
func (h *AllGroups) Quarantine(ctx context.Context, groups map[uint32]*api.Status) *api.Quarantine {
	sum, _ := h.metadata.quarantine(ctx) // status must work on damaged metadata
	for _, number := range slices.Sorted(maps.Keys(groups)) {
		if g := groups[number]; g != nil && g.Quarantine != nil {
			addQuarantine(&sum, number, g.Quarantine)
		}
	}
	if sum.Bytes == 0 && sum.UndoUntil.IsZero() {
		return nil
	}
	return &sum
}

func (h *AllGroups) listQuarantine(ctx context.Context, _ api.Empty) (api.Quarantine, error) {
	sum, failed, err := h.searchQuarantine(ctx)
	for _, group := range slices.Sorted(maps.Keys(failed)) {
		err = errors.Join(err, failed[group])
	}
	return sum, err
}

// searchQuarantine lists the drives of all groups. failed has the errors of the further groups that sum leaves out.
func (h *AllGroups) searchQuarantine(ctx context.Context) (sum api.Quarantine, failed map[uint32]error, err error) {
	guard := h.metadata.drives.Guard
	if guard.Hold() != nil { // the drives may have anything, and cannot be examined
		return sum, nil, guard.Refusal()
	}
	if !guard.ReadOnly() { // the last sweep may be a day old
		if _, err := h.metadata.upkeep.Reconcile(ctx, upkeep.Observer{}); meta.IgnoreQueued(err) != nil {
			return sum, nil, err
		}
	}
	if sum, err = h.metadata.quarantine(ctx); err != nil {
		return sum, nil, err
	}
	answers := route.Each(ctx, h.routes, func(_ uint32, c *client.Client) (api.Quarantine, error) {
		return client.Invoke(ctx, c, apiv1.ListQuarantine, api.Empty{})
	})
	failed = map[uint32]error{}
	for i := range answers {
		addQuarantine(&sum, answers[i].Group, &answers[i].Value)
		if answers[i].Err != nil {
			failed[answers[i].Group] = answers[i].Err
		}
	}
	return sum, failed, nil
}

func (h *AllGroups) restoreQuarantine(ctx context.Context, req api.Empty) (api.QuarantineReport, error) {
	return h.sweepQuarantine(ctx, upkeep.RestoreQuarantine, func(_ uint32, c *client.Client) (api.QuarantineReport, error) {
		return client.Invoke(ctx, c, apiv1.RestoreQuarantine, req)
	})
}

// releaseQuarantine names what it will delete, and asks for confirmation.
func (h *AllGroups) releaseQuarantine(ctx context.Context, req api.QuarantineRelease) (api.QuarantineReport, error) {
	q, unsearched, err := h.searchQuarantine(ctx)
	if err != nil {
		return api.QuarantineReport{}, err
	}
	byCause := map[meta.QuarantineCause]int64{}
	for _, item := range q.Items {
		byCause[meta.QuarantineCause(item.Cause)] += item.Bytes
	}
	foreign := byCause[meta.CauseForeign]
	var losses []string
	if own := q.Bytes - foreign; own > 0 {
		losses = append(losses, fmt.Sprintf("%s of quarantined data are deleted for good.", units.FormatSize(own)))
	}
	if newer := byCause[meta.CauseNewer]; newer > 0 {
		losses = append(losses, fmt.Sprintf("%s of them are newer files that are not in lost+found.", units.FormatSize(newer)))
	}
	if !q.UndoUntil.IsZero() {
		losses = append(losses, "Undoing the last rollback or recovery will no longer bring back all files.")
	}
	action := upkeep.ReleaseQuarantine
	if req.Foreign && foreign > 0 {
		action = upkeep.ReleaseForeign
		losses = append(losses, fmt.Sprintf("%s of another store's data are deleted for good.", units.FormatSize(foreign)))
	}
	if err := rest.Confirm(ctx, losses...); err != nil {
		return api.QuarantineReport{}, err
	}
	if err := h.metadata.backups.ReleasePins(ctx); err != nil {
		return api.QuarantineReport{}, err
	}
	return h.sweepQuarantine(ctx, action, func(group uint32, c *client.Client) (api.QuarantineReport, error) {
		if err := unsearched[group]; err != nil { // the owner has not seen what it would delete
			return api.QuarantineReport{}, err
		}
		return client.Invoke(ctx, c, apiv1.ReleaseQuarantine, req)
	})
}

// sweepQuarantine applies an action in this group, and calls inGroup for each further one.
func (h *AllGroups) sweepQuarantine(
	ctx context.Context, action upkeep.QuarantineAction, inGroup func(uint32, *client.Client) (api.QuarantineReport, error),
) (api.QuarantineReport, error) {
	r, err := h.metadata.upkeep.SweepOrphans(ctx, upkeep.GCOptions{Quarantine: action})
	out := api.QuarantineReport{Restored: int64(r.Restored), FreedBytes: r.Bytes, Kept: []string{}}
	if err == nil {
		err = h.metadata.meta.Sync(ctx)
	}
	if meta.IsQueued(err) && action != upkeep.RestoreQuarantine {
		return out, fsapi.Errorf(fsapi.NoSpace, "the bucket is too full to record the release: run 'strake gc --now', which completes it")
	}
	if err != nil {
		return out, err
	}
	for _, item := range r.Skipped {
		out.Kept = append(out.Kept, item.String())
	}
	left, err := h.metadata.quarantine(ctx)
	if out.LeftBytes = left.Bytes; err != nil {
		return out, err
	}
	answers := route.Each(ctx, h.routes, inGroup)
	for _, a := range answers {
		out.Restored, out.FreedBytes, out.LeftBytes = out.Restored+a.Value.Restored, out.FreedBytes+a.Value.FreedBytes, out.LeftBytes+a.Value.LeftBytes
		for _, why := range a.Value.Kept {
			out.Kept = append(out.Kept, fmt.Sprintf("group %d: %s", a.Group, why))
		}
	}
	return out, partialFailure(route.Failures(answers))
}

// quarantinedOn returns api.Drive.QuarantinedBytes. It ignores damaged metadata, which must not keep a dead drive in the store.
func (h *Drives) quarantinedOn(ctx context.Context, id fsapi.DriveID) int64 {
	use, _ := h.upkeep.QuarantineUse(ctx)
	if rec, _ := h.drives.Record(id); use.BytesOn(id) == 0 || !h.drives.Wanted(rec).Leaving() {
		return use.BytesOn(id)
	}
	left, _ := h.upkeep.QuarantinedOn(ctx, id)
	return left.Total()
}

// quarantineLosses describes the quarantined data that would leave the store together with a drive.
func quarantineLosses(name string, bytes int64) []string {
	if bytes == 0 {
		return nil
	}
	return []string{fmt.Sprintf("Drive %s has %s of quarantined data that could not be copied to other drives. "+
		"Keep it as it is if you may want them back, or want to undo a rollback.", name, units.FormatSize(bytes))}
}

// quarantineNote is the note of a leaving drive that has only quarantined data left.
func quarantineNote(name string, bytes int64) string {
	return fmt.Sprintf("all data in use is copied. Leave its disk in for %s of quarantined data: %s copies what it can of them",
		units.FormatSize(bytes), shell.Inline("strake drive remove %s", name))
}
