package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
)

// This file describes the protection that a change would give up: copies, snapshots or retention. The handlers
// pass these descriptions to rest.Confirm before they change anything (D25).

// tierDrives are drives that are meant to keep data, reachable or not.
type tierDrives []drives.Entry

func stayingDrives(table *drives.Table) tierDrives {
	return slices.DeleteFunc(table.List(), func(e drives.Entry) bool { return table.Wanted(e.DriveRecord).Leaving() })
}

func (ds tierDrives) on(tier string) tierDrives {
	return slices.DeleteFunc(slices.Clone(ds), func(e drives.Entry) bool { return e.Tier != tier })
}

func (ds tierDrives) names() (list []string) {
	for i := range ds {
		list = append(list, ds[i].Name)
	}
	return list
}

// where names the drives as the place of a copy: "in bucket cloud", "on drives a, b".
func (ds tierDrives) where() string {
	names := strings.Join(ds.names(), ", ")
	switch {
	case len(ds) > 1:
		return "on drives " + names
	case len(ds) == 1 && ds[0].Kind == drives.KindBucket:
		return "in bucket " + names
	case len(ds) == 1 && ds[0].Share != "":
		return "on the NAS (drive " + names + ")"
	}
	return "on drive " + names
}

// possible returns the non-evictable copies, reduced to the replicas and shards for which there are drives.
func (ds tierDrives) possible(copies []policy.Copy) (out []policy.Copy) {
	for _, c := range copies {
		n := len(ds.on(c.Tier))
		if c.Evictable || n < max(1, c.K) {
			continue
		}
		c.Replicas, c.M, c.Min = min(c.Replicas, n), min(c.M, n-c.K), 0
		out = append(out, c)
	}
	return out
}

// tooWide describes the copies that need more drives than their tier has, and what new files get instead.
func (ds tierDrives) tooWide(copies []policy.Copy) (losses []string) {
	for _, c := range copies {
		n := len(ds.on(c.Tier))
		if n >= c.Width() || n < c.WriteQuorum() { // drives.Table.CheckPolicy refuses the latter
			continue
		}
		gets := fmt.Sprintf("%d of %d replicas", n, c.Replicas)
		switch {
		case blob.LacksParity(c, n):
			gets = "two replicas instead, in twice their size"
		case c.K > 0:
			gets = fmt.Sprintf("%d of %d parity shards", n-c.K, c.M)
		}
		losses = append(losses, fmt.Sprintf("copies=%s needs %d drives, and tier %s has %d. Until you add more with 'strake drive add', files get %s.",
			policy.Copies{c}, c.Width(), c.Tier, n, gets))
	}
	return losses
}

// inBucket reports whether one of the copies can be in a bucket.
func (ds tierDrives) inBucket(copies []policy.Copy) bool {
	return slices.ContainsFunc(ds, func(e drives.Entry) bool {
		return e.Kind == drives.KindBucket && slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == e.Tier })
	})
}

// consequence describes the fault tolerance that is lost when the copies change from from to to, and the drives
// from before to after. Both lists of copies must come from possible. The result completes a sentence, or is
// empty.
func consequence(before tierDrives, from []policy.Copy, after tierDrives, to []policy.Copy) (text string) {
	switch was, now := tolerance.FatalDrives(from), tolerance.FatalDrives(to); {
	case now == 0:
		return ": no drive is left for them"
	case now >= was:
	case now == 1 && after.inBucket(to):
		text = ": they then do not survive the loss of the bucket"
	case now == 1:
		text = ": one dead drive then loses them"
	default:
		text = fmt.Sprintf(": %d dead drives then lose them, instead of %d", now, was)
	}
	if before.inBucket(from) && !after.inBucket(to) {
		text += ". Without a copy in a bucket, they do not survive a fire or theft here"
	}
	return text
}

