package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// pathAdmin handles the requests about a path: storage policy, quota, usage, layout and tiers.
type pathAdmin struct {
	meta      *meta.Store
	drives    *drives.Table
	blob      *blob.Store
	upkeep    *upkeep.Upkeep
	volumes   *volumes.Table
	jobs      *Jobs
	inherited *inheritance
	grace     time.Duration // gc.grace
	walks     chan struct{} // see maxWalks
	// ownVolume returns a volume with a member's view of it.
	ownVolume func(ctx context.Context, name string) (*volumes.Volume, *access.View, error)
}

// resolvedPath is a file or directory with its volume.
type resolvedPath struct {
	v    *volumes.Volume
	name string
	attr fsapi.Attr
	path string
}

// find resolves a request's path, not following a symlink at its end.
func find(ctx context.Context, table *volumes.Table, req api.PathReq) (resolvedPath, error) {
	v, err := table.Get(req.Volume)
	if err != nil {
		return resolvedPath{}, err
	}
	p := resolvedPath{v: v, name: v.Name()}
	if p.attr, err = vfs.Walk(ctx, v.Local, volumes.Admin, req.Path, false); err != nil {
		return p, err
	}
	if p.path, err = vfs.PathOf(ctx, v.Local, p.attr.Ino); err != nil {
		p.path = req.Path
	}
	return p, nil
}

func (h *pathAdmin) showPolicy(ctx context.Context, req api.PathReq) (api.Policy, error) {
	p, err := find(ctx, h.volumes, req)
	if err != nil {
		return api.Policy{}, err
	}
	own, effective, err := p.v.Local.EffectivePolicy(ctx, p.attr.Ino)
	if err != nil {
		return api.Policy{}, err
	}
	out := api.Policy{
		Path: p.path, Explicit: own.String(), Effective: effective.String(),
		Backlog: Backlog(ctx, h.upkeep), Note: h.drives.CrowdingWarning(effective.Copies),
	}
	out.Relayouts, err = h.jobs.relayoutsOf(ctx, p)
	for i := range out.Relayouts {
		j, group := &out.Relayouts[i], h.jobs.node.Config.Group
		j.ID, j.Group = ClusterJobID(group, j.ID), group
	}
	return out, err
}

func (h *pathAdmin) setPolicy(ctx context.Context, req api.PolicySet) (api.Policy, error) {
	at := api.PathReq{Volume: req.Volume, Path: req.Path}
	p, err := find(ctx, h.volumes, at)
	if err != nil {
		return api.Policy{}, err
	}
	change, err := policy.ParseChange(req.Policy)
	if err != nil {
		return api.Policy{}, err
	}
	if err := h.confirmAt(ctx, p, change); err != nil {
		return api.Policy{}, err
	}
	if err := local.ChangePolicy(ctx, p.v.Local, volumes.Admin, p.attr.Ino, change); err != nil {
		return api.Policy{}, err
	}
	if err := h.meta.Sync(ctx); err != nil {
		return api.Policy{}, err
	}
	var behind string
	if p.attr.Ino == fsapi.RootIno {
		behind = h.inherited.propagate(ctx, p.name)
	}
	out, err := h.showPolicy(ctx, at)
	out.Warning = behind
	return out, err
}

func (h *pathAdmin) showQuota(ctx context.Context, req api.PathReq) (api.Quota, error) {
	p, err := find(ctx, h.volumes, req)
	if err != nil {
		return api.Quota{}, err
	}
	q, u, err := p.v.Local.Quota(ctx, p.attr.Ino)
	uncounted := q == (local.Quota{}) && p.attr.Ino != fsapi.RootIno
	return api.Quota{Path: p.path, Bytes: q.Bytes, Inodes: q.Inodes, UsedBytes: u.Bytes, UsedInodes: u.Inodes, Uncounted: uncounted}, err
}

func (h *pathAdmin) setQuota(ctx context.Context, req api.QuotaSet) (api.Quota, error) {
	at := api.PathReq{Volume: req.Volume, Path: req.Path}
	p, err := find(ctx, h.volumes, at)
	if err != nil {
		return api.Quota{}, err
	}
	if err := p.v.Local.SetQuota(ctx, volumes.Admin, p.attr.Ino, local.Quota{Bytes: req.Bytes, Inodes: req.Inodes}); err != nil {
		return api.Quota{}, err
	}
	if err := h.meta.Sync(ctx); err != nil {
		return api.Quota{}, err
	}
	return h.showQuota(ctx, at)
}

func (h *pathAdmin) info(ctx context.Context, req api.PathReq) (api.Info, error) {
	p, err := find(ctx, h.volumes, req)
	if err != nil {
		return api.Info{}, err
	}
	_, effective, err := p.v.Local.EffectivePolicy(ctx, p.attr.Ino)
	if err != nil {
		return api.Info{}, err
	}
	out := api.Info{
		Path: p.path, Ino: p.attr.Serial(), Volume: p.name, Type: api.TypeName(p.attr.Type),
		Size: p.attr.Size, Used: p.attr.Used, Policy: effective.String(),
	}
	if p.attr.Type == fsapi.TypeDirectory {
		d, err := h.du(ctx, api.DuReq{Volume: req.Volume, Path: req.Path})
		out.Files, out.Dirs, out.Size, out.Used = d.Files, d.Dirs, d.Apparent, d.Bytes
		return out, err
	}
	chunks := map[fsapi.ChunkID]bool{}
	x, err := p.v.Local.Explain(ctx, p.attr.Ino)
	for i := range x.Extents {
		if x.Extents[i].Kind != fsapi.ExtentUnwritten {
			chunks[x.Extents[i].Chunk] = true
		}
	}
	out.Chunks = int64(len(chunks))
	return out, err
}

