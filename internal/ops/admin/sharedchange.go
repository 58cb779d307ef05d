package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
)

// This file lets a script repeat a change of a drive for each metadata group, in any order: see leader.PassOn.

// isPart reports whether this is a further group, and its named drive is a part of one of group 0.
func (h *AllGroups) isPart(ctx context.Context, name string) bool {
	t := h.drives.drives
	if !t.Sharing.Follows(ctx) {
		return false
	}
	parent := t.Sharing.Parent(t.ByName(name))
	return parent.ID != 0 && !parent.Removed
}

// passesOn reports whether this is a further group, and a change of the named drive is for group 0. That includes a name
// that the group does not know, because the first command of a script may have renamed or removed the drive.
func (h *AllGroups) passesOn(ctx context.Context, name string) bool {
	return h.isPart(ctx, name) || h.drives.drives.ByName(name) == 0 && rest.IsDirect(ctx) && h.drives.drives.Sharing.Follows(ctx)
}

// rootOf returns the location of the drive that has this group's part at path; path itself if that is no such place.
func (h *AllGroups) rootOf(path string) string {
	group := h.keys.node.Config.Group
	root := strings.Replace(path, drives.GroupDir("/", group), "", 1)
	if at, err := h.place(root, group); err == nil && at == path {
		return root
	}
	return path
}

// isAt reports whether a drive has some settings and keys already, and is at path, as typed on a node. For a further
// group's part, path may name the whole drive.
func (h *AllGroups) isAt(name, path string, settings api.DriveSettings, keys *api.BucketKeys) bool {
	t := h.drives.drives
	id := t.ByName(name)
	rec, _ := t.Record(id)
	return !t.Wanted(rec).Leaving() && t.InForce(id, api.DriveSet{DriveSettings: settings, Keys: keys}) &&
		slices.ContainsFunc([]string{rec.Where, t.Sharing.Parent(id).Where}, func(where string) bool {
			_, onNode, ok := drives.SplitNodePath(where)
			return where != "" && units.BucketURL(path) == where || ok && path == onNode
		})
}

// nonZero returns nil for the zero value, which in a request stands for a setting that was not given.
func nonZero[T comparable](v T) *T {
	if v == *new(T) {
		return nil
	}
	return &v
}

// addedPart answers a request to add a drive that this further group has a part of.
func (h *AllGroups) addedPart(ctx context.Context, req *api.DriveAdd) (api.Drive, error) {
	if !h.isAt(req.Name, req.Path, api.DriveSettings{
		Tier: nonZero(req.Tier), Domain: nonZero(req.Domain), ReserveBytes: nonZero(req.ReserveBytes), Quota: nonZero(req.Quota),
		Rate: nonZero(req.Rate), Calls: nonZero(req.Calls), Deadline: nonZero(req.Deadline), Spindown: nonZero(req.Spindown),
		Cache: nonZero(req.Cache), RateSchedule: nonZero(req.RateSchedule),
	}, req.Keys) {
		return api.Drive{}, fsapi.Errorf(fsapi.Exist, "all groups share drive %s, which has another place or other settings, or is being emptied: "+
			"change it with 'strake drive set', or choose another name", req.Name)
	}
	return h.drives.showDrive(ctx, api.Named{Name: req.Name})
}

// ownPlace returns where a further group keeps a new drive of its own. Of an unused bucket it takes only the prefix that
// a part would have, so that the other groups can add the same URL later.
func (h *AllGroups) ownPlace(ctx context.Context, req *api.DriveAdd) (string, error) {
	if h.rootOf(req.Path) != req.Path || !h.drives.drives.Sharing.IsUnusedBucket(ctx, req) {
		return req.Path, nil
	}
	return h.place(req.Path, h.keys.node.Config.Group)
}

// setPart passes the change of a shared drive on. Only the path and the owner of a part are the group's own: see ownChange.
func (h *AllGroups) setPart(ctx context.Context, req api.DriveSet) (api.Drive, error) {
	own := ownChange(&req)
	req.Path, req.TakeOver = nil, false
	d, err := leader.PassOn(ctx, h.first, apiv1.SetDrive, req)
	if err != nil || own.Path == nil && !own.TakeOver {
		return d, err
	}
	own.Name = d.Name
	part, err := h.setDrive(ctx, own)
	part.Warned = d.Warned
	return part, err
}

