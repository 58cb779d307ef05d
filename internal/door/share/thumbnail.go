package share

import (
	"bytes"
	"errors"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/thumbnail"
)

// thumbnail answers with the thumbnail of a file, unless it returns an error. Opening the file checks the link's right
// to read it, also if the thumbnail is cached.
func (d *Door) thumbnail(w http.ResponseWriter, r *http.Request, p *resource) error {
	f, a, err := httpdoor.OpenContent(r.Context(), p.fs, cred, p.attr.Ino, thumbnail.OpenFlags)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // nothing was written
	o := &thumbnail.Original{Volume: p.link.Volume, File: f, Attr: a}
	image, err := d.o.Thumbnails.Get(r.Context(), o, thumbnail.Small)
	switch {
	case errors.Is(err, thumbnail.ErrNone): // hide the cause, which may reveal the server's setup
		http.Error(w, "This file has no thumbnail.", http.StatusUnprocessableEntity)
	case errors.Is(err, fsapi.Busy), errors.Is(err, fsapi.Interrupted): // common while scrolling, so not logged
		http.Error(w, "The thumbnail cannot be made now. Try again later.", http.StatusServiceUnavailable)
	case err != nil:
		return err
	default:
		httpdoor.SetType(w.Header(), "image/jpeg")
		w.Header().Set("ETag", `W/"`+d.o.Thumbnails.Tag(o, thumbnail.Small)+`"`)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(image))
	}
	return nil
}
