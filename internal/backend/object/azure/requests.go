package azure

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// markName is the metadata key of the provider.Mark. Azure's keys must be C# identifiers, and their case may
// change on the way.
const markName = "strakemark"

// Get implements provider.API.
func (b *bucket) Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error) {
	var raw *http.Response
	out, err := b.client.NewBlobClient(key).DownloadStream(policy.WithCaptureResponse(ctx, &raw),
		&blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: off, Count: n}})
	if code(err) == "InvalidRange" { // at or beyond the end
		return provider.NoDownload(ctx, b, key, off, classify(err))
	}
	if err != nil {
		return nil, object.Object{}, classify(err)
	}
	raw.Body = out.Body
	return provider.Download(ctx, b, raw, newObject(key, nil, out.LastModified, out.ETag), off)
}

// newObject builds an Object from the optional fields of a response.
func newObject(key string, size *int64, modified *time.Time, etag *azcore.ETag) object.Object {
	return object.Object{Key: key, Size: value(size), Modified: value(modified), Version: object.Version(unquoted(value(etag)))}
}

// unquoted strips the quotes from an ETag, and the weakness indicator that proxies add, to match the form in listings.
func unquoted(etag azcore.ETag) string {
	return strings.Trim(strings.TrimPrefix(string(etag), "W/"), `"`)
}

// value returns *p, or the zero value if p is nil.
func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// Head implements provider.API.
func (b *bucket) Head(ctx context.Context, key string) (object.Object, provider.Mark, error) {
	out, err := b.client.NewBlobClient(key).GetProperties(ctx, nil)
	if err != nil {
		return object.Object{}, "", classify(err)
	}
	if isDirectory(nil, out.Metadata) {
		return object.Object{}, "", fsapi.Errorf(fsapi.NotExist, "it is a directory")
	}
	var mark provider.Mark
	for name, text := range out.Metadata {
		if strings.EqualFold(name, markName) {
			mark = provider.Mark(value(text))
		}
	}
	return newObject(key, out.ContentLength, out.LastModified, out.ETag), mark, nil
}

// isDirectory reports whether a blob is an empty placeholder for a directory. Accounts with a hierarchical
// namespace list one for every parent of a blob. Tools that are made for such accounts create them in ordinary
// containers too.
func isDirectory(kind *string, metadata map[string]*string) bool {
	if strings.EqualFold(value(kind), "directory") {
		return true
	}
	for name, text := range metadata {
		if strings.EqualFold(name, "hdi_isfolder") && strings.EqualFold(value(text), "true") {
			return true
		}
	}
	return false
}

// conditions translates c into the If-None-Match and If-Match headers.
func conditions(c object.Condition) *blob.AccessConditions {
	m := &blob.ModifiedAccessConditions{}
	if c.Absent() {
		any := azcore.ETagAny
		m.IfNoneMatch = &any
	}
	if v := c.Version(); v != "" {
		etag := azcore.ETag(`"` + string(v) + `"`)
		m.IfMatch = &etag
	}
	return &blob.AccessConditions{ModifiedAccessConditions: m}
}

// tier returns the access tier of a new blob, or nil for the account's default.
func tier(o provider.PutOptions) *blob.AccessTier {
	if o.Class == "" {
		return nil
	}
	return new(blob.AccessTier(o.Class))
}

func metadata(o provider.PutOptions) map[string]*string {
	mark := string(o.Mark)
	return map[string]*string{markName: &mark}
}

// Put implements provider.API.
func (b *bucket) Put(ctx context.Context, key string, body *io.SectionReader, o provider.PutOptions) (object.Version, error) {
	sum, err := contentMD5(body)
	if err != nil {
		return "", err
	}
	out, err := b.client.NewBlockBlobClient(key).Upload(ctx, streaming.NopCloser(body), &blockblob.UploadOptions{
		Metadata: metadata(o), Tier: tier(o), AccessConditions: conditions(o.Cond), TransactionalValidation: sum,
	})
	if err != nil {
		return "", classifyWrite(err, o.Cond)
	}
	return object.Version(unquoted(value(out.ETag))), nil
}

// Delete implements provider.API.
func (b *bucket) Delete(ctx context.Context, keys []string) error {
	if len(keys) == 1 {
		_, err := b.client.NewBlobClient(keys[0]).Delete(ctx, nil)
		return classify(err)
	}
	batch, err := b.client.NewBatchBuilder()
	if err != nil {
		return classify(err)
	}
	for _, key := range keys {
		if err := batch.Delete(key, nil); err != nil {
			return classify(err)
		}
	}
	out, err := b.client.SubmitBatch(ctx, batch, nil)
	if isBatchUnsupported(err) {
		return provider.ErrOneByOne
	}
	if err != nil {
		return classify(err)
	}
	for _, r := range out.Responses {
		switch err := classify(r.Error); {
		case errors.Is(err, fsapi.Unauthorized): // the batch itself was accepted, but the SDK dates its subrequests by this machine's clock
			return provider.ErrOneByOne
		case err != nil && fsapi.KindOf(err) != fsapi.NotExist:
			return err
		}
	}
	return nil
}

// isBatchUnsupported reports whether err means that batch requests are unavailable, as with some accounts that
// have a hierarchical namespace and with some kinds of credentials.
func isBatchUnsupported(err error) bool {
	var resp *azcore.ResponseError
	if !errors.As(err, &resp) {
		return false
	}
	switch resp.StatusCode {
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return true
	case http.StatusBadRequest, http.StatusConflict:
		return strings.Contains(resp.ErrorCode, "NotSupported") || strings.Contains(resp.ErrorCode, "NotYetSupported") ||
			resp.ErrorCode == "UnsupportedHttpVerb"
	}
	return false
}

// List implements provider.API. StartFrom is inclusive, so the page may begin with after itself.
func (b *bucket) List(ctx context.Context, prefix, after, token string) (provider.Page, error) {
	o := &container.ListBlobsFlatOptions{Prefix: &prefix, Include: container.ListBlobsInclude{Metadata: true}}
	if token != "" {
		o.Marker = &token
	} else if after != "" {
		o.StartFrom = &after
	}
	out, err := b.client.NewListBlobsFlatPager(o).NextPage(ctx)
	if err != nil {
		return provider.Page{}, classify(err)
	}
	if out.Segment == nil { // if this passed as an empty listing, all objects would seem lost
		return provider.Page{}, fsapi.Errorf(fsapi.IO, "the answer is not a listing: a proxy on the way may be at fault")
	}
	page := provider.Page{Next: value(out.NextMarker)}
	for _, item := range out.Segment.BlobItems {
		if item == nil || item.Properties == nil {
			return page, fsapi.Errorf(fsapi.IO, "the listing lacks properties")
		}
		if isDirectory(item.Properties.ResourceType, item.Metadata) {
			continue
		}
		listed := newObject(value(item.Name), item.Properties.ContentLength, item.Properties.LastModified, item.Properties.ETag)
		listed.MD5 = string(item.Properties.ContentMD5)
		page.Objects = append(page.Objects, listed)
	}
	return page, nil
}
