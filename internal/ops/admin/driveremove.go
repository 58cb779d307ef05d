package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
)

// evacuateDrive starts a job that moves everything off a drive. The drive takes no new data from then
// on.
func (h *Drives) evacuateDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	if err := h.confirmWithout(ctx, req.Name); err != nil {
		return api.Drive{}, err
	}
	return h.Leave(ctx, req.Name, drive.Draining)
}

// removeDrive forgets an empty drive. A drive with data is retired instead, after a check that nothing
// would be lost: a job rebuilds its data elsewhere, and then it can be removed.
func (h *Drives) removeDrive(ctx context.Context, req api.DriveRemove) (api.Drive, error) {
	id := h.drives.ByName(req.Name)
	if id == 0 {
		return api.Drive{}, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", req.Name)
	}
	if err := h.upkeep.QuarantineDeadOn(ctx, id); err != nil && !req.AcceptLoss {
		return api.Drive{}, err
	}
	last, found := h.lastMove(ctx, id)
	rebuilding := found && !last.State.Ended() && h.drives.Set.State(id) == drive.Retired
	held, bytes, err := h.upkeep.CountSegmentsOn(ctx, id)
	if err != nil {
		return api.Drive{}, err
	}
	if held == 0 {
		return h.forget(ctx, id, req, func(losses []string) error { return h.confirmWithout(ctx, req.Name, losses...) })
	}
	if err := h.awaitOtherCopies(ctx, id); err != nil {
		return api.Drive{}, err
	}
	only, _, err := h.checkLoss(ctx, id, req)               // not barred yet: a refusal or a prompt must not block writers
	if rebuilding && only.Segments > 0 && !req.AcceptLoss { // the rebuild has met damage, and falls back on this drive
		d, err := h.describeDrive(ctx, id)
		d.Error = rebuildText(held, bytes)
		return d, err
	}
	if err != nil {
		return api.Drive{}, err
	}
	losses := drives.GivenUpLosses(&only, "drive "+req.Name)
	if len(losses) > 0 {
		losses[len(losses)-1] += h.earlierStateAdvice(id)
	}
	if err := h.confirmWithout(ctx, req.Name, losses...); err != nil {
		return api.Drive{}, err
	}
	// Read the last failure before retire restarts the rebuild, so that the reply does not race with the new job.
	failure := ""
	if rec, _ := h.drives.Record(id); h.drives.Wanted(rec) == drive.Retired {
		failure = h.LastFailure(ctx, id)
	}
	d, givenUp, err := h.retire(ctx, req)
	if err != nil {
		return d, err
	}
	if req.AcceptLoss {
		lost, bytes, err := h.upkeep.AcceptDriveLoss(ctx, id)
		if err != nil {
			return d, err
		}
		if lost > 0 {
			h.log.Warn("data was given up with a drive: 'strake fsck --online' names the files", "drive", req.Name, "segments", lost, "bytes", bytes)
			if err := h.upkeep.ReexamineQuarantine(ctx); err != nil {
				h.log.Warn("the quarantine may have some of it: 'strake gc --now' looks there", "err", err)
			}
		}
		d.Note = givenUp
	}
	held, bytes, err = h.upkeep.CountSegmentsOn(ctx, id)
	if err != nil {
		return d, err
	}
	if held == 0 {
		d, err = h.forget(ctx, id, req, func(losses []string) error { return rest.Confirm(ctx, losses...) })
		d.Note = problem.Lines(d.Note, givenUp)
		return d, err
	}
	d.Error = rebuildText(held, bytes)
	if failure != "" {
		d.Error = fmt.Sprintf("it is retired, and %d segments (%s) of it cannot be rebuilt on other drives yet: %s", held, units.FormatSize(bytes), failure)
	}
	return d, nil
}

func rebuildText(held int, bytes int64) string {
	return fmt.Sprintf("it is retired: %d segments (%s) of it are being rebuilt on other drives. "+
		"'strake drive list' shows when that is done: then run this command again", held, units.FormatSize(bytes))
}

// awaitOtherCopies gives reconnecting nodes time to come back if the drive appears to hold the only copy of some
// data.
func (h *Drives) awaitOtherCopies(ctx context.Context, id fsapi.DriveID) error {
	return h.nodes.AwaitSettled(ctx, 0, func() bool {
		only, err := h.onlyOn(ctx, id, 1)
		return err != nil || only.Segments == 0
	})
}

// checkLoss returns the data whose only readable copy is on the drive, and a note on the files under retention
// among it. It fails if there is such data and req does not accept its loss, or if retention forbids the loss.
func (h *Drives) checkLoss(ctx context.Context, id fsapi.DriveID, req api.DriveRemove) (only api.LostFiles, retained string, err error) {
	only, err = h.onlyOn(ctx, id, drives.MaxFilesInMessage)
	if err != nil && !req.AcceptLoss { // damaged metadata must not keep a dead drive in the store
		return only, "", err
	}
	if only.Segments > 0 && !req.AcceptLoss {
		return only, "", refusedLoss(req.Name, &only, h.earlierStateAdvice(id))
	}
	if only.Segments > 0 || err != nil {
		each := func(fn func(meta.SegmentUse) bool) error { return h.upkeep.EachLostWithout(ctx, id, fn) }
		advice := "run " + shell.Inline("strake drive evacuate %s", req.Name) + ", and remove the drive when that is done"
		retained, err = h.RetainedOn(ctx, []fsapi.DriveID{id}, each, "drive "+req.Name, advice)
	}
	return only, retained, err
}

