package azure

import (
	"net/http"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// verify reports whether a response is that of Blob Storage to its request: see provider.NewClient. The SDK then checks the
// status of each operation, and parses listings and batches.
func verify(r *provider.Response) bool {
	identified, operation := r.Has("X-Ms-Request-Id"), r.Request.URL.Query().Get("comp")
	switch {
	case r.StatusCode/100 == 3: // the SDK would take 304 for a download
		return false
	case r.StatusCode >= http.StatusBadRequest:
		return r.Has("X-Ms-Error-Code") || identified && !provider.IsHTML(r.Header) // Microsoft's login pages have a request ID too
	case !identified || provider.IsHTML(r.Header): // a login page may be served from a container too
		return false
	case r.Request.Method == http.MethodDelete, operation == "list", operation == "batch", operation == "block":
		return true
	}
	return r.Has("ETag") && (r.Request.Method != http.MethodHead || r.ContentLength >= 0)
}
