package admin

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// trashAdmin lists, restores and empties the trash.
type trashAdmin struct {
	meta    *meta.Store
	volumes *volumes.Table
}

func (h *trashAdmin) listTrash(ctx context.Context, req api.TrashList) (api.Trash, error) {
	out := api.Trash{Entries: []api.TrashEntry{}}
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	limit := req.Limit
	if limit <= 0 {
		limit = 1000
	}
	if req.Thrown || req.Path != "" || req.Ino != 0 {
		list, more, err := v.Local.Thrown(ctx, local.ThrownQuery{Ino: fsapi.Ino(req.Ino), Path: req.Path, Limit: limit})
		for i := range list {
			e := trashEntry(&list[i].TrashEntry)
			e.Entries, e.Bytes = list[i].Entries, list[i].Bytes
			out.Entries = append(out.Entries, e)
		}
		out.More = more
		return out, err
	}
	entries, more, err := v.Local.Trash(ctx, limit)
	if err != nil {
		return out, err
	}
	out.More = more
	for i := range entries {
		out.Entries = append(out.Entries, trashEntry(&entries[i]))
	}
	return out, nil
}

func trashEntry(e *local.TrashEntry) api.TrashEntry {
	t := api.TrashEntry{
		Ino: uint64(e.Ino), Path: "/" + strings.TrimPrefix(e.Path, "/"), Type: api.TypeName(e.Attr.Type), Size: e.Attr.Size,
		Deleted: e.Deleted, Expires: e.Expires, Door: vfs.ShownDoor(e.Door), Link: e.Unlinked,
	}
	if e.HasUser {
		t.User = &e.User
	}
	return t
}

func (h *trashAdmin) restoreTrash(ctx context.Context, req api.TrashRestore) (api.TrashRestored, error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.TrashRestored{}, err
	}
	if (req.Ino == 0) == (req.Path == "") {
		return api.TrashRestored{}, fsapi.Errorf(fsapi.Invalid, "say what to restore: its path, or its inode number as the list of the trash has it")
	}
	r, err := v.Local.Undelete(ctx, volumes.Admin, local.Undelete{Ino: fsapi.Ino(req.Ino), Path: req.Path, Before: req.Before, To: req.To, All: req.All})
	v.Served.Publish(ctx, volumes.Admin.Door)
	if err != nil {
		return api.TrashRestored{}, err
	}
	return api.TrashRestored{Volume: v.Name(), Path: r.Path, Entries: r.Entries, Left: r.Left}, h.meta.Sync(ctx)
}

func (h *trashAdmin) emptyTrash(ctx context.Context, req api.TrashEmpty) (api.Count, error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.Count{}, err
	}
	var count int
	if req.Path != "" {
		count, err = v.Local.EmptyThrown(ctx, req.Path)
	} else {
		count, err = v.Local.EmptyTrash(ctx, fsapi.Ino(req.Ino), req.Before)
	}
	if err != nil {
		return api.Count{}, err
	}
	return api.Count{Count: int64(count)}, h.meta.Sync(ctx)
}
