package rest

import (
	"cmp"
	"mime"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// serveArchive streams a directory as a zip file. An error aborts the connection, so that a truncated archive never
// looks complete.
func (d *Door) serveArchive(w http.ResponseWriter, r *http.Request, q volumeQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	a, err := vfs.Walk(r.Context(), t.fs, cred, t.path, true)
	if err != nil {
		return err
	}
	if a.Type != fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotDir, "%s is not a directory: GET /v1/files/%s reads it", t.path, t.path)
	}
	name := cmp.Or(baseName(strings.TrimRight(t.path, "/")), t.volume)
	w.Header().Set("Content-Type", "application/zip")
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": strings.ToValidUTF8(name, "_") + ".zip"}))
	if r.Method == http.MethodHead {
		return nil
	}
	if err := httpdoor.Zip(r.Context(), w, t.fs, cred, a.Ino, name); err != nil {
		return &abortError{err}
	}
	return nil
}
