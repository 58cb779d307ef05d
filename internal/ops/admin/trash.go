package admin

import (
	"cmp"
	"context"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// trashAdmin lists, restores and empties the trash.
type trashAdmin struct {
	meta    *meta.Store
	users   *iam.Table
	volumes *volumes.Table
	access  *access.Checker
}

func (h *trashAdmin) listTrash(ctx context.Context, req api.TrashList) (api.Trash, error) {
	if req.Deletions || req.ID != "" || req.After != "" {
		return h.listDeletions(ctx, req)
	}
	if rest.IsNonAdminUser(ctx) {
		return h.listOwn(ctx, req)
	}
	out := api.Trash{Entries: []api.TrashEntry{}}
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	limit := req.Limit
	if limit <= 0 {
		limit = 1000
	}
	if req.Trees || req.Path != "" || req.Ino != 0 {
		return h.listTrees(ctx, v, local.TrashQuery{Ino: fsapi.Ino(req.Ino), Path: req.Path, Limit: limit})
	}
	entries, more, err := v.Local.Trash(ctx, limit)
	if err != nil {
		return out, err
	}
	out.More = more
	names := h.userNames()
	for i := range entries {
		out.Entries = append(out.Entries, trashEntry(&entries[i], names))
	}
	return out, nil
}

func (h *trashAdmin) listTrees(ctx context.Context, v *volumes.Volume, q local.TrashQuery) (api.Trash, error) {
	list, more, err := v.Local.TrashedTrees(ctx, q)
	out := api.Trash{Entries: []api.TrashEntry{}, More: more}
	names := h.userNames()
	for i := range list {
		e := trashEntry(&list[i].TrashEntry, names)
		e.Entries, e.Bytes = list[i].Entries, list[i].Bytes
		out.Entries = append(out.Entries, e)
	}
	return out, err
}

// ownVolume returns a volume of this metadata group, and a view of it with the calling member's rights.
func (h *trashAdmin) ownVolume(ctx context.Context, name string) (*volumes.Volume, *access.View, error) {
	if as := rest.DelegatedVolume(ctx); as != "" {
		v, err := h.volumes.Get(name)
		if err != nil {
			return nil, nil, err
		}
		return v, access.StandaloneView(rest.PrincipalOf(ctx), v.Served, as), nil
	}
	view, err := h.access.Open(rest.PrincipalOf(ctx), name)
	if err != nil {
		return nil, nil, err
	}
	v, err := h.volumes.Get(name)
	return v, view, err
}

// maxOwnEntries limits a member's listing of the trash.
const maxOwnEntries = 10_000

// listOwn lists the entries that the calling member may restore. It reveals nothing about others: totals exclude
// them, and another user's path yields an empty list.
func (h *trashAdmin) listOwn(ctx context.Context, req api.TrashList) (api.Trash, error) {
	v, view, err := h.ownVolume(ctx, req.Volume)
	if err != nil {
		return api.Trash{}, err
	}
	if req.Ino != 0 {
		return api.Trash{}, fsapi.Errorf(fsapi.Invalid, "name the directory by its path")
	}
	within := strings.TrimSuffix(path.Clean("/"+req.Path), "/") + "/"
	return h.listTrees(ctx, v, local.TrashQuery{Limit: min(req.Limit, maxOwnEntries), Filter: func(e *local.TrashEntry) bool {
		at := "/" + strings.TrimPrefix(e.Path, "/")
		named := at+"/" == within && e.Attr.Type != fsapi.TypeDirectory
		return (named || strings.HasPrefix(at, within)) && access.TrashOf(view).MayRestore(ctx, deleted(ctx, v, e), "") == nil
	}})
}

// restoreOwn restores an entry for a member. A directory can only return to its original path, where the access
// policies that deny parts of it still apply.
func (h *trashAdmin) restoreOwn(ctx context.Context, req api.TrashRestore, q local.Undelete) (api.TrashRestored, error) {
	v, view, err := h.ownVolume(ctx, req.Volume)
	if err != nil {
		return api.TrashRestored{}, err
	}
	if q.IncludeEarlier {
		return api.TrashRestored{}, fsapi.Errorf(fsapi.Access, "only an administrator restores with --all: restore the entries one by one")
	}
	if q.To != "" {
		q.To = path.Clean("/" + q.To)
		if err := view.May(ctx, q.To, false, access.PutObject); err != nil {
			return api.TrashRestored{}, fsapi.InField("to", err)
		}
		if _, err := plainWalk(ctx, view, volumes.Admin, path.Dir(q.To)); err != nil { // Undelete would create missing parents
			return api.TrashRestored{}, fsapi.InField("to", err)
		}
	}
	q.Filter = restorable(ctx, v, view)
	q.MayRename = func(e *local.TrashEntry, to string) error {
		if e.Attr.Type == fsapi.TypeDirectory {
			return fsapi.Errorf(fsapi.Exist, "a folder comes back to where it was, and /%s exists: rename that first", e.Path)
		}
		if err := view.May(ctx, to, false, access.PutObject); err != nil {
			return err
		}
		return access.TrashOf(view).MayRestore(ctx, deleted(ctx, v, e), to)
	}
	q.Authorize = func(e *local.TrashEntry) error {
		if e == nil || access.TrashOf(view).MayRestore(ctx, deleted(ctx, v, e), q.To) != nil {
			return fsapi.Errorf(fsapi.NotExist, "that is not in your trash (strake trash list shows what is)")
		}
		if q.To != "" && e.Attr.Type == fsapi.TypeDirectory {
			return fsapi.Errorf(fsapi.Invalid, "a folder comes back to where it was: restore it, and then move it")
		}
		return nil
	}
	unlock, err := access.TrashOf(view).Lock(ctx)
	if err != nil {
		return api.TrashRestored{}, err
	}
	defer unlock()
	q.StopAt = func(e *local.TrashEntry) bool { return access.TrashOf(view).Exposes(ctx, deleted(ctx, v, e)) }
	c := rest.UserOf(ctx).As(volumes.Admin.Door.Name)
	c.Unprivileged = true
	return h.undelete(ctx, v, c, q)
}

// restorable returns a filter for the entries that the member of a view may see and restore.
func restorable(ctx context.Context, v *volumes.Volume, view *access.View) func(*local.TrashEntry) bool {
	return func(e *local.TrashEntry) bool {
		return access.TrashOf(view).MayRestore(ctx, deleted(ctx, v, e), "") == nil
	}
}

// deleted converts a trash entry for the checks of package access.
func deleted(ctx context.Context, v *volumes.Volume, e *local.TrashEntry) *access.Deleted {
	d := &access.Deleted{Path: e.Path, Dir: e.Parent, Attr: &e.Attr, At: e.Deleted, IsName: e.IsRemovedLink}
	if e.IsRemovedLink {
		if last, err := v.Local.TrashEntry(ctx, e.Ino); err == nil { // otherwise access is checked at the file's current path, if any
			d.Last = deleted(ctx, v, last)
		}
	}
	return d
}

// userNames maps the account numbers of the users who exist now to their names.
func (h *trashAdmin) userNames() map[uint64]string {
	names := map[uint64]string{}
	for _, u := range h.users.Users() {
		names[iam.AccountNumber(h.users.Account(u.Name))] = u.Name
	}
	return names
}

func trashEntry(e *local.TrashEntry, userNames map[uint64]string) api.TrashEntry {
	t := api.TrashEntry{
		Ino: uint64(e.Ino), Path: "/" + strings.TrimPrefix(e.Path, "/"), Type: api.TypeName(e.Attr.Type), Size: e.Attr.Size,
		Deleted: e.Deleted, Expires: e.Expires, UserName: userNames[e.Account], Door: vfs.DoorDisplayName(e.Door), Link: e.IsRemovedLink,
		Replaced: e.Replaced,
	}
	if e.HasUser {
		t.User = &e.User
	}
	return t
}

func (h *trashAdmin) restoreTrash(ctx context.Context, req api.TrashRestore) (api.TrashRestored, error) {
	q := local.Undelete{Ino: fsapi.Ino(req.Ino), Path: req.Path, DeletedBefore: req.Before, To: req.To, IncludeEarlier: req.All, KeepBoth: req.KeepBoth}
	var err error
	switch {
	case len(req.IDs) == 0 && (req.Ino == 0) == (req.Path == ""):
		err = fsapi.Errorf(fsapi.Invalid, "say what to restore: its path, or its inode number as the list of the trash has it")
	case len(req.IDs) == 0:
	case req.Ino != 0 || req.Path != "" || req.To != "" || req.All || !req.Before.IsZero():
		err = fsapi.Errorf(fsapi.Invalid, "an id says exactly what to restore, and it returns to where it was: give no path, inode, destination, age or --all with it")
	default:
		q.IDs, err = parseDeletionIDs(req.IDs)
	}
	if err != nil {
		return api.TrashRestored{}, err
	}
	if rest.IsNonAdminUser(ctx) {
		return h.restoreOwn(ctx, req, q)
	}
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.TrashRestored{}, err
	}
	return h.undelete(ctx, v, volumes.Admin, q)
}

