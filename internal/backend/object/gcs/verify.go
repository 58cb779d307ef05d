package gcs

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// verify reports whether a response is that of Cloud Storage to its request: see provider.NewClient. Emulators send no
// request ID.
func verify(r *provider.Response) bool {
	identified, query := r.Has("X-Guploader-Uploadid"), r.Request.URL.Query()
	switch method := r.Request.Method; {
	case r.StatusCode == http.StatusNotFound && method != http.MethodPut: // a download's errors are plain text
		return parseDocument(r.Text()).reason() == "notFound" || identified && bytes.Contains(r.Text(), []byte("No such object"))
	case r.StatusCode >= http.StatusBadRequest:
		return identified || len(parseDocument(r.Text()).Error.Errors) > 0
	case r.StatusCode >= http.StatusMultipleChoices: // 308 acknowledges a part; it has no Range if nothing has arrived
		return r.StatusCode == http.StatusPermanentRedirect && method == http.MethodPut && (identified || r.Has("Range"))
	case method == http.MethodDelete:
		return identified && r.StatusCode == http.StatusNoContent
	case query.Get("alt") == "media":
		return r.Has("X-Goog-Generation") && !provider.IsHTML(r.Header)
	case method == http.MethodPost && query.Get("uploadType") == "resumable":
		return strings.Contains(r.Header.Get("Location"), "upload_id=")
	case query.Has("prefix"):
		return parseDocument(r.Text()).Kind == "storage#objects"
	case query.Get("fields") == settingsFields:
		return parseDocument(r.Text()).Kind == "storage#bucket"
	}
	return parseDocument(r.Text()).Generation != ""
}

// document holds the fields by which responses are recognized.
type document struct {
	Kind, Generation string
	Error            struct {
		Message string
		Errors  []struct{ Reason string }
	}
}

// parseDocument returns the zero document unless text is complete JSON.
func parseDocument(text []byte) (d document) {
	if json.Unmarshal(text, &d) != nil {
		return document{}
	}
	return d
}

// reason returns the code of an error ("HTTP status and error codes for JSON", Cloud Storage), or "".
func (d document) reason() string {
	if len(d.Error.Errors) == 0 {
		return ""
	}
	return d.Error.Errors[0].Reason
}