var extentNames = map[fsapi.ExtentKind]string{fsapi.ExtentData: "data", fsapi.ExtentInline: "inline", fsapi.ExtentUnwritten: "unwritten"}

// explain reports where each byte of a file is stored. It uses the chunk records, which are right even
// where an extent's hint is stale.
func (h *pathAdmin) explain(ctx context.Context, req api.PathReq) (api.Explain, error) {
	p, err := find(ctx, h.volumes, req)
	if err != nil {
		return api.Explain{}, err
	}
	if p.attr.Type != fsapi.TypeRegular {
		return api.Explain{}, fsapi.Errorf(fsapi.Invalid, "%s is not a regular file: it has no bytes of its own", p.path)
	}
	found, err := p.v.Local.Explain(ctx, p.attr.Ino)
	if err != nil {
		return api.Explain{}, err
	}
	out := api.Explain{
		Path: p.path, Ino: p.attr.Serial(), Size: found.Attr.Size, Used: found.Attr.Used, Policy: found.EffectivePolicy.String(), Dirty: found.DirtyBytes,
		Extents: []api.ExplainExtent{}, Segments: []api.ExplainSegment{},
	}
	if out.PolicyPending, err = h.meta.AwaitsRecheck(ctx, p.v.ID, p.attr.Ino); err != nil {
		return out, err
	}
	seen := map[fsapi.SegmentID]bool{}
	for i := range found.Extents {
		if err := h.explainExtent(ctx, p.v.ID, &found.Extents[i], &out, seen); err != nil {
			return out, err
		}
	}
	return out, nil
}

func (h *pathAdmin) explainExtent(ctx context.Context, vol fsapi.VolumeID, e *fsapi.Extent, out *api.Explain, seen map[fsapi.SegmentID]bool) error {
	x := api.ExplainExtent{Off: e.Off, Len: e.Len, Kind: extentNames[e.Kind], ChunkOff: e.ChunkOff, ChunkLen: e.ChunkLen}
	if e.Kind == fsapi.ExtentData {
		c, err := h.meta.Chunk(ctx, vol, e.Chunk)
		if err != nil {
			return err
		}
		x.Chunk, x.Segment, x.SegOff, x.StoredLen = e.Chunk.String(), c.Loc.Segment.String(), c.Loc.Offset, c.Loc.Length
		x.Journal = c.Loc.Segment.IsJournal()
		if !x.Journal && !seen[c.Loc.Segment] {
			seen[c.Loc.Segment] = true
			if err := h.explainSegment(ctx, c.Loc.Segment, out); err != nil {
				return err
			}
		}
	}
	out.Extents = append(out.Extents, x)
	return nil
}

func (h *pathAdmin) explainSegment(ctx context.Context, id fsapi.SegmentID, out *api.Explain) error {
	use, err := h.segmentUse(ctx, id)
	if err != nil {
		return err
	}
	x := api.ExplainSegment{
		ID: id.String(), Size: use.Size, LiveBytes: use.LiveBytes, WantedCopies: copiesText(use.Want),
		ToleratedFailures: survives(h.drives, h.upkeep, &use.Segment),
	}
	for i := range use.Copies {
		x.Copies = append(x.Copies, h.explainCopy(&use.Copies[i]))
	}
	if !use.MatchesPolicy() && use.Condemned.IsZero() {
		p, err := h.meta.PendingOf(ctx, id)
		if err != nil {
			return err
		}
		one := pendingText(h.upkeep, p, &use.Segment)
		x.Pending = &one
	}
	out.Segments = append(out.Segments, x)
	return nil
}

func (h *pathAdmin) explainCopy(c *fsapi.Placement) api.ExplainCopy {
	x := api.ExplainCopy{Tier: c.Tier, Layout: fmt.Sprint(len(c.Drives)), Drives: []string{}, Verified: OptionalTime(c.Verified)}
	if c.Sharded() {
		x.Layout = fmt.Sprintf("%d+%d", c.K, c.M)
	}
	for _, d := range c.Drives {
		name := ""
		if d != 0 {
			name = h.drives.Label(d)
		}
		x.Drives = append(x.Drives, name)
	}
	return x
}

// survives returns how many disk failures a segment tolerates now, or -1 if it is unreadable.
func survives(table *drives.Table, u *upkeep.Upkeep, seg *fsapi.Segment) int {
	return tolerance.Failures(seg.Copies, blob.Uncounted(table.Set).Or(u.Damage().Confirmed(seg.ID)...), blob.Disks(table.Set))
}

// segmentUse returns a segment's record with its live bytes, by scanning from the ID just below.
func (h *pathAdmin) segmentUse(ctx context.Context, id fsapi.SegmentID) (use meta.SegmentUse, err error) {
	before := id
	for i := len(before) - 1; i >= 0; i-- {
		if before[i]--; before[i] != 0xff {
			break
		}
	}
	err = h.meta.Segments(ctx, before, func(u meta.SegmentUse) bool {
		use = u
		return false
	})
	if err == nil && use.ID != id {
		err = fsapi.Errorf(fsapi.NotExist, "segment %v has no record", id)
	}
	return use, err
}

// eachFile calls fn for the regular files at and below p.
func (h *pathAdmin) eachFile(ctx context.Context, p resolvedPath, fn func(*fsapi.Attr) error) error {
	return treeWalk{fs: p.v.Local, visit: func(a *fsapi.Attr) error {
		if a.Type != fsapi.TypeRegular {
			return nil
		}
		return fn(a)
	}}.run(ctx, p.attr)
}