func (h *trashAdmin) undelete(ctx context.Context, v *volumes.Volume, c *fsapi.Cred, q local.Undelete) (api.TrashRestored, error) {
	oldest, _, _ := v.Local.Trash(ctx, 1) // the restore reports an error
	r, err := v.Local.Undelete(ctx, c, q)
	v.Served.Publish(ctx, volumes.Admin.Door.Name)
	if err != nil {
		return api.TrashRestored{}, err
	}
	if len(oldest) > 0 {
		h.volumes.NoteRestore(ctx, oldest[0].Deleted)
	}
	out := api.TrashRestored{Volume: v.Name(), Path: r.Path, Entries: r.Entries, Skipped: r.Skipped}
	if r.Missing.Count > 0 {
		out.Missing, out.MissingPaths, out.MissingReason = r.Missing.Count, r.Missing.Paths, missingReasons[r.Missing.Cause]
	}
	for _, f := range r.Failed {
		out.Failed = append(out.Failed, api.TrashFailure{Path: f.Path, Kind: fsapi.KindOf(f.Err).Error(), Message: f.Err.Error()})
	}
	return out, h.meta.Sync(ctx)
}

// missingReasons has the values of api.TrashRestored.MissingReason.
var missingReasons = map[meta.EvictionCause]string{
	meta.EvictedByRequest: "emptied", meta.EvictedForSpace: "space", meta.EvictedByQuota: "quota", meta.EvictedByAge: "expired",
}

