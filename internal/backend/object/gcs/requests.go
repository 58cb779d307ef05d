package gcs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// resource is the JSON representation of an object ("Objects", Cloud Storage JSON API v1). Numbers are encoded
// as strings.
type resource struct {
	Name         string            `json:"name,omitempty"`
	Size         string            `json:"size,omitempty"`
	Generation   string            `json:"generation,omitempty"`
	Updated      time.Time         `json:"updated,omitzero"`
	Metadata     map[string]string `json:"metadata,omitempty"`
	StorageClass string            `json:"storageClass,omitempty"`
	CRC32C       string            `json:"crc32c,omitempty"`
	MD5          []byte            `json:"md5Hash,omitempty"`
}

// fields selects the fields of a resource that responses should contain.
const fields = "name,size,generation,updated,metadata"

// markName is the metadata that carries a provider.Mark.
const markName = "strake-mark"

func (r resource) object() (object.Object, error) {
	size, err := strconv.ParseInt(r.Size, 10, 64)
	if err != nil || r.Generation == "" {
		return object.Object{}, fsapi.Errorf(fsapi.IO, "the answer lacks size or generation")
	}
	return object.Object{Key: r.Name, Size: size, Modified: r.Updated, Version: object.Version(r.Generation)}, nil
}

// objectURL returns the URL of an object, or of the collection of objects if key is empty.
func (b *bucket) objectURL(key string) string {
	u := b.host + "/storage/v1/b/" + url.PathEscape(b.name) + "/o"
	if key != "" {
		u += "/" + url.PathEscape(key)
	}
	return u
}

// do sends a request and turns a failure into an error with an fsapi.Kind. Status 308 counts as success: it
// acknowledges a part of a resumable upload.
func (b *bucket) do(req *http.Request) (*http.Response, error) {
	if b.tokens != nil {
		token, err := b.tokens.Get(req.Context())
		if err != nil {
			return nil, err
		}
		token.SetAuthHeader(req)
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return nil, cmp.Or(provider.Classified(err), fsapi.Wrap(provider.KindOfFailure(err), err, "no answer"))
	}
	if resp.StatusCode < 300 || resp.StatusCode == http.StatusPermanentRedirect {
		return resp, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 2048)) // a partial message will do
	err = &responseError{resp.StatusCode, strings.Join(strings.Fields(string(body)), " ")}
	switch {
	case resp.StatusCode == http.StatusUnauthorized && b.tokens != nil: // the next attempt gets a new token
		b.tokens.Expire()
		err = provider.RenewalError(err)
	case resp.StatusCode == http.StatusBadRequest && provider.BlamesRequest(parseDocument(body).reason()) && !bytes.Contains(body, []byte("CRC32C")):
		err = provider.Rejected(err)
	}
	return nil, provider.WithRetryAfter(err, resp.StatusCode, resp.Header)
}

// responseError is a verified response with an error status.
type responseError struct {
	status int
	body   string
}

// Error implements error.
func (r *responseError) Error() string {
	return http.StatusText(r.status) + ": " + cmp.Or(parseDocument([]byte(r.body)).Error.Message, r.body)
}

// Unwrap returns the fsapi.Kind. Google uses status 403 for some rate limits as well as for missing permissions.
func (r *responseError) Unwrap() error {
	if r.status == http.StatusForbidden && strings.Contains(strings.ToLower(r.body), "ratelimitexceeded") {
		return fsapi.Busy
	}
	if r.status == http.StatusNotFound && strings.Contains(r.body, "bucket does not exist") {
		return fsapi.NoDevice
	}
	if r.status == http.StatusNotFound || r.status == http.StatusGone {
		return fsapi.NotExist
	}
	return provider.KindOfStatus(r.status)
}

// HTTPStatusCode returns the status, under the name that S3's errors use.
func (r *responseError) HTTPStatusCode() int { return r.status }

// status returns the HTTP status of a responseError, or 0 for other errors.
func status(err error) int {
	if r, ok := errors.AsType[*responseError](err); ok {
		return r.status
	}
	return 0
}

// call sends a request without a body. If into is not nil, it receives the JSON response.
func (b *bucket) call(ctx context.Context, method, at string, query url.Values, into any) error {
	if len(query) > 0 {
		at += "?" + query.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, method, at, nil)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "request: %w", err)
	}
	resp, err := b.do(req)
	if err != nil {
		return err
	}
	return decode(resp, into)
}

// decode reads and closes the response body, so that the connection can be reused. If into is not nil, it
// receives the JSON.
func decode(resp *http.Response, into any) error {
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return fsapi.Errorf(provider.KindOfFailure(err), "the answer broke off: %w", err)
	}
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fsapi.Errorf(fsapi.IO, "the answer is not valid JSON: %w", err)
	}
	return nil
}

// Get implements provider.API.
func (b *bucket) Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, b.objectURL(key)+"?alt=media", nil)
	if err != nil {
		return nil, object.Object{}, fsapi.Errorf(fsapi.Invalid, "request: %w", err)
	}
	req.Header.Set("Range", "bytes="+strconv.FormatInt(off, 10)+"-"+strconv.FormatInt(off+n-1, 10))
	resp, err := b.do(req) //nolint:bodyclose // the caller closes it
	if status(err) == http.StatusRequestedRangeNotSatisfiable || provider.Inconclusive(err) {
		return provider.NoDownload(ctx, b, key, off, err)
	}
	if err != nil {
		return nil, object.Object{}, err
	}
	o := object.Object{Key: key, Version: object.Version(resp.Header.Get("X-Goog-Generation"))}
	o.Modified, _ = http.ParseTime(resp.Header.Get("Last-Modified")) // zero if unknown
	return provider.Download(ctx, b, resp, o, off)
}

