package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
)

// This file applies drive commands to all metadata groups. Each further group stores its data in its own
// subdirectory or prefix of every drive, called its part. Users see one drive, which must not be reported as
// empty or safe to pull unless that holds for all of its parts.
//
// Group 0 publishes changes of drives in the cluster map, which the groups follow (see drives.Catalog). They are
// called directly only about their own data: for usage, checks for loss, and take-overs. Until all nodes are
// upgraded there is no map. Each change is then repeated in every group, under that group's name for its part.

// publish sends the cluster map to the further groups. It returns false if they do not follow the map yet, so
// that the caller must repeat its change in each.
func (h *AllGroups) publish(ctx context.Context) bool {
	_ = h.groups.Publish(ctx) // retried in the background; 'strake cluster group list' shows a failure
	return h.drives.drives.Sharing.Active()
}

// listTimeout is how long a listing waits for a further group.
const listTimeout = 10 * time.Second

// partOf returns the index of a drive's part in a group's list of drives, or -1. It matches by location. During a
// replacement two drives may have the same location, and then the name decides.
func (h *AllGroups) partOf(name, where string, group uint32, list []api.Drive) int {
	at, err := h.place(where, group)
	if err != nil {
		return -1
	}
	if i := slices.IndexFunc(list, func(p api.Drive) bool { return p.Location == at && p.Name == name }); i >= 0 {
		return i
	}
	i := slices.IndexFunc(list, func(p api.Drive) bool {
		other, known := h.drives.drives.Record(h.drives.drives.ByName(p.Name))
		return p.Location == at && (!known || other.Where != where)
	})
	if i < 0 && h.drives.drives.Sharing.Active() { // a restored group reaches the disk by another path
		return slices.IndexFunc(list, func(p api.Drive) bool { return p.Name == name })
	}
	return i
}

// partIn asks a group for its part of a drive; nil if it has none.
func (h *AllGroups) partIn(ctx context.Context, group uint32, c *client.Client, name string) (*api.Drive, error) {
	rec, known := h.drives.drives.Record(h.drives.drives.ByName(name))
	list, err := client.Invoke(ctx, c, apiv1.ListDrives, api.Empty{})
	if i := h.partOf(name, rec.Where, group, list.Drives); known && i >= 0 {
		return &list.Drives[i], nil
	}
	return nil, err
}

// parts are the parts of one drive. The value is nil for a group that has none.
type parts = []route.Answer[*api.Drive]

func (h *AllGroups) parts(ctx context.Context, name string) parts {
	ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
	defer cancel()
	return route.Each(ctx, h.routes, func(group uint32, c *client.Client) (*api.Drive, error) { return h.partIn(ctx, group, c, name) })
}

// onParts calls route r in each group that has a part, with the request that req builds. The results also include
// the errors in ps.
func onParts[Req, Resp any](ctx context.Context, h *AllGroups, ps parts, r apiv1.JSON[Req, Resp],
	req func(group uint32, name string) (Req, error),
) []route.Answer[Resp] {
	var answers []route.Answer[Resp]
	for _, p := range ps {
		a := route.Answer[Resp]{Group: p.Group, Err: p.Err}
		if p.Value != nil {
			q, err := req(p.Group, p.Value.Name)
			if err == nil {
				a.Value, err = client.Invoke(ctx, h.routes.Client(p.Group), r, q)
			}
			a.Err = route.InGroup(p.Group, err)
		}
		if p.Value != nil || p.Err != nil {
			answers = append(answers, a)
		}
	}
	return answers
}

// lists asks all further groups for their drives.
func (h *AllGroups) lists(ctx context.Context) []route.Answer[api.Drives] {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return route.CallEach(ctx, h.routes, apiv1.ListDrives, api.Empty{})
}

// AddParts adds the usage and state of the further groups' parts to own, the drives of group 0. It appends the
// drives that exist only in a further group.
func (h *AllGroups) AddParts(ctx context.Context, own []api.Drive, lists []route.Answer[api.Drives]) []api.Drive {
	matched := map[*api.Drive]bool{}
	for i := range own {
		var ps parts
		for _, l := range lists {
			p := route.Answer[*api.Drive]{Group: l.Group, Err: l.Err}
			if j := h.partOf(own[i].Name, own[i].Location, l.Group, l.Value.Drives); j >= 0 {
				p.Value = &l.Value.Drives[j]
			}
			ps = append(ps, p)
			matched[p.Value] = true
		}
		h.merge(ctx, &own[i], ps)
	}
	for _, l := range lists {
		for j, d := range l.Value.Drives {
			if d.Group = l.Group; !matched[&l.Value.Drives[j]] {
				d.Note = problem.Lines(d.Note, fmt.Sprintf("only group %d has it: commands for it need --group %[1]d", l.Group))
				own = append(own, d)
			}
		}
	}
	return own
}

