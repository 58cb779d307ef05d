package s3

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
)

// markName is the user metadata that carries a provider.Mark.
const markName = "strake-mark"

// Get implements provider.API.
func (b *bucket) Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error) {
	out, err := b.client.GetObject(ctx, &s3.GetObjectInput{
		Bucket: &b.name, Key: &key, Range: aws.String(fmt.Sprintf("bytes=%d-%d", off, off+n-1)),
	})
	if status(err) == http.StatusRequestedRangeNotSatisfiable { // at or beyond the end
		return provider.NoDownload(ctx, b, key, off, classify(err))
	}
	if err != nil {
		return nil, object.Object{}, classify(err)
	}
	resp := rawResponse(out.ResultMetadata).Response
	resp.Body = out.Body
	return provider.Download(ctx, b, resp, downloaded(key, out), off)
}

// downloaded describes the object of a download, except for its size.
func downloaded(key string, out *s3.GetObjectOutput) object.Object {
	return object.Object{Key: key, Modified: aws.ToTime(out.LastModified), Version: version(aws.ToString(out.ETag), out.Metadata[markName])}
}

// version normalizes an ETag. It strips the quotes, which some services use inconsistently, and the weakness
// indicator, which proxies add. Without an ETag it uses the object's mark, which also differs between writes.
func version(etag, mark string) object.Version {
	if tag := strings.Trim(strings.TrimPrefix(strings.TrimSpace(etag), "W/"), `"`); tag != "" {
		return object.Version(tag)
	}
	return object.Version("mark-" + mark)
}

// Head implements provider.API.
func (b *bucket) Head(ctx context.Context, key string) (object.Object, provider.Mark, error) {
	out, err := b.client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &b.name, Key: &key})
	if provider.Inconclusive(err) || provider.IsRefusal(status(err)) {
		return b.headByGet(ctx, key, aws.String(firstByte))
	}
	if err != nil {
		return object.Object{}, "", classify(err)
	}
	o := object.Object{
		Key: key, Size: aws.ToInt64(out.ContentLength), Modified: aws.ToTime(out.LastModified),
		Version: version(aws.ToString(out.ETag), out.Metadata[markName]),
	}
	return o, provider.Mark(out.Metadata[markName]), nil
}

const firstByte = "bytes=0-0"

// headByGet is Head with a GET of byteRange, or of everything if that is nil. Its errors have a body, which proves their
// origin and tells an expired token from a missing permission.
func (b *bucket) headByGet(ctx context.Context, key string, byteRange *string) (object.Object, provider.Mark, error) {
	b.counts.AddGet()
	out, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &b.name, Key: &key, Range: byteRange})
	if byteRange != nil && code(err) == "InvalidRange" { // the object is empty
		return b.headByGet(ctx, key, nil)
	}
	if err != nil {
		return object.Object{}, "", classify(err)
	}
	defer out.Body.Close()
	if byteRange != nil && out.ContentRange == nil { // the length may be that of the range
		return b.headByGet(ctx, key, nil)
	}
	_, _ = io.CopyN(io.Discard, out.Body, 2) // to the end of the range, so that the connection can be used again
	o, resp := downloaded(key, out), rawResponse(out.ResultMetadata)
	_, o.Size, err = provider.RangeBody(provider.RangeResponse{Status: resp.StatusCode, ContentRange: aws.ToString(out.ContentRange), Length: resp.ContentLength}, 0)
	return o, provider.Mark(out.Metadata[markName]), err
}

// Put implements provider.API.
func (b *bucket) Put(ctx context.Context, key string, body *io.SectionReader, o provider.PutOptions) (object.Version, error) {
	sum, err := b.checksums.sum(body)
	if err != nil {
		return "", err
	}
	return b.conditional(ctx, key, o.Cond, &b.unquotedPut, func(p preconditions) (v object.Version, err error) {
		if v, err = b.put(ctx, key, body, o, p, sum); sum != nil {
			err = b.checksums.retryWithout(err, func() (err error) {
				v, err = b.put(ctx, key, body, o, p, nil)
				return err
			})
		}
		return v, err
	})
}

// put sends one PutObject request. sum is the body's checksum, or nil to send none.
func (b *bucket) put(ctx context.Context, key string, body *io.SectionReader, o provider.PutOptions, p preconditions, sum *string) (object.Version, error) {
	out, err := b.client.PutObject(ctx, &s3.PutObjectInput{
		Bucket: &b.name, Key: &key, Body: io.NewSectionReader(body, 0, body.Size()), ContentLength: aws.Int64(body.Size()), ChecksumCRC32C: sum,
		IfNoneMatch: p.noneMatch, IfMatch: p.match, StorageClass: types.StorageClass(o.Class),
		Metadata: map[string]string{markName: string(o.Mark)},
	}, b.checksums.options(sum)...)
	if err != nil {
		return "", classifyWrite(err, o.Cond)
	}
	if resp := rawResponse(out.ResultMetadata).Response; !isReceipt(resp, body, sum) {
		return "", provider.Unverified(resp)
	}
	b.checksums.learn(sum, out.ChecksumCRC32C)
	return version(aws.ToString(out.ETag), string(o.Mark)), nil
}