// Head implements provider.API.
func (b *bucket) Head(ctx context.Context, key string) (object.Object, provider.Mark, error) {
	var r resource
	if err := b.call(ctx, http.MethodGet, b.objectURL(key), url.Values{"fields": {fields}}, &r); err != nil {
		return object.Object{}, "", err
	}
	o, err := r.object()
	// Downloads report whole seconds, and Head must agree with Get.
	o.Modified = o.Modified.Truncate(time.Second)
	return o, provider.Mark(r.Metadata[markName]), err
}

// conditions returns the query parameters of a write under c. Generation 0 matches only a missing object.
func conditions(c object.Condition) url.Values {
	v := url.Values{"fields": {fields + ",crc32c"}}
	if c.Absent() {
		v.Set("ifGenerationMatch", "0")
	} else if c.Version() != "" {
		v.Set("ifGenerationMatch", string(c.Version()))
	}
	return v
}

// bucketError classifies the error of a write or a listing, for which 404 can only mean a missing bucket.
func bucketError(err error) error {
	if status(err) == http.StatusNotFound {
		return fsapi.Wrap(fsapi.NoDevice, err, "there is no such bucket")
	}
	return err
}

// Put implements provider.API. It sends the body's CRC32C for the service to verify.
func (b *bucket) Put(ctx context.Context, key string, body *io.SectionReader, o provider.PutOptions) (object.Version, error) {
	r := b.resource(key, o)
	var err error
	if r.CRC32C, err = provider.CRC32C(body); err != nil {
		return "", err
	}
	text, err := json.Marshal(r)
	if err != nil {
		return "", fsapi.Errorf(fsapi.Invalid, "describe the object: %w", err)
	}
	boundary := "strake" + string(o.Mark)
	head := []byte("--" + boundary + "\r\nContent-Type: application/json\r\n\r\n" + string(text) +
		"\r\n--" + boundary + "\r\nContent-Type: application/octet-stream\r\n\r\n")
	tail := []byte("\r\n--" + boundary + "--\r\n")
	query := conditions(o.Cond)
	query.Set("uploadType", "multipart")
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.uploadURL()+"?"+query.Encode(),
		io.MultiReader(bytes.NewReader(head), body, bytes.NewReader(tail)))
	if err != nil {
		return "", fsapi.Errorf(fsapi.Invalid, "request: %w", err)
	}
	req.ContentLength = int64(len(head)+len(tail)) + body.Size()
	req.Header.Set("Content-Type", "multipart/related; boundary="+boundary)
	resp, err := b.do(req) //nolint:bodyclose // receipt closes it
	if err != nil {
		return "", bucketError(err)
	}
	r.Size = strconv.FormatInt(body.Size(), 10)
	return b.receipt(ctx, resp, r, o.Cond)
}

// uploadURL returns the bucket's upload endpoint.
func (b *bucket) uploadURL() string {
	return b.host + "/upload/storage/v1/b/" + url.PathEscape(b.name) + "/o"
}

// resource returns the metadata of a new object.
func (b *bucket) resource(key string, o provider.PutOptions) resource {
	return resource{Name: key, StorageClass: o.Class, Metadata: map[string]string{markName: string(o.Mark)}}
}

// receipt returns the generation in the response to a write, and closes its body. The stored object must have the name, size
// and checksum of want. Google refuses to store any other, but an emulator may not.
func (b *bucket) receipt(ctx context.Context, resp *http.Response, want resource, c object.Condition) (object.Version, error) {
	var got resource
	switch err := decode(resp, &got); {
	case err != nil:
		return "", err
	case got.Name != want.Name || got.CRC32C == "":
		return "", provider.Unverified(resp)
	case got.Size == want.Size && got.CRC32C == want.CRC32C:
		return object.Version(got.Generation), nil
	}
	if c.Absent() && got.Metadata[markName] == want.Metadata[markName] { // it has replaced nothing, and would block the next upload
		_ = b.call(ctx, http.MethodDelete, b.objectURL(got.Name), url.Values{"ifGenerationMatch": {got.Generation}}, nil) // the write fails either way
	}
	// A retry would find the write's mark, and take that for success.
	return "", provider.Final(fsapi.Errorf(fsapi.IO, "the upload was changed on its way: the provider got %s bytes with the checksum %s", got.Size, got.CRC32C))
}

// Delete implements provider.API.
func (b *bucket) Delete(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if err := b.call(ctx, http.MethodDelete, b.objectURL(key), nil, nil); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}

// List implements provider.API. startOffset is inclusive.
func (b *bucket) List(ctx context.Context, prefix, after, token string) (provider.Page, error) {
	query := url.Values{"fields": {"kind,nextPageToken,items(md5Hash," + fields + ")"}, "prefix": {prefix}, "maxResults": {"1000"}}
	if after != "" {
		query.Set("startOffset", after)
	}
	if token != "" {
		query.Set("pageToken", token)
	}
	var reply struct {
		Next  string     `json:"nextPageToken"`
		Items []resource `json:"items"`
	}
	if err := b.call(ctx, http.MethodGet, b.objectURL(""), query, &reply); err != nil {
		return provider.Page{}, bucketError(err)
	}
	page := provider.Page{Next: reply.Next, Objects: make([]object.Object, len(reply.Items))}
	for i, r := range reply.Items {
		o, err := r.object()
		if err != nil {
			return page, err
		}
		o.MD5 = string(r.MD5)
		page.Objects[i] = o
	}
	return page, nil
}
