package rest

import (
	"context"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// versionEndpoints returns the endpoints that list, read and restore earlier versions of a file.
func (d *Door) versionEndpoints() []Endpoint {
	return []Endpoint{
		JSON("GET", "/v1/versions", RoleRead, "The earlier versions of a file, from snapshots and from S3's versioning, the newest first.", d.listVersions).VolumeScoped().AllowConfined(),
		httpEndpoint[api.FileVersionReq, api.Empty]("GET", "/v1/versions/content", RoleRead, "Read an earlier version of a file, or parts of it.",
			httpSpec{headers: readHeaders, response: "*/*", statuses: []int{http.StatusOK, http.StatusPartialContent, http.StatusNotModified}}, d.getVersion).VolumeScoped().AllowConfined(),
		JSON("POST", "/v1/versions/restore", RoleWrite, "Restore an earlier version as a copy beside the file, with its date in the name.", d.restoreVersion).VolumeScoped().AllowConfined(),
	}
}

// viewWithSnapshots opens a volume with the caller's permissions and lists its snapshots.
func (d *Door) viewWithSnapshots(ctx context.Context, volume string) (*access.View, []vfs.Snapshot, error) {
	fs, err := d.openView(ctx, volume)
	if err != nil || d.o.Snapshots == nil {
		return fs, nil, err
	}
	if d.inOtherGroup(fs.Volume()) {
		return nil, nil, fsapi.Errorf(fsapi.NotSupported, "another metadata group keeps volume %s: ask an administrator for earlier versions of its files", fs.Volume())
	}
	snapshots, err := d.o.Snapshots(ctx, fs.Volume())
	return fs, snapshots, err
}

func (d *Door) listVersions(ctx context.Context, req api.PathReq) (api.FileVersions, error) {
	out := api.FileVersions{Versions: []api.FileVersion{}}
	fs, snapshots, err := d.viewWithSnapshots(ctx, req.Volume)
	if err != nil {
		return out, err
	}
	list, err := fs.Versions(ctx, cred, req.Path, snapshots)
	for i := range list {
		v := &list[i]
		out.Versions = append(out.Versions, api.FileVersion{ID: v.ID, Snapshot: v.Snapshot, Size: v.Attr.Size, Mtime: api.ClampTime(v.Attr.Mtime)})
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
