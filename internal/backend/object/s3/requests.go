package s3

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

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
		o, _, err := b.Head(ctx, key)
		return nil, o, err
	}
	if err != nil {
		return nil, object.Object{}, classify(err)
	}
	o := object.Object{Key: key, Modified: aws.ToTime(out.LastModified), Version: version(aws.ToString(out.ETag), out.Metadata[markName])}
	a := provider.RangeResponse{Status: http.StatusOK, ContentRange: aws.ToString(out.ContentRange), Length: -1, Body: out.Body}
	if raw, ok := middleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok {
		a.Status, a.Length = raw.StatusCode, raw.ContentLength
	}
	body, size, err := provider.RangeBody(a, off)
	o.Size = size
	return body, o, err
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
	if err != nil {
		return object.Object{}, "", classify(err)
	}
	o := object.Object{
		Key: key, Size: aws.ToInt64(out.ContentLength), Modified: aws.ToTime(out.LastModified),
		Version: version(aws.ToString(out.ETag), out.Metadata[markName]),
	}
	return o, provider.Mark(out.Metadata[markName]), nil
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
	b.checksums.learn(sum, out.ChecksumCRC32C)
	return version(aws.ToString(out.ETag), string(o.Mark)), nil
}
