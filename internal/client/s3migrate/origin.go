package s3migrate

import (
	"encoding/json"
	"encoding/xml"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// A proxy without a route answers in place of the server. Its 404 would pass for a deleted version, its empty 200 for a
// bucket without versioning or a finished import, and its login page for an object. So a response needs proof of its origin
// (D35). Garage and Cloudflare send no request IDs, which leaves the form of the response.

var (
	// documentRoot matches the root elements of S3's listings and subresources.
	documentRoot = regexp.MustCompile(`^List.*Result$|.Configuration$|Tagging$|Retention$|LegalHold$|^(AccessControlPolicy|BucketLoggingStatus|OwnershipControls)$`)
	// digestETag matches the ETags of S3. Web servers derive theirs from a file's time and size.
	digestETag = regexp.MustCompile(`^[0-9a-fA-F]{32}(-[0-9]+)?$`)
)

func hasRequestID(h http.Header) bool {
	return h.Get("X-Amz-Request-Id") != "" || h.Get("X-Guploader-Uploadid") != ""
}

// predates reports whether a cache had a response before its request was sent. Some proxies also give an Age to a response
// that they only pass on: the time that it took, in whole seconds (RFC 9111, section 4.2.3).
func predates(h http.Header, sent time.Time) bool {
	age, err := strconv.ParseFloat(h.Get("Age"), 64)
	return err == nil && age > time.Since(sent).Seconds()+1
}

// unverified returns the transient error for a response without proof.
func (e *endpoint) unverified(status int) error {
	return e.connectionError(fmt.Errorf("the answer (%d %s) is not from an S3 server: check the proxy", status, http.StatusText(status)))
}

// isDiscovery reports whether c finds out what kind of server this is. Its caller expects any response.
func (c *call) isDiscovery() bool {
	return c.bucket == "" || c.bucket == "minio" && strings.HasPrefix(c.key, "admin/")
}

// readsDocument reports whether c requests a listing or a subresource.
func (c *call) readsDocument() bool {
	for name := range c.query {
		if name != "versionId" && name != "partNumber" {
			return c.method == http.MethodGet && !c.isDiscovery()
		}
	}
	return false
}

// mayBeBare reports whether a response to c may have neither a request ID nor a body. That is how Garage says that a bucket
// lacks one of these settings.
func (e *endpoint) mayBeBare(c *call) bool {
	return !e.identified.Load() && (c.method != http.MethodGet || c.query.Has("cors") || c.query.Has("website") || c.query.Has("lifecycle"))
}

// verifyError reports whether an error response with the body text is the server's own, or leads to no conclusion.
func (e *endpoint) verifyError(c *call, r *responseError, h http.Header, text []byte) bool {
	return r.Code != "" && !r.inJSON || c.isDiscovery() || r.redirects() && r.Endpoint+r.Region != "" || transient(r) ||
		len(text) == 0 && (hasRequestID(h) || e.mayBeBare(c))
}

// verifySuccess reports whether the header of a successful response may be the server's. A document also needs verifyDocument.
func (e *endpoint) verifySuccess(c *call, h http.Header) bool {
	isPage := strings.Contains(h.Get("Content-Type"), "html")
	switch {
	case hasRequestID(h), c.isDiscovery(), c.readsDocument():
		return true
	case c.key == "" || c.method != http.MethodGet && c.method != http.MethodHead:
		return !e.identified.Load() && !isPage
	case isPage:
		return digestETag.MatchString(etagOf(h))
	}
	return h.Get("Last-Modified") != "" // some servers send the request ID only with documents
}

// verifyDocument reports whether text is a complete document of S3.
func (e *endpoint) verifyDocument(c *call, resp *http.Response, text []byte) bool {
	var doc struct {
		XMLName   xml.Name
		Statement any `xml:"-"` // of a policy
	}
	identified := hasRequestID(resp.Header)
	switch {
	case len(text) == 0:
		return identified || resp.StatusCode == http.StatusNoContent && e.mayBeBare(c)
	case json.Unmarshal(text, &doc) == nil:
		return identified || doc.Statement != nil || c.query.Has(s3import.Query) && !e.identified.Load()
	case xml.Unmarshal(text, &doc) == nil:
		return identified || documentRoot.MatchString(doc.XMLName.Local)
	}
	return false
}
