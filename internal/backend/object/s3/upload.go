package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// upload is a multipart upload.
type upload struct {
	b    *bucket
	key  string
	id   *string
	opts provider.PutOptions
	// sums is set if the upload was begun with a checksum algorithm. Every part then carries its
	// checksum: Garage does not confirm the algorithm, yet its process aborts at a part without one.
	sums bool
	// confirmed is set if the service repeated the algorithm. Otherwise it may have ignored it, and may
	// refuse the checksums later.
	confirmed bool
	// identified is set if the response that began the upload had a request ID. All later ones then need one.
	identified bool
	// broken is set once a part has failed. The service may still store that part.
	broken atomic.Bool

	mu    sync.Mutex
	parts map[int]types.CompletedPart // guarded by mu
}

// Begin implements provider.API. The condition is checked by Complete.
func (b *bucket) Begin(ctx context.Context, key string, o provider.PutOptions) (u provider.Upload, err error) {
	algorithm := b.checksums.algorithm()
	if u, err = b.begin(ctx, key, o, algorithm); algorithm != "" {
		err = b.checksums.retryWithout(err, func() (err error) {
			u, err = b.begin(ctx, key, o, "")
			return err
		})
	}
	return u, err
}

// begin sends one CreateMultipartUpload request. An empty algorithm requests no checksums.
func (b *bucket) begin(ctx context.Context, key string, o provider.PutOptions, algorithm types.ChecksumAlgorithm) (provider.Upload, error) {
	out, err := b.client.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{
		Bucket: &b.name, Key: &key, StorageClass: types.StorageClass(o.Class),
		Metadata:          map[string]string{markName: string(o.Mark)},
		ChecksumAlgorithm: algorithm,
	})
	if err != nil {
		return nil, classify(err)
	}
	return &upload{
		b: b, key: key, id: out.UploadId, opts: o, parts: map[int]types.CompletedPart{},
		sums: algorithm != "", confirmed: out.ChecksumAlgorithm == algorithm, identified: hasRequestID(rawResponse(out.ResultMetadata).Header),
	}, nil
}

// partNumber converts a part index to S3's part number, which starts at 1.
func partNumber(n int) *int32 { return aws.Int32(int32(n) + 1) } // below 10,000

// Part implements provider.Upload.
func (u *upload) Part(ctx context.Context, n int, body *io.SectionReader) error {
	var sum *string
	if u.sums {
		crc, err := provider.CRC32C(body)
		if err != nil {
			return err
		}
		sum = &crc
	}
	err := u.part(ctx, n, body, sum)
	if u.sums && !u.confirmed {
		err = u.b.checksums.retryWithout(err, func() error { return u.part(ctx, n, body, nil) })
	}
	return err
}

// part sends one UploadPart request. sum is the body's checksum, or nil to send none.
func (u *upload) part(ctx context.Context, n int, body *io.SectionReader, sum *string) error {
	in := &s3.UploadPartInput{
		Bucket: &u.b.name, Key: &u.key, UploadId: u.id, PartNumber: partNumber(n),
		Body: io.NewSectionReader(body, 0, body.Size()), ContentLength: aws.Int64(body.Size()), ChecksumCRC32C: sum,
	}
	out, err := u.b.client.UploadPart(ctx, in, u.b.checksums.options(sum)...)
	if err == nil && u.identified && !hasRequestID(rawResponse(out.ResultMetadata).Header) {
		err = provider.Unverified(rawResponse(out.ResultMetadata).Response)
	}
	if err != nil {
		u.broken.Store(true)
		return classify(err)
	}
	u.b.checksums.learn(in.ChecksumCRC32C, out.ChecksumCRC32C)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.parts[n] = types.CompletedPart{PartNumber: in.PartNumber, ETag: out.ETag, ChecksumCRC32C: in.ChecksumCRC32C}
	return nil
}

// Complete implements provider.Upload.
func (u *upload) Complete(ctx context.Context, n int) (object.Version, error) {
	parts := make([]types.CompletedPart, n)
	u.mu.Lock()
	for i := range parts {
		parts[i] = u.parts[i]
	}
	u.mu.Unlock()
	return u.b.conditional(ctx, u.key, u.opts.Cond, &u.b.unquotedComplete, func(p preconditions) (object.Version, error) {
		v, err := u.complete(ctx, parts, p)
		// Google accepts only part numbers and ETags here, even if it has confirmed the algorithm.
		if u.sums && (strings.HasPrefix(code(err), "Malformed") || !u.confirmed && (isChecksumUnsupported(err) || code(err) == "InvalidPart")) {
			for i := range parts {
				parts[i].ChecksumCRC32C = nil
			}
			return u.complete(ctx, parts, p)
		}
		return v, err
	})
}

// complete sends one CompleteMultipartUpload request.
func (u *upload) complete(ctx context.Context, parts []types.CompletedPart, p preconditions) (object.Version, error) {
	out, err := u.b.client.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &u.b.name, Key: &u.key, UploadId: u.id, IfNoneMatch: p.noneMatch, IfMatch: p.match,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
	})
	if err != nil {
		return "", classifyWrite(err, u.opts.Cond)
	}
	if aws.ToString(out.ETag) == "" { // Ceph RGW 16. The upload has succeeded even if this lookup fails.
		if o, mark, err := u.b.Head(ctx, u.key); err == nil && mark == u.opts.Mark {
			return o.Version, nil
		}
	}
	return version(aws.ToString(out.ETag), string(u.opts.Mark)), nil
}

// lateParts is the initial delay between the repeated aborts of an upload with a failed part.
const lateParts = 50 * time.Millisecond

// Abort implements provider.Upload. A part that arrives during the abort may be kept and billed
// ("AbortMultipartUpload", Amazon S3 API Reference). So after a failed part, Abort repeats the request a few
// times, until the service no longer knows the upload.
func (u *upload) Abort(ctx context.Context) error {
	err := u.abort(ctx)
	for wait := lateParts; err == nil && u.broken.Load() && wait < 10*lateParts; wait *= 2 {
		if err := clock.Sleep(ctx, clock.Real, wait); err != nil {
			return err
		}
		err = u.abort(ctx)
	}
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

func (u *upload) abort(ctx context.Context) error {
	_, err := u.b.client.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: &u.b.name, Key: &u.key, UploadId: u.id})
	if !u.identified && status(err) == http.StatusNoContent { // at worst the parts are left to the lifecycle rule
		return nil
	}
	return classify(err)
}