// retire bars writes to a drive, repeats checkLoss, and retires the drive. The bar ensures that no sole copy
// lands on the drive after the check. givenUp names the lost files.
func (h *Drives) retire(ctx context.Context, req api.DriveRemove) (d api.Drive, givenUp string, err error) {
	id := h.drives.ByName(req.Name)
	release, err := h.manager.Bar(ctx, id)
	if err != nil {
		return d, "", err
	}
	defer release()
	only, retained, err := h.checkLoss(ctx, id, req)
	if err != nil {
		return d, "", err
	}
	d, err = h.Leave(ctx, req.Name, drive.Retired)
	return d, drives.GivenUpText(&only, retained), err
}

// forget forgets a drive at an operator's request, and keeps its node from adding it again. It first copies its quarantined
// data to other drives, and passes what remains to confirm.
func (h *Drives) forget(ctx context.Context, id fsapi.DriveID, req api.DriveRemove, confirm func(losses []string) error) (api.Drive, error) {
	if err := h.upkeep.CheckHandover(ctx, id); err != nil && !req.AcceptLoss {
		return api.Drive{}, fsapi.Errorf(fsapi.KindOf(err), "drive %s is still needed: %w. Try again later, or add --lose to remove it all the same", req.Name, err)
	}
	left, err := h.upkeep.EvacuateQuarantine(ctx, id)
	if err != nil && !req.AcceptLoss {
		return api.Drive{}, err
	}
	if err := confirm(quarantineLosses(req.Name, left.Total())); err != nil {
		return api.Drive{}, err
	}
	rec, _ := h.drives.Record(id)
	h.nodes.Decline(ctx, rec)
	d, err := h.manager.Forget(ctx, id)
	d.QuarantinedBytes = left.Total()
	return d, err
}

// LastFailure returns why the last rebuild or evacuation of a drive failed, or "" if it did not.
func (h *Drives) LastFailure(ctx context.Context, id fsapi.DriveID) string {
	if j, found := h.lastMove(ctx, id); found && j.State == job.Failed {
		return j.Err
	}
	return ""
}

// lastMove returns the last rebuild or evacuation of a drive.
func (h *Drives) lastMove(ctx context.Context, id fsapi.DriveID) (last job.Job, found bool) {
	jobs, err := h.upkeep.Runner.Jobs(ctx)
	if err != nil {
		return last, false
	}
	for _, j := range jobs { // the newest first
		if (j.Kind == upkeep.JobRepair || j.Kind == upkeep.JobEvacuate) && len(j.Args) > 0 && j.Args[0] == id.String() {
			return j, true
		}
	}
	return last, false
}

// refusedLoss is the fsapi.Busy error for a drive whose removal would lose data.
func refusedLoss(name string, only *api.LostFiles, advice string) error {
	return fsapi.Errorf(fsapi.Busy,
		"drive %s holds the only readable copy of %d segments (%s):%s\n"+
			"if the drive works, run %s first; if it is unreachable, bring it back; if it is dead, %s gives these files up%s",
		name, only.Segments, units.FormatSize(only.Bytes), drives.FileLines(only, "strake drive only "+shell.QuoteInline(name)),
		shell.Inline("strake drive evacuate %s", name), shell.Inline("strake drive remove %s --lose", name), advice)
}

// earlierStateAdvice returns a line on how to go back to the complete point of a colder tier than a dead drive's, or "".
func (h *Drives) earlierStateAdvice(dead fsapi.DriveID) string {
	if h.drives.Set.State(dead).Readable() {
		return ""
	}
	for _, d := range h.drives.List() {
		if d.Kind == drives.KindNode || fsapi.TierRank(d.Tier) <= fsapi.TierRank(h.drives.Get(dead).Tier) {
			continue
		}
		if points := h.upkeep.Points.Kept(d.Tier); len(points) > 0 && !points[0].Time.IsZero() && !points[0].Partial {
			return fmt.Sprintf("\nto keep the files as they were at %s instead, first stop the server and run %s",
				points[0].Time.UTC().Format(time.RFC3339), shell.Inline("strake meta restore --drive %s", d.Where))
		}
	}
	return ""
}

// Leave drains or retires a drive, which starts moving its data to other drives.
func (h *Drives) Leave(ctx context.Context, name string, st drive.State) (api.Drive, error) {
	id := h.drives.ByName(name)
	if id == 0 {
		return api.Drive{}, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", name)
	}
	release, err := h.manager.PrepareToLeave(ctx, id)
	if err != nil {
		return api.Drive{}, err
	}
	defer release()
	if err := h.manager.SetState(ctx, id, st); err != nil {
		return api.Drive{}, err
	}
	if st == drive.Retired {
		if err := h.upkeep.UnrecordDeadParts(ctx, id); err != nil {
			return api.Drive{}, err
		}
	}
	return h.describeDrive(ctx, id)
}