func (h *trashAdmin) emptyTrash(ctx context.Context, req api.TrashEmpty) (api.Count, error) {
	// Only one selector takes effect, so a combination would delete entries that another one excludes.
	byIno, byPath, byAge := req.Ino != 0, req.Path != "", !req.Before.IsZero()
	if byIno && byPath || byAge && (byIno || byPath) {
		return api.Count{}, fsapi.Errorf(fsapi.Invalid, "nothing was deleted: give only one of a path, an inode (--ino) and an age (--older-than)")
	}
	if rest.IsNonAdminUser(ctx) {
		return h.emptyOwn(ctx, req)
	}
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.Count{}, err
	}
	var count int
	if req.Path != "" {
		count, err = v.Local.PurgeTrash(ctx, local.TrashPurge{Path: req.Path})
	} else {
		count, err = v.Local.EmptyTrash(ctx, fsapi.Ino(req.Ino), req.Before)
	}
	if err != nil {
		return api.Count{}, err
	}
	return api.Count{Count: int64(count)}, meta.IgnoreQueued(h.meta.Sync(ctx))
}

// emptyOwn purges those entries of listOwn that were in the member's private folder.
func (h *trashAdmin) emptyOwn(ctx context.Context, req api.TrashEmpty) (api.Count, error) {
	v, view, err := h.ownVolume(ctx, req.Volume)
	if err != nil {
		return api.Count{}, err
	}
	q := local.TrashPurge{Ino: fsapi.Ino(req.Ino), Before: req.Before, Filter: func(e *local.TrashEntry) bool {
		return access.TrashOf(view).MayPurge(ctx, deleted(ctx, v, e)) == nil
	}}
	if req.Path != "" {
		q.Path = path.Clean("/" + req.Path)
	}
	// Reject a caller who may not purge anything there, before the expensive scan of the trash.
	if err := access.TrashOf(view).MayPurgeAt(ctx, cmp.Or(q.Path, homePath(rest.UserOf(ctx).Name)+"/*"), false); err != nil {
		return api.Count{}, err
	}
	count, err := v.Local.PurgeTrash(ctx, q)
	if err != nil {
		return api.Count{}, err
	}
	return api.Count{Count: int64(count)}, meta.IgnoreQueued(h.meta.Sync(ctx))
}
