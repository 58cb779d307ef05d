package rest

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/thumbnail"
	"github.com/strakefs/strake/internal/vfs"
)

func (d *Door) thumbnailEndpoint() Endpoint {
	return httpEndpoint(apiv1.Thumbnail, RoleRead,
		httpSpec{headers: []string{"If-None-Match"}, response: "image/jpeg", statuses: []int{http.StatusOK, http.StatusNotModified}},
		d.serveThumbnail).VolumeScoped().AllowConfined()
}

// serveThumbnail sends a preview of a picture. It opens the original even on a cache hit, which checks the caller's
// permission without reading content.
func (d *Door) serveThumbnail(w http.ResponseWriter, r *http.Request, q apiv1.ThumbnailQuery) error {
	size := cmp.Or(thumbnail.Size(q.Size), thumbnail.Small)
	if size != thumbnail.Small && size != thumbnail.Screen {
		return fsapi.Errorf(fsapi.Invalid, "size=%s is not known: there are %s and %s", size, thumbnail.Small, thumbnail.Screen)
	}
	if d.o.Thumbnails == nil {
		return fsapi.Errorf(fsapi.NotSupported, "this server makes no thumbnails")
	}
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	known, err := parseETagList(r.Header, "If-None-Match")
	if err != nil {
		return err
	}
	return t.withOpenFile(r.Context(), thumbnail.OpenFlags, func(f vfs.File, a *fsapi.Attr) error {
		return d.sendThumbnail(r.Context(), w, t.path, &thumbnail.Original{Volume: t.volume, File: f, Attr: *a}, size, known)
	})
}

// sendThumbnail sends the preview, or 304 if its tag is in known.
func (d *Door) sendThumbnail(ctx context.Context, w http.ResponseWriter, path string, o *thumbnail.Original, size thumbnail.Size,
	known *etagList,
) error {
	h, tag := w.Header(), `W/"`+d.o.Thumbnails.Tag(o, size)+`"` // weak: with more memory the same picture may get more detail
	h.Set("Cache-Control", "private, no-cache")
	if known != nil && known.matches(tag[2:], true) {
		h.Set("ETag", tag)
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	image, err := d.o.Thumbnails.Get(ctx, o, size)
	switch {
	case errors.Is(err, thumbnail.ErrNone):
		return &statusError{http.StatusUnprocessableEntity, fsapi.Errorf(fsapi.Invalid, "%s has %v", path, err)}
	case errors.Is(err, fsapi.Busy):
		return &statusError{http.StatusServiceUnavailable, err}
	case err != nil:
		return err
	}
	httpdoor.SetType(h, "image/jpeg")
	h.Set("ETag", tag)
	h.Set("Content-Length", strconv.Itoa(len(image)))
	if _, err := w.Write(image); err != nil {
		return &abortError{err}
	}
	return nil
}