// driveReplicas lists the replicas and shards on a drive.
func (h *Drives) driveReplicas(ctx context.Context, req api.ReplicasReq) (api.Replicas, error) {
	out := api.Replicas{Replicas: []api.Replica{}}
	id := h.drives.ByName(req.Name)
	if id == 0 {
		return out, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", req.Name)
	}
	after, limit, err := segmentPage(req.After, req.Limit)
	if err != nil {
		return out, err
	}
	err = h.meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
		var held []api.Replica
		for i := range s.Copies {
			c := &s.Copies[i]
			for part, d := range c.Drives {
				if d == id {
					held = append(held, api.Replica{
						Segment: s.ID.String(), Blob: blob.PartName(s.ID, c, part), Bytes: blob.PartSize(s.Size, c, part), LiveBytes: s.LiveBytes,
						ToleratedFailures: survives(h.drives, h.upkeep, &s.Segment),
					})
				}
			}
		}
		out.More = len(held) > 0 && len(out.Replicas) >= limit
		if !out.More {
			out.Replicas = append(out.Replicas, held...)
		}
		return !out.More
	})
	return out, err
}

// driveNote returns a note for the operator about a drive. For a drive that is leaving, it says whether the disk may be
// pulled.
func (h *Drives) driveNote(ctx context.Context, id fsapi.DriveID, counted *redundancy.Summary, quarantined int64) (string, error) {
	if !counted.Ready { // every drive looks empty
		return "", nil
	}
	if h.drives.Guard.Preserved(id) {
		return "it has newer metadata than the store was recovered from, and is left unchanged: 'strake status' shows how to get its files", nil
	}
	rec, _ := h.drives.Record(id)
	if !h.drives.Wanted(rec).Leaving() {
		return problem.Lines(h.drives.SharedDiskWarning(id), h.drives.Versioning.Warning(id)), nil
	}
	usage := counted.Drives[id]
	held := usage.Parts.Segments
	if held == 0 && rec.Where == h.firstDrive && h.drives.Successor(id) == 0 {
		return "it holds no files any more, only a copy of the metadata, from which 'strake fsck --rebuild' finds the other drives", nil
	}
	var only, bytes int64
	err := h.upkeep.EachLostWithout(ctx, id, func(s meta.SegmentUse) bool {
		only++
		bytes += s.LiveBytes
		return true
	})
	if err != nil {
		return "", err
	}
	readable := h.drives.Set.State(id).Readable()
	if held > 0 && usage.Segments == 0 && only == 0 && readable && h.drives.Successor(id) == 0 { // an evacuation leaves condemned segments to GC
		return fmt.Sprintf("all data in use is copied. Leave its disk in until %s of deleted data expire: "+
			"Strake keeps them for %s (gc.delay), in case older metadata is restored",
			units.FormatSize(usage.Parts.Bytes), units.FormatTime(h.gcDelay)), nil
	}
	if held == 0 && quarantined > 0 && h.drives.Set.State(id) != drive.Offline {
		return quarantineNote(rec.Name, quarantined), nil
	}
	if held == 0 {
		if err := h.upkeep.LacksForHandover(ctx, id); err != nil {
			return "it holds no files any more, but do not pull its disk yet: " + err.Error(), nil
		}
	}
	text := pullText(held, only, bytes, readable)
	if t, err := h.meta.Timeline(ctx); err == nil && t.Awaits(id) && !readable {
		text += ". But the last recovery could not read it, and it may have newer files"
	}
	if readable {
		switch other := h.drives.Disks.SharedWith(id); {
		case other == "":
		case held == 0:
			text = "nothing is on it, but keep its disk: " + other + " is there, too"
		default:
			text += ". Keep its disk afterwards: " + other + " is there, too"
		}
	}
	if only > 0 {
		text += h.earlierStateAdvice(id)
	}
	if held == 0 && h.drives.Successor(id) == 0 {
		text += ". " + shell.Inline("strake drive remove %s", rec.Name) + " forgets it"
	}
	return text, nil
}

// pullText returns advice on whether a disk may be pulled. held is the number of segments with a part on it. only
// is the number of those that are unreadable without it, and bytes is their live size.
func pullText(held, only, bytes int64, readable bool) string {
	switch {
	case held == 0:
		return "its disk may be pulled now: nothing is on it"
	case only > 0 && readable:
		return fmt.Sprintf("do not pull its disk yet: %s of data are nowhere else", units.FormatSize(bytes))
	case only > 0:
		return fmt.Sprintf("%s of data are nowhere else, and it cannot be read: keep its disk, and bring it back if that is possible", units.FormatSize(bytes))
	case readable:
		return "leave its disk in until all is copied, and deleted data has expired (gc.delay). " +
			"If it must go now, no data is lost, but until the copying ends another failure may lose some"
	}
	return "all it held is on other drives, too. If its disk still works, leave it in until all is rebuilt, in case another copy is damaged"
}
