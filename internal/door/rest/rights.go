package rest

import (
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// probeName stands for an arbitrary entry of a directory when access policies are evaluated.
const probeName = "/new"

// The permissions of vfs.FS.Access.
const (
	modeRead  = 4
	modeWrite = 2
)

// serveRights reports what the caller may do with a path, so that the console can hide other actions. It is advisory:
// each operation is still checked.
func (d *Door) serveRights(w http.ResponseWriter, r *http.Request, q apiv1.VolumeQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	ctx := r.Context()
	a, err := vfs.Walk(ctx, t.fs, cred, t.path, true)
	if err != nil {
		return err
	}
	if a.Ino >= fsapi.FirstVirtualIno { // a snapshot does not change
		return writeJSON(w, http.StatusOK, api.Rights{List: a.Type == fsapi.TypeDirectory, Read: true})
	}
	path, err := vfs.PathOf(ctx, t.fs, a.Ino)
	if errors.Is(err, fsapi.NotExist) {
		path, err = t.path, nil
	}
	if err != nil {
		return err
	}
	modes := func(want uint32) bool { return t.fs.Access(ctx, cred, a.Ino, want) == nil }
	out, dir := api.Rights{}, a.Type == fsapi.TypeDirectory
	if dir {
		out.List = t.fs.May(ctx, path, true, access.ListBucket) == nil
		path += probeName
	}
	may := func(action string) bool { return t.fs.May(ctx, path, false, action) == nil }
	out.Read = may(access.GetObject) && modes(modeRead)
	out.Write = may(access.PutObject) && modes(modeWrite)
	out.Delete = may(access.DeleteObject) && (!dir || modes(modeWrite))
	out.Keeps = access.TrashOf(t.fs).Keeps(ctx, a.Ino)
	return writeJSON(w, http.StatusOK, out)
}
