package admin

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// This file lists and purges the trash by deletion.

// maxDeletionIDs limits the entries that one request names.
const maxDeletionIDs = 1000

func parseDeletionIDs(texts []string) (ids []local.DeletionID, err error) {
	if len(texts) == 0 || len(texts) > maxDeletionIDs {
		return nil, fsapi.Errorf(fsapi.Invalid, "ids has %d entries: name from 1 to %d in a request", len(texts), maxDeletionIDs)
	}
	ids = make([]local.DeletionID, len(texts))
	for i := 0; i < len(ids) && err == nil; i++ {
		ids[i], err = local.ParseDeletionID(texts[i])
	}
	return ids, err
}

// callersVolume is ownVolume for a member. An administrator needs no view, and gets nil.
func (h *trashAdmin) callersVolume(ctx context.Context, name string) (*volumes.Volume, *access.View, error) {
	if rest.IsNonAdminUser(ctx) {
		return h.ownVolume(ctx, name)
	}
	v, err := h.volumes.Get(name)
	return v, nil, err
}

func (h *trashAdmin) listDeletions(ctx context.Context, req api.TrashList) (api.Trash, error) {
	out := api.Trash{Entries: []api.TrashEntry{}}
	v, view, err := h.callersVolume(ctx, req.Volume)
	if err != nil {
		return out, err
	}
	q := local.DeletionQuery{TrashQuery: local.TrashQuery{Ino: fsapi.Ino(req.Ino), Path: req.Path, Limit: req.Limit}, After: req.After}
	if req.ID != "" {
		if q.Open, err = local.ParseDeletionID(req.ID); err != nil {
			return out, err
		}
	}
	if view != nil {
		q.Filter, q.Limit = restorable(ctx, v, view), min(q.Limit, maxOwnEntries)
	}
	list, next, err := v.Local.Deletions(ctx, q)
	if k := fsapi.KindOf(err); view != nil && req.ID == "" && (k == fsapi.NotExist || k == fsapi.NotDir || k == fsapi.Loop) {
		return out, nil // as for another user's path, whose existence must not show
	}
	out.Next, out.More = next, next != ""
	names := h.userNames()
	for _, d := range list {
		e := trashEntry(&d.TrashEntry, names)
		e.ID, e.Entries, e.Bytes = d.ID.String(), d.Entries-1, d.Bytes
		if d.Trees > 1 {
			e.Type, e.Path, e.Items, e.Entries, e.Size, e.Ino, e.Link = api.TypeSelection, d.Dir, d.Trees, d.Entries, d.Bytes, 0, false
			for _, p := range d.Paths {
				e.Names = append(e.Names, strings.TrimPrefix(p[len(d.Dir):], "/"))
			}
		}
		out.Entries = append(out.Entries, e)
	}
	return out, err
}

func (h *trashAdmin) purgeTrash(ctx context.Context, req api.TrashPurge) (api.Count, error) {
	ids, err := parseDeletionIDs(req.IDs)
	if err != nil {
		return api.Count{}, err
	}
	v, view, err := h.callersVolume(ctx, req.Volume)
	if err != nil {
		return api.Count{}, err
	}
	var visible func(*local.TrashEntry) bool
	var authorize func(*local.TrashEntry) error
	if view != nil {
		visible = restorable(ctx, v, view)
		authorize = func(e *local.TrashEntry) error { return access.TrashOf(view).MayPurge(ctx, deleted(ctx, v, e)) }
	}
	count, err := v.Local.PurgeDeletions(ctx, ids, visible, authorize)
	if err != nil {
		return api.Count{}, err
	}
	return api.Count{Count: int64(count)}, meta.IgnoreQueued(h.meta.Sync(ctx))
}