// confirmPolicy confirms the change of an effective policy. where names its files, as in "in /photos". grace is how
// long dropped copies stay.
func confirmPolicy(ctx context.Context, table *drives.Table, where string, from, to policy.Policy, grace time.Duration) error {
	ds := stayingDrives(table)
	was, now := ds.possible(from.Copies), ds.possible(to.Copies)
	var gone, losses []string
	dropped := policy.Dropped(was, now)
	if len(dropped) == 0 && ds.inBucket(was) && !ds.inBucket(now) { // the only copy moves to colder disks, which starts no grace period
		dropped, grace = tolerance.Uncovered(was, now), 0
	}
	for _, c := range dropped {
		on := ds.on(c.Tier).where()
		if i := slices.IndexFunc(now, func(o policy.Copy) bool { return o.Tier == c.Tier }); i < 0 {
			gone = append(gone, "their permanent copy "+on)
		} else {
			gone = append(gone, fmt.Sprintf("redundancy %s (%s instead of %s)", on, policy.Layout(now[i]), policy.Layout(c)))
		}
	}
	if len(gone) > 0 {
		then := "The surplus copies are removed at once."
		if grace > 0 {
			then = fmt.Sprintf("Existing copies stay for %s unless space runs short, and 'strake status' shows how to undo this.", units.FormatTime(grace))
		}
		losses = append(losses, fmt.Sprintf("With copies=%s instead of %s, the files %s lose %s%s. %s",
			policy.Copies(to.Copies), policy.Copies(from.Copies), where, strings.Join(gone, " and "), consequence(ds, was, ds, now), then))
	}
	if !slices.Equal(from.Copies, to.Copies) {
		losses = append(losses, ds.tooWide(to.Copies)...)
	}
	for _, text := range policy.Weakened(from, to) {
		losses = append(losses, fmt.Sprintf("For the files %s, %s.", where, text))
	}
	return rest.Confirm(ctx, losses...)
}

// confirmAt confirms a change of the policy at a path.
func (h *pathAdmin) confirmAt(ctx context.Context, p resolvedPath, change policy.Change) error {
	var own, above policy.Policy
	err := h.meta.View(ctx, p.v.ID, func(tx *meta.Tx) error {
		in, err := tx.Inode(p.attr.Ino)
		if err != nil {
			return err
		}
		if own, err = tx.Policy(in.Ino); err != nil {
			return err
		}
		above, err = meta.PolicyAbove(tx, in)
		return err
	})
	if err != nil {
		return err
	}
	next := change.Apply(own)
	if err := h.drives.CheckPolicy(change.Requirements(next, next.Or(above)), next.Or(above)); err != nil { // reject an invalid policy before asking for confirmation
		return err
	}
	where := "in " + p.path
	if p.attr.Ino == fsapi.RootIno {
		where += h.inherited.alsoFollowers(ctx, p.name)
	}
	return confirmPolicy(ctx, h.drives, where, own.Or(above), next.Or(above), h.grace)
}

// confirmVolume confirms a change of the policy in a volume's record. The policy of its root wins over that.
func (h *Volumes) confirmVolume(ctx context.Context, rec *meta.Volume, next policy.Policy) error {
	var root policy.Policy
	err := h.meta.View(ctx, rec.ID, func(tx *meta.Tx) (err error) {
		root, err = tx.Policy(fsapi.RootIno)
		return err
	})
	if err != nil {
		return err
	}
	return confirmPolicy(ctx, h.drives, "in the volume"+h.inherited.alsoFollowers(ctx, rec.Name), root.Or(rec.Policy), root.Or(next), h.config.GC.Grace)
}

// LossesWithout describes the storage policies that could no longer be met if the given drives took no more data.
// what names those drives, as in "drive disk2".
func (h *Drives) LossesWithout(ctx context.Context, what string, ids ...fsapi.DriveID) (losses []string, err error) {
	before := tierDrives(slices.DeleteFunc(h.drives.List(), func(e drives.Entry) bool { return !h.drives.Wanted(e.DriveRecord).Writable() }))
	after := slices.DeleteFunc(slices.Clone(before), func(e drives.Entry) bool { return slices.Contains(ids, e.ID) })
	if len(after) == len(before) {
		return nil, nil
	}
	policies, err := h.Policies(ctx)
	seen := map[string]bool{}
	for _, p := range policies {
		was, now, text := before.possible(p.Copies), after.possible(p.Copies), policy.Copies(p.Copies).String()
		if seen[text] || fsapi.Covers(now, was) && before.inBucket(was) == after.inBucket(now) {
			continue
		}
		seen[text] = true
		losses = append(losses, fmt.Sprintf("Without %s, files with copies=%s (%s in volume %s) cannot get all their copies%s.",
			what, text, p.Path, p.Volume, consequence(before, was, after, now)))
	}
	graces, gerr := meta.Graces{Store: h.meta}.List(ctx)
	if slices.ContainsFunc(graces, func(g meta.Grace) bool { return !fsapi.Covers(after.possible(g.Held), before.possible(g.Held)) }) {
		losses = append(losses, "Without "+what+", the surplus copies that 'strake status' lists have no place, "+
			"and their change can no longer be undone for free.")
	}
	return losses, errors.Join(err, gerr)
}