// merge adds the parts to the description of a drive.
func (h *AllGroups) merge(ctx context.Context, d *api.Drive, ps parts) {
	if len(ps) == 0 {
		return
	}
	var notes string
	for _, a := range ps {
		p := a.Value
		if p == nil {
			continue
		}
		d.Segments, d.Bytes, d.CachedBytes, d.Errors = d.Segments+p.Segments, d.Bytes+p.Bytes, d.CachedBytes+p.CachedBytes, d.Errors+p.Errors
		d.QuarantinedBytes += p.QuarantinedBytes
		d.LastError = cmp.Or(d.LastError, p.LastError)
		if unreachable(p) && d.State == drive.Online.String() {
			d.State, d.Error = p.State, fmt.Sprintf("group %d: %s", a.Group, p.Error) // it is online only when all groups can use it
		} else if p.State != d.State {
			notes = problem.Lines(notes, fmt.Sprintf("in group %d it is %s", a.Group, p.State))
		}
	}
	table := h.drives.drives
	if rec, known := table.Record(table.ByName(d.Name)); known && table.Wanted(rec).Leaving() {
		if note := h.pullNote(ctx, d, ps); note != "" {
			d.Note = note
		}
	} else if err := route.Failures(ps); err != nil {
		notes = problem.Lines(notes, "the figures do not include "+problem.OneLine(err))
	}
	d.Note = problem.Lines(d.Note, notes)
}

func unreachable(d *api.Drive) bool {
	return (d.State == drive.Suspect.String() || d.State == drive.Offline.String()) && d.Error != ""
}

// pullNote says whether the disk of a leaving drive may be pulled; "" if no further group has anything on it.
func (h *AllGroups) pullNote(ctx context.Context, d *api.Drive, ps parts) string {
	if !slices.ContainsFunc(ps, func(p route.Answer[*api.Drive]) bool { return p.Err != nil || p.Value != nil && p.Value.Segments > 0 }) {
		if d.Segments == 0 && d.QuarantinedBytes > 0 {
			return quarantineNote(d.Name, d.QuarantinedBytes)
		}
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	only, err := h.only(ctx, api.DriveOnlyReq{Name: d.Name, Limit: 1}, ps)
	if err != nil {
		return "do not pull its disk yet, as it may hold the only copy of data: " + problem.OneLine(err)
	}
	table := h.drives.drives
	return pullText(d.Segments, only.Segments, only.Bytes, table.Set.State(table.ByName(d.Name)).Readable())
}

func (h *AllGroups) listDrives(ctx context.Context, req api.Empty) (api.Drives, error) {
	h.drives.drives.Sharing.Follows(ctx) // waits for the map, so that a command in group 0 returns only when its change applies here
	out, err := h.drives.listDrives(ctx, req)
	if err == nil {
		out.Drives = h.AddParts(ctx, out.Drives, h.lists(ctx))
	}
	return out, err
}

// withParts fetches the parts of a drive and merges them into its description.
func (h *AllGroups) withParts(ctx context.Context, d api.Drive) api.Drive {
	return h.AddParts(ctx, []api.Drive{d}, h.lists(ctx))[0]
}

func (h *AllGroups) showDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	d, err := h.drives.showDrive(ctx, req)
	if err != nil {
		return d, err
	}
	return h.withParts(ctx, d), nil
}

// newDriveAt gives a new bucket the endpoint of the server's environment, if it takes its keys from there too. Group 0
// tells a further group its locations in full.
func (h *AllGroups) newDriveAt(ctx context.Context, where string, keys *api.BucketKeys) string {
	if keys != nil || h.keys.node.Config.Group != 0 && !rest.IsDirect(ctx) {
		return where
	}
	return config.NewDriveAt(os.Getenv, where)
}

