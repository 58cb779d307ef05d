package rest

import (
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/vfs"
)

// serveSpace answers with the figures that df and WebDAV show at a path. Unlike the administration of quotas, it is open
// to everybody who may see the path.
func (d *Door) serveSpace(w http.ResponseWriter, r *http.Request, q apiv1.VolumeQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	a, err := vfs.Walk(r.Context(), t.fs, cred, t.path, true)
	if err != nil {
		return err
	}
	s, err := t.fs.Statfs(r.Context(), a.Ino)
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, api.Space{TotalBytes: s.Total, UsedBytes: s.Used, AvailBytes: s.Avail})
}