// confirmWithout asks for confirmation before a drive stops taking data for its tier, and includes the further
// losses. It ignores unreadable policies, which must not prevent the removal of a dead drive.
func (h *Drives) confirmWithout(ctx context.Context, name string, further ...string) error {
	id := h.drives.ByName(name)
	rec, _ := h.drives.Record(id)
	losses, _ := h.LossesWithout(ctx, "drive "+name+" on tier "+rec.Tier, id)
	return rest.Confirm(ctx, slices.Concat(further, losses)...)
}

// confirmReplacement asks for confirmation if the new drive is on another tier than the old one, or brings its
// copies from a NAS into this machine or from a bucket to this site.
func (h *Drives) confirmReplacement(ctx context.Context, id fsapi.DriveID, req *api.DriveReplace) error {
	var losses []string
	old := h.drives.Get(id)
	if old.Share != "" && !drives.IsURL(req.Path) && device.Of(req.Path).Share == "" {
		losses = append(losses, "Drive "+old.Name+" is on a NAS, and the new place is in this machine: its copies then do not survive the loss of this machine.")
	}
	if old.Kind == drives.KindBucket && (!drives.IsURL(req.Path) || drives.Nearby(req.Path) && !drives.Nearby(old.Where)) {
		losses = append(losses, "Drive "+old.Name+" is a bucket, and the new place is on this site: its copies then do not survive a fire or theft here.")
	}
	if req.Tier != nil && *req.Tier != old.Tier && fsapi.TierRank(*req.Tier) >= 0 {
		return h.confirmWithout(ctx, req.Name, losses...)
	}
	return rest.Confirm(ctx, losses...)
}

// setSchedule sets a snapshot schedule, after confirmation if it protects less than the current one. also is the
// result of inheritance.alsoFollowers.
func (h *snapshotAdmin) setSchedule(ctx context.Context, req api.ScheduleSet, also string) (api.Schedule, error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.Schedule{}, err
	}
	was, err := h.volumes.Schedule(ctx, v.ID)
	if err != nil {
		return api.Schedule{}, err
	}
	var fewer []string
	left := 0
	for _, p := range []struct {
		name string
		was  int
		now  *int
	}{{"hourly", was.Hourly, req.Hourly}, {"daily", was.Daily, req.Daily}, {"weekly", was.Weekly, req.Weekly}, {"monthly", was.Monthly, req.Monthly}} {
		if p.now == nil {
			p.now = &p.was
		}
		if *p.now < 0 {
			return h.volumes.SetSchedule(ctx, req) // which refuses it
		}
		if left += *p.now; *p.now < p.was {
			fewer = append(fewer, fmt.Sprintf("%d %s snapshots instead of %d", *p.now, p.name, p.was))
		}
	}
	var losses []string
	if was.Protected && req.Protected != nil && !*req.Protected {
		losses = append(losses, "Any administrator's device or token can then delete the scheduled snapshots.")
	}
	if !was.IsZero() && !was.GivesWay && req.GivesWay != nil && *req.GivesWay {
		losses = append(losses, fmt.Sprintf("When space runs short, all but the last %d daily snapshots may be deleted early.", volumes.KeptDays))
	}
	switch {
	case len(fewer) == 0:
	case left == 0:
		losses = append(losses, "Without a schedule no more snapshots are taken: "+
			"a file that is overwritten, or encrypted by ransomware, can only be brought back from the existing ones.")
	default:
		losses = append(losses, "The schedule keeps "+strings.Join(fewer, ", and ")+
			". The older ones are deleted at once, with the versions of files that only they have.")
	}
	if len(losses) > 0 && also != "" {
		losses = append(losses, "That holds in volume "+v.Name()+also+".")
	}
	if !was.Protected || rest.FromServer(ctx) { // SetSchedule refuses other callers, so do not ask them
		if err := rest.Confirm(ctx, losses...); err != nil {
			return api.Schedule{}, err
		}
	}
	return h.volumes.SetSchedule(ctx, req)
}

// retentionLosses describes the protection that a file loses when its retention changes from was to next. Only an
// override can shorten a retention period.
func retentionLosses(path string, was, next policy.Retained, override bool, now time.Time) (losses []string) {
	if was.Hold && !next.Hold {
		losses = append(losses, "The legal hold no longer protects "+path+" from change and deletion.")
	}
	if override && was.Mode == policy.Governance && was.Timed(now) && (next.Mode == "" || next.Until.Before(was.Until)) {
		losses = append(losses, fmt.Sprintf("%s is no longer protected from change and deletion until %s.", path, was.Until.Format(time.DateOnly)))
	}
	return losses
}