func (h *AllGroups) addDrive(ctx context.Context, req api.DriveAdd) (_ api.Drive, err error) {
	sharing := h.drives.drives.Sharing
	req.Path = h.newDriveAt(ctx, req.Path, req.Keys)
	if h.isPart(ctx, req.Name) && !req.TakeOver {
		return h.addedPart(ctx, &req)
	}
	own := sharing.Follows(ctx) && !req.TakeOver
	if own {
		if req.Path, err = h.ownPlace(ctx, &req); err != nil {
			return api.Drive{}, err
		}
	}
	defer sharing.Wake()
	d, err := h.drives.addDrive(ctx, req)
	if err != nil {
		return d, err
	}
	if own {
		d.Note = problem.Lines(d.Note, "only this group uses the drive, and recovery kits do not list it. Without --group, a drive serves all groups")
	}
	if h.publish(ctx) && !req.TakeOver || d.Kind == drives.KindDir {
		return h.withParts(ctx, d), nil
	}
	ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
	defer cancel()
	for _, a := range route.Each(ctx, h.routes, func(group uint32, c *client.Client) (_ api.Drive, err error) {
		there := req
		if there.Path, err = h.place(req.Path, group); err != nil {
			return api.Drive{}, err
		}
		return client.Invoke(ctx, c, apiv1.AddDrive, there)
	}) {
		if a.Err != nil && !errors.Is(a.Err, fsapi.Exist) {
			d.Note = problem.Lines(d.Note, "it was not added to "+problem.OneLine(a.Err))
		}
	}
	return d, nil
}

func (h *AllGroups) setDrive(ctx context.Context, req api.DriveSet) (api.Drive, error) {
	own := ownChange(&req)
	if req != own && h.passesOn(ctx, req.Name) {
		return h.setPart(ctx, req)
	}
	if h.wasRenamed(&req) {
		return h.showDrive(ctx, api.Named{Name: *req.Rename})
	}
	ps := h.parts(ctx, req.Name) // before the name or the place changes
	d, err := h.drives.setDrive(ctx, req)
	if err != nil || d.Restarting {
		return d, err
	}
	if h.publish(ctx) {
		if !req.TakeOver {
			return h.withParts(ctx, d), nil
		}
		req, ps = own, h.parts(ctx, d.Name)
	}
	answers := onParts(ctx, h, ps, apiv1.SetDrive, func(group uint32, name string) (api.DriveSet, error) {
		there := req
		if there.Name = name; req.Path == nil {
			return there, nil
		}
		at, err := h.place(*req.Path, group)
		there.Path = &at
		return there, err
	})
	return h.withParts(ctx, d), partialFailure(route.Failures(answers))
}

func (h *AllGroups) evacuateDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	if h.passesOn(ctx, req.Name) {
		return leader.PassOn(ctx, h.first, apiv1.EvacuateDrive, req)
	}
	if d, ok := h.wasRemoved(ctx, req.Name); ok {
		return d, nil
	}
	d, err := h.drives.evacuateDrive(ctx, req)
	if err != nil {
		return d, err
	}
	if h.publish(ctx) {
		return h.withParts(ctx, d), nil
	}
	answers := onParts(ctx, h, h.parts(ctx, req.Name), apiv1.EvacuateDrive, func(_ uint32, name string) (api.Named, error) {
		return api.Named{Name: name}, nil
	})
	return h.withParts(ctx, d), partialFailure(route.Failures(answers))
}