// ownChange returns the fields of req that a further group changes itself.
func ownChange(req *api.DriveSet) api.DriveSet {
	return api.DriveSet{Name: req.Name, Path: req.Path, TakeOver: req.TakeOver}
}

// wasRenamed reports whether req repeats a change that gave a shared drive another name.
func (h *AllGroups) wasRenamed(req *api.DriveSet) bool {
	t := h.drives.drives
	return req.Rename != nil && t.Sharing.Active() && t.ByName(req.Name) == 0 && t.InForce(t.ByName(*req.Rename), *req)
}

// wasRemoved returns the answer to a command for a shared drive that has been removed, if name is one.
func (h *AllGroups) wasRemoved(ctx context.Context, name string) (api.Drive, bool) {
	t := h.drives.drives
	if t.ByName(name) != 0 || !t.Sharing.Active() {
		return api.Drive{}, false
	}
	d, found := t.Sharing.Tombstone(ctx, name)
	return api.Drive{ID: d.ID.String(), Name: name, State: "removed", Note: "it was removed earlier"}, found
}

// repeatWindow is how long after the end of its jobs a replacement may be repeated. Later, the same command means that
// somebody forgot to swap the disk.
const repeatWindow = time.Hour

// wasReplaced returns the replacement of a shared drive that req repeats, if there is one.
func (h *AllGroups) wasReplaced(ctx context.Context, req *api.DriveReplace) (out api.DriveReplaced, found bool) {
	if !h.drives.drives.Sharing.Active() || !h.isAt(req.Name, req.Path, req.DriveSettings, req.Keys) {
		return out, false
	}
	list, errList := h.listJobs(ctx, api.Empty{})
	d, err := h.showDrive(ctx, api.Named{Name: req.Name})
	if errList != nil || len(list.GroupErrors) > 0 || err != nil || d.State != drive.Online.String() {
		return out, false
	}
	out.Drive = d
	var siblings []uint64
	for _, j := range list.Jobs {
		if !isReplaceJob(req.Name)(j) {
			continue
		}
		found = found || j.Ended == nil || h.keys.node.Clock.Now().Sub(*j.Ended) < repeatWindow
		if j.Group == 0 && out.Job.ID == 0 {
			out.Job = j
		} else {
			siblings = append(siblings, j.ID)
		}
	}
	out.Job.SiblingIDs = siblings
	return out, found && out.Job.ID != 0
}

// removePart passes the removal of a shared drive on, but never gives up the data of another group. If some group still
// needs the drive, this one gives up its part alone, provided that the drive is being emptied, or is dead and
// req.AcceptLoss is set.
func (h *AllGroups) removePart(ctx context.Context, req api.DriveRemove) (api.Drive, error) {
	d, err := leader.PassOn(ctx, h.first, apiv1.RemoveDrive, api.DriveRemove{Name: req.Name})
	t := h.drives.drives
	id := t.ByName(req.Name)
	if err == nil || client.NeedsConsent(err) || id == 0 {
		return d, err
	}
	forAll := shell.Inline("strake drive remove %s", req.Name)
	if req.AcceptLoss {
		forAll = shell.Inline("strake drive remove %s --lose", req.Name)
	}
	rec, _ := t.Record(id)
	part, _ := h.drives.showDrive(ctx, api.Named{Name: req.Name}) // in doubt it is not dead
	if dead := unreachable(&part); req.AcceptLoss && !dead || !req.AcceptLoss && !t.Wanted(rec).Leaving() {
		return d, fmt.Errorf("%w\nAll groups share this drive: run these commands without --group", err)
	}
	if d, err = h.drives.removeDrive(ctx, req); err == nil { // the rest is not for this group to wait for
		d.Error, d.Note = "", problem.Lines(d.Note, d.Error, fmt.Sprintf("that holds for group %d only: keep its disk, and run %s without --group",
			h.keys.node.Config.Group, forAll))
	}
	return d, err
}
