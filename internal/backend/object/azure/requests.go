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

// markName is the metadata that carries a provider.Mark. Names must be
// identifiers of C#; their case is not kept.
const markName = "strakemark"

// Get implements provider.API.
func (b *bucket) Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error) {
	var raw *http.Response
	out, err := b.client.NewBlobClient(key).DownloadStream(policy.WithCaptureResponse(ctx, &raw), &blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: off, Count: n}})
	if code(err) == "InvalidRange" { // at or beyond the end
		o, _, err := b.Head(ctx, key)
		return nil, o, err
	}
	if err != nil {
		return nil, object.Object{}, kinded(err)
	}
	o := described(key, nil, out.LastModified, out.ETag)
	body, size, err := provider.Ranged(provider.Answer{Status: raw.StatusCode, ContentRange: value(out.ContentRange), Length: raw.ContentLength, Body: out.Body}, off)
	if o.Size = size; err == nil && o.Version == "" {
		body.Close() // what it says is not wanted
		err = fsapi.Errorf(fsapi.IO, "the answer lacks an ETag")
	}
	if err != nil {
		return nil, o, err
	}
	return body, o, nil
}

// described is an object as headers tell it.
func described(key string, size *int64, modified *time.Time, etag *azcore.ETag) object.Object {
	return object.Object{Key: key, Size: value(size), Modified: value(modified), Version: object.Version(unquoted(value(etag)))}
}

// unquoted is an ETag as listings have it: without quotes.
func unquoted(etag azcore.ETag) string { return strings.Trim(string(etag), `"`) }

// value is what a pointer of the client points to, or the zero value.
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
		return object.Object{}, "", kinded(err)
	}
	if directory(nil, out.Metadata) {
		return object.Object{}, "", fsapi.Errorf(fsapi.NotExist, "it is a directory")
	}
	var mark provider.Mark
	for name, text := range out.Metadata {
		if strings.EqualFold(name, markName) {
			mark = provider.Mark(value(text))
		}
	}
	return described(key, out.ContentLength, out.LastModified, out.ETag), mark, nil
}

// directory reports whether a blob of no bytes stands for a directory. Accounts with a
// hierarchical namespace have them for all there is above a blob, and list them among
// the blobs; so do containers into which tools wrote that are made for such accounts.
func directory(kind *string, metadata map[string]*string) bool {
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

// conditions are a condition as headers: If-None-Match and If-Match.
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

// tier is the access tier of a new blob; nil: the account's.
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
	out, err := b.client.NewBlockBlobClient(key).Upload(ctx, streaming.NopCloser(body), &blockblob.UploadOptions{
		Metadata: metadata(o), Tier: tier(o), AccessConditions: conditions(o.Cond),
	})
	if err != nil {
		return "", kindedWrite(err, o.Cond)
	}
	return object.Version(unquoted(value(out.ETag))), nil
}

// Delete implements provider.API.
func (b *bucket) Delete(ctx context.Context, keys []string) error {
	if len(keys) == 1 {
		_, err := b.client.NewBlobClient(keys[0]).Delete(ctx, nil)
		return kinded(err)
	}
	batch, err := b.client.NewBatchBuilder()
	if err != nil {
		return kinded(err)
	}
	for _, key := range keys {
		if err := batch.Delete(key, nil); err != nil {
			return kinded(err)
		}
	}
	out, err := b.client.SubmitBatch(ctx, batch, nil)
	if batchless(err) {
		return provider.ErrOneByOne
	}
	if err != nil {
		return kinded(err)
	}
	for _, r := range out.Responses {
		if err := kinded(r.Error); err != nil && fsapi.KindOf(err) != fsapi.NotExist {
			return err
		}
	}
	return nil
}

// batchless reports whether an error says that the account takes no batches, as some
// with a hierarchical namespace, and some ways of access, do not.
func batchless(err error) bool {
	var answer *azcore.ResponseError
	if !errors.As(err, &answer) {
		return false
	}
	switch answer.StatusCode {
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return true
	case http.StatusBadRequest, http.StatusConflict:
		return strings.Contains(answer.ErrorCode, "NotSupported") || strings.Contains(answer.ErrorCode, "NotYetSupported") || answer.ErrorCode == "UnsupportedHttpVerb"
	}
	return false
}

// List implements provider.API. The first key is inclusive.
func (b *bucket) List(ctx context.Context, prefix, after, token string) (provider.Page, error) {
	o := &container.ListBlobsFlatOptions{Prefix: &prefix, Include: container.ListBlobsInclude{Metadata: true}}
	if token != "" {
		o.Marker = &token
	} else if after != "" {
		o.StartFrom = &after
	}
	out, err := b.client.NewListBlobsFlatPager(o).NextPage(ctx)
	if err != nil {
		return provider.Page{}, kinded(err)
	}
	if out.Segment == nil { // an empty one would have all be taken for lost
		return provider.Page{}, fsapi.Errorf(fsapi.IO, "the answer is not a listing: a proxy on the way may be at fault")
	}
	page := provider.Page{Next: value(out.NextMarker)}
	for _, item := range out.Segment.BlobItems {
		if item == nil || item.Properties == nil {
			return page, fsapi.Errorf(fsapi.IO, "the listing lacks properties")
		}
		if directory(item.Properties.ResourceType, item.Metadata) {
			continue
		}
		listed := described(value(item.Name), item.Properties.ContentLength, item.Properties.LastModified, item.Properties.ETag)
		listed.MD5 = string(item.Properties.ContentMD5)
		page.Objects = append(page.Objects, listed)
	}
	return page, nil
}