func (h *AllGroups) replaceDrive(ctx context.Context, req api.DriveReplace) (api.DriveReplaced, error) {
	if h.passesOn(ctx, req.Name) {
		req.Path = h.rootOf(req.Path)
		return leader.PassOn(ctx, h.first, apiv1.ReplaceDrive, req)
	}
	ps := h.parts(ctx, req.Name)
	if err := route.Failures(ps); err != nil {
		return api.DriveReplaced{}, fsapi.Errorf(fsapi.NoDevice, "nothing was changed: try again when all groups answer: %w", err)
	}
	req.Path = h.newDriveAt(ctx, req.Path, req.Keys)
	out, err := h.drives.replaceDrive(ctx, req)
	if errors.Is(err, fsapi.Exist) || errors.Is(err, fsapi.Invalid) { // only now, since a new disk may have the path of the old one
		if earlier, ok := h.wasReplaced(ctx, &req); ok {
			return earlier, nil
		}
	}
	if err != nil {
		return out, err
	}
	var unstarted error
	if h.publish(ctx) {
		out.Job.SiblingIDs, unstarted = h.replaceJobs(ctx, ps, out.Drive.Name)
		ps = nil
	}
	answers := onParts(ctx, h, ps, apiv1.ReplaceDrive, func(group uint32, name string) (_ api.DriveReplace, err error) {
		there := req
		there.Name = name
		there.Path, err = h.place(req.Path, group)
		if err == nil && out.Drive.Kind == drives.KindDir { // a group treats a missing parent as an unmounted disk
			err = osfs.MkdirSynced(h.fs, filepath.Dir(there.Path), 0o700)
		}
		return there, err
	})
	for _, a := range answers {
		out.Job.SiblingIDs = appendJob(out.Job.SiblingIDs, a.Group, a.Value.Job.ID)
	}
	if out.Old.Name != "" {
		out.Old = h.withParts(ctx, out.Old)
	}
	return out, cmp.Or(unstarted, partialFailure(route.Failures(answers)))
}

// isReplaceJob matches the jobs that copy the data of a replaced drive to the drive named to.
func isReplaceJob(to string) func(api.Job) bool {
	return func(j api.Job) bool { return j.Kind == upkeep.JobReplace && j.Args[1] == to }
}

// replaceJobs returns the jobs with which further groups copy their parts to a new drive.
func (h *AllGroups) replaceJobs(ctx context.Context, old parts, to string) (ids []uint64, err error) {
	lists := h.lists(ctx) // waits until the groups have applied the map
	for _, p := range old {
		if p.Value == nil {
			continue
		}
		list, _ := client.Invoke(ctx, h.routes.Client(p.Group), apiv1.ListJobs, api.Empty{})
		// While the old part has the name, a job for that name is from an earlier replacement.
		begun := slices.ContainsFunc(lists, func(l route.Answer[api.Drives]) bool {
			return l.Group == p.Group && slices.ContainsFunc(l.Value.Drives, func(d api.Drive) bool { return d.Name == to && d.ID != p.Value.ID })
		})
		if i := slices.IndexFunc(list.Jobs, isReplaceJob(to)); i >= 0 && begun {
			ids = appendJob(ids, p.Group, list.Jobs[i].ID)
		} else {
			err = fsapi.Errorf(fsapi.Busy, "the drive is replaced, but group %d has not begun to copy its data: "+
				"keep the old one as long as 'strake drive list' shows it", p.Group)
		}
	}
	return ids, err
}

