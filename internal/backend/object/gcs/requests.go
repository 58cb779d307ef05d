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

	"golang.org/x/oauth2"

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
	provider.PaceRequest(req)
	resp, err := b.client.Do(req)
	if err != nil {
		if token, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
			if provider.Unavailable(token.Response) {
				return nil, fsapi.Wrap(fsapi.Busy, err, "the token service is unavailable")
			}
			help := "credentials"
			if token.Response != nil { // token requests carry a timestamp, so clock skew may be the cause
				help = cmp.Or(provider.ClockText(provider.ClockSkew(token.Response.Header)), help)
			}
			return nil, fsapi.Wrap(fsapi.Unauthorized, err, help)
		}
		return nil, fsapi.Wrap(provider.KindOfFailure(err), err, "no answer")
	}
	if resp.StatusCode < 300 || resp.StatusCode == http.StatusPermanentRedirect {
		return resp, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 2048)) // a partial message will do
	return nil, provider.WithRetryAfter(&responseError{resp.StatusCode, strings.Join(strings.Fields(string(body)), " ")}, resp.StatusCode, resp.Header)
}

// responseError is a response with an error status.
type responseError struct {
	status int
	body   string
}

// Error implements error.
func (r *responseError) Error() string {
	var reply struct {
		Error struct{ Message string }
	}
	if err := json.Unmarshal([]byte(r.body), &reply); err == nil && reply.Error.Message != "" {
		return http.StatusText(r.status) + ": " + reply.Error.Message
	}
	return http.StatusText(r.status) + ": " + r.body
}

// Unwrap returns the fsapi.Kind. Google uses status 403 for some rate limits as well as for missing permissions.
func (r *responseError) Unwrap() error {
	if r.status == http.StatusForbidden && strings.Contains(strings.ToLower(r.body), "ratelimitexceeded") {
		return fsapi.Busy
	}
	if r.status == http.StatusNotFound && strings.Contains(r.body, "bucket does not exist") {
		return fsapi.NoDevice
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
	// The offset is at or beyond the end of the object.
	if status(err) == http.StatusRequestedRangeNotSatisfiable {
		o, _, err := b.Head(ctx, key)
		return nil, o, err
	}
	if err != nil {
		return nil, object.Object{}, err
	}
	o := object.Object{Key: key, Version: object.Version(resp.Header.Get("X-Goog-Generation"))}
	o.Modified, _ = http.ParseTime(resp.Header.Get("Last-Modified")) // zero if unknown
	body, size, err := provider.RangeBody(provider.RangeResponse{
		Status: resp.StatusCode, ContentRange: resp.Header.Get("Content-Range"), Length: resp.ContentLength, Body: resp.Body,
	}, off)
	if o.Size = size; err == nil && o.Version == "" {
		body.Close()
		err = fsapi.Errorf(fsapi.IO, "the answer lacks the generation")
	}
	if err != nil {
		return nil, o, err
	}
	return body, o, nil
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
	v := url.Values{"fields": {fields}}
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
	resp, err := b.do(req) //nolint:bodyclose // decodeVersion closes it
	if err != nil {
		return "", bucketError(err)
	}
	return decodeVersion(resp)
}

// uploadURL returns the bucket's upload endpoint.
func (b *bucket) uploadURL() string {
	return b.host + "/upload/storage/v1/b/" + url.PathEscape(b.name) + "/o"
}

// resource returns the metadata of a new object.
func (b *bucket) resource(key string, o provider.PutOptions) resource {
	return resource{Name: key, StorageClass: o.Class, Metadata: map[string]string{markName: string(o.Mark)}}
}

// decodeVersion returns the generation in the response to a write, and closes its body.
func decodeVersion(resp *http.Response) (object.Version, error) {
	var r resource
	if err := decode(resp, &r); err != nil {
		return "", err
	}
	o, err := r.object()
	return o.Version, err
}

// Delete implements provider.API.
func (b *bucket) Delete(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if err := b.call(ctx, http.MethodDelete, b.objectURL(key), nil, nil); err != nil && status(err) != http.StatusNotFound {
			return err
		}
	}
	return nil
}

// List implements provider.API. startOffset is inclusive.
func (b *bucket) List(ctx context.Context, prefix, after, token string) (provider.Page, error) {
	query := url.Values{"fields": {"nextPageToken,items(md5Hash," + fields + ")"}, "prefix": {prefix}, "maxResults": {"1000"}}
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
