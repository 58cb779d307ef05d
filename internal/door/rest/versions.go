package rest

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// Snapshots gives access to the snapshots of volumes in all metadata groups.
type Snapshots interface {
	// Snapshots lists the snapshots of a volume, oldest first.
	Snapshots(ctx context.Context, volume string) ([]vfs.Snapshot, error)
	// TakeUndoSnapshot takes the snapshot that undoes a user's restore from source, or returns fsapi.Busy at its limits.
	TakeUndoSnapshot(ctx context.Context, volume, user string, source *vfs.Snapshot) (vfs.Snapshot, error)
}

// versionEndpoints returns the endpoints that list, read and restore earlier versions of a file or folder.
func (d *Door) versionEndpoints() []Endpoint {
	return []Endpoint{
		JSON(apiv1.ListVersions, RoleRead, d.listVersions).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.ReadVersion, RoleRead, readSpec, d.getVersion).VolumeScoped().AllowConfined(),
		JSON(apiv1.RestoreVersion, RoleWrite, d.restoreVersion).VolumeScoped().AllowConfined(),
		Stream(apiv1.RestoreFolder, RoleWrite, api.CopyFailed, d.restoreFolder).VolumeScoped().AllowConfined(),
	}
}

// viewWithSnapshots opens a volume with the caller's permissions and lists its snapshots.
func (d *Door) viewWithSnapshots(ctx context.Context, volume string) (*access.View, []vfs.Snapshot, error) {
	fs, err := d.openView(ctx, volume)
	if err != nil || d.o.Snapshots == nil {
		return fs, nil, err
	}
	snapshots, err := d.o.Snapshots.Snapshots(ctx, fs.Volume())
	return fs, snapshots, err
}

func (d *Door) listVersions(ctx context.Context, req api.PathReq) (api.FileVersions, error) {
	out := api.FileVersions{Versions: []api.FileVersion{}}
	fs, snapshots, err := d.viewWithSnapshots(ctx, req.Volume)
	if err != nil {
		return out, err
	}
	states, err := access.FoldersOf(fs).Versions(ctx, cred, req.Path, snapshots)
	if err != nil {
		return out, err
	}
	for i := range states {
		s := &states[i].Snapshot
		out.Folder = append(out.Folder, api.FolderVersion{ID: states[i].ID, Taken: s.Created, Undo: s.IsUndo()})
	}
	list, err := fs.Versions(ctx, cred, req.Path, snapshots)
	if len(states) > 0 && errors.Is(err, fsapi.Access) { // a right to all that is in a folder need not cover its own name
		return out, nil
	}
	for i := range list {
		v := &list[i]
		out.Versions = append(out.Versions, api.FileVersion{
			ID: v.ID, Snapshot: v.Snapshot, Path: v.Path, Size: v.Attr.Size, Mtime: api.ClampTime(v.Attr.Mtime),
		})
	}
	return out, err
}

func (d *Door) getVersion(w http.ResponseWriter, r *http.Request, q api.FileVersionReq) error {
	ctx := r.Context()
	fs, snapshots, err := d.viewWithSnapshots(ctx, q.Volume)
	if err != nil {
		return err
	}
	ctx, done := d.o.Access.HoldWhile(ctx, PrincipalOf(ctx), func(ctx context.Context, _ *Grant) error {
		return fs.May(ctx, q.Path, false, access.GetObject)
	})
	defer done()
	defer httpdoor.AbortOnRevoke(ctx, w)()
	f, err := fs.OpenVersion(ctx, cred, q.Path, q.ID, snapshots)
	if err != nil {
		return err
	}
	defer closeFile(f)
	a, err := f.Attr(ctx)
	if err != nil {
		return err
	}
	return sendFile(w, r.WithContext(ctx), &target{fs, fs.Volume(), q.Path}, f, &a)
}

func (d *Door) restoreVersion(ctx context.Context, req api.FileVersionReq) (api.FileVersionRestored, error) {
	fs, snapshots, err := d.viewWithSnapshots(ctx, req.Volume)
	if err != nil {
		return api.FileVersionRestored{}, err
	}
	path, err := fs.RestoreVersion(ctx, cred, req.Path, req.ID, snapshots)
	return api.FileVersionRestored{Path: path}, err
}

// progressInterval is the least time between two events of a restore.
const progressInterval = 200 * time.Millisecond

func (d *Door) restoreFolder(ctx context.Context, req api.FileVersionReq, emit func(api.CopyEvent) error) error {
	fs, snapshots, err := d.viewWithSnapshots(ctx, req.Volume)
	if err != nil {
		return err
	}
	user := "(token)" // all tokens share one allowance; no user has this name
	if who := UserOf(ctx); who != nil {
		user = who.Name
	}
	event := func(r *access.FolderRestored) api.CopyEvent {
		return api.CopyEvent{Examined: r.Visited, Changed: r.Changed, Removed: r.Removed, UndoSnapshot: r.Undo}
	}
	var sent time.Time
	done, err := access.FoldersOf(fs).Restore(ctx, cred, access.FolderRestore{
		Path: req.Path, ID: req.ID, Snapshots: snapshots,
		TakeUndo: func(ctx context.Context, source *vfs.Snapshot) (vfs.Snapshot, error) {
			sent = time.Time{} // the caller learns of the undo before anything changes
			return d.o.Snapshots.TakeUndoSnapshot(ctx, fs.Volume(), user, source)
		},
		Progress: func(r *access.FolderRestored) {
			if r.Undo != "" && time.Since(sent) >= progressInterval {
				sent = time.Now()
				_ = emit(event(r)) // if the caller is gone, ctx ends
			}
		},
	})
	if err != nil {
		return err
	}
	last := event(&done)
	last.Skipped, last.Denied, last.End = done.Retained, done.Denied, true
	last.Written = done.Written
	return emit(last)
}