// removeDrive removes a drive from all groups. Without req.AcceptLoss, it first checks that no group would lose
// data. Group 0 forgets the drive last, so that the command can be repeated by name until all parts are gone.
func (h *AllGroups) removeDrive(ctx context.Context, req api.DriveRemove) (api.Drive, error) {
	sharing, id := h.drives.drives.Sharing, h.drives.drives.ByName(req.Name)
	refusal := sharing.CheckRemoval(ctx, "drive remove", id)
	if rest.IsDirect(ctx) && h.passesOn(ctx, req.Name) && (refusal != nil || !req.AcceptLoss || id == 0) {
		return h.removePart(ctx, req)
	}
	if refusal != nil {
		return api.Drive{}, refusal
	}
	if d, ok := h.wasRemoved(ctx, req.Name); ok {
		return d, nil
	}
	ps := h.parts(ctx, req.Name)
	if !slices.ContainsFunc(ps, func(p route.Answer[*api.Drive]) bool { return p.Value != nil || p.Err != nil }) {
		return h.drives.removeDrive(ctx, req)
	}
	if err := h.drives.awaitOtherCopies(ctx, id); err != nil {
		return api.Drive{}, err
	}
	if !req.AcceptLoss {
		only, err := h.only(ctx, api.DriveOnlyReq{Name: req.Name, Limit: drives.MaxFilesInMessage}, ps)
		if err != nil {
			return api.Drive{}, fsapi.Errorf(fsapi.KindOf(err), "drive %s stays, as it may hold the only copy of data: %w", req.Name, err)
		}
		if only.Segments > 0 {
			return api.Drive{}, refusedLoss(req.Name, &only, "")
		}
	}
	if rest.Asks(ctx) { // confirm now, since the further groups act first and do not ask
		only, _ := h.only(ctx, api.DriveOnlyReq{Name: req.Name, Limit: 1}, ps)
		if err := h.drives.confirmWithout(ctx, req.Name, drives.GivenUpLosses(&only, "drive "+req.Name)...); err != nil {
			return api.Drive{}, err
		}
	}
	defer h.publish(ctx)
	defer sharing.BeginRemoval(id)()
	h.publish(ctx)
	var notes, waiting string
	if err := route.Failures(ps); err != nil { // only with AcceptLoss: a permanently lost group must not block the removal
		notes = "it was not removed from " + problem.OneLine(err)
	}
	ps = slices.DeleteFunc(ps, func(p route.Answer[*api.Drive]) bool { return p.Err != nil })
	answers := onParts(ctx, h, ps, apiv1.RemoveDrive, func(_ uint32, name string) (api.DriveRemove, error) {
		return api.DriveRemove{Name: name, AcceptLoss: req.AcceptLoss}, nil
	})
	if err := route.Failures(answers); err != nil {
		return api.Drive{}, err
	}
	for _, a := range answers {
		if a.Value.Error != "" {
			waiting = problem.Lines(waiting, fmt.Sprintf("group %d: %s", a.Group, a.Value.Error))
		} else if left := quarantineLosses(req.Name, a.Value.QuarantinedBytes); left != nil {
			notes = problem.Lines(notes, fmt.Sprintf("group %d: %s", a.Group, left[0]))
		}
		if req.AcceptLoss && a.Value.Note != "" {
			notes = problem.Lines(notes, fmt.Sprintf("group %d: %s", a.Group, a.Value.Note))
		}
	}
	var d api.Drive
	var err error
	if waiting == "" {
		d, err = h.drives.removeDrive(ctx, req)
	} else if err = h.drives.confirmWithout(ctx, req.Name); err == nil {
		if d, _, err = h.drives.retire(ctx, req); err == nil {
			d = h.withParts(ctx, d)
			d.Error = waiting
		}
	}
	d.Note = problem.Lines(d.Note, notes)
	return d, err
}

func (h *AllGroups) onlyOnDrive(ctx context.Context, req api.DriveOnlyReq) (api.LostFiles, error) {
	return h.only(ctx, req, h.parts(ctx, req.Name))
}

// only lists the files of all groups that are unreadable without a drive.
func (h *AllGroups) only(ctx context.Context, req api.DriveOnlyReq, ps parts) (api.LostFiles, error) {
	out, err := h.drives.onlyOnDrive(ctx, req)
	if err != nil {
		return out, err
	}
	return h.addLost(out, req.Limit, onParts(ctx, h, ps, apiv1.OnlyOnDrive, func(_ uint32, name string) (api.DriveOnlyReq, error) {
		return api.DriveOnlyReq{Name: name, Limit: req.Limit}, nil
	}))
}

func (h *AllGroups) lostFiles(ctx context.Context, req api.LostReq) (api.LostFiles, error) {
	out, err := h.drives.lostFiles(ctx, req)
	if err != nil {
		return out, err
	}
	return h.addLost(out, req.Limit, route.Each(ctx, h.routes, func(_ uint32, c *client.Client) (api.LostFiles, error) {
		return client.Invoke(ctx, c, apiv1.LostFiles, req)
	}))
}

// addLost merges the groups' lists of lost files into out. It fails if a group has not replied, so that an
// incomplete list is never taken as complete.
func (h *AllGroups) addLost(out api.LostFiles, limit int, answers []route.Answer[api.LostFiles]) (api.LostFiles, error) {
	name := h.volumeNames()
	for _, a := range answers {
		out.Segments, out.Bytes, out.More = out.Segments+a.Value.Segments, out.Bytes+a.Value.Bytes, out.More || a.Value.More
		for _, f := range a.Value.Files {
			f.Volume = name(a.Group, f.Volume)
			out.Files = append(out.Files, f)
		}
		for _, s := range a.Value.Listed {
			s.Volume = name(a.Group, s.Volume)
			out.Listed = append(out.Listed, s)
		}
	}
	if limit = cmp.Or(limit, api.LostFilesLimit); len(out.Files) > limit {
		out.Files, out.More = out.Files[:limit], true
	}
	out.Listed = out.Listed[:min(len(out.Listed), onlySegments)]
	return out, route.Failures(answers)
}
