package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// impatientClient reports when a response has begun and brought some white space.
type impatientClient struct{ alive chan struct{} }

func (c impatientClient) Do(req *http.Request) (*http.Response, error) {
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	head := make([]byte, 45) // the XML declaration has 39
	n, _ := io.ReadFull(resp.Body, head)
	close(c.alive)
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(strings.NewReader(string(head[:n])), resp.Body), resp.Body}
	return resp, nil
}

// The operations whose time grows with the object keep their client waiting, and still report its version or an error.
func TestSlowOperationsKeepTheClientWaiting(t *testing.T) {
	r, ctx := newVolumeRig(t), t.Context()
	r.door.keepAliveInterval = time.Millisecond
	r.put("src", "content")
	var stall atomic.Pointer[func()]
	r.fs.opening = func(context.Context) {
		if fn := stall.Swap(nil); fn != nil {
			(*fn)()
		}
	}
	// slowly makes the request stall until its client has heard from the door, and then calls meanwhile.
	slowly := func(meanwhile func()) func(*s3.Options) {
		c := impatientClient{make(chan struct{})}
		stall.Store(new(func() {
			select {
			case <-c.alive:
				meanwhile()
			case <-time.After(30 * time.Second):
				t.Error("the client heard nothing")
			}
		}))
		return func(o *s3.Options) { o.HTTPClient = c }
	}
	isNewest := func(id *string, versions string) {
		t.Helper()
		r.has("k", versions)
		if newest := r.history("k")[0].ID; aws.ToString(id) != newest {
			t.Errorf("the response names version %q, and the newest is %q", aws.ToString(id), newest)
		}
	}

	copied, err := r.CopyObject(ctx, &s3.CopyObjectInput{Bucket: box(), Key: aws.String("k"), CopySource: aws.String("box/src")}, slowly(func() {}))
	must(t, err)
	if isNewest(copied.VersionId, "content"); copied.CopySourceVersionId == nil || copied.CopyObjectResult.ETag == nil {
		t.Errorf("the copy returned %+v", copied)
	}

	u, err := r.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("k")})
	must(t, err)
	part, err := r.UploadPartCopy(ctx, &s3.UploadPartCopyInput{
		Bucket: box(), Key: u.Key, UploadId: u.UploadId, PartNumber: aws.Int32(1), CopySource: aws.String("box/src"), CopySourceRange: aws.String("bytes=0-3"),
	})
	must(t, err)
	complete := &s3.CompleteMultipartUploadInput{
		Bucket: box(), Key: u.Key, UploadId: u.UploadId, IfMatch: copied.CopyObjectResult.ETag,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: aws.Int32(1), ETag: part.CopyPartResult.ETag}}},
	}
	_, err = r.CompleteMultipartUpload(ctx, complete, slowly(func() { r.put("k", "first") }))
	refused(t, err, "PreconditionFailed")

	complete.IfMatch = nil
	done, err := r.CompleteMultipartUpload(ctx, complete, slowly(func() { r.put("k", "second") }))
	must(t, err)
	isNewest(done.VersionId, "cont second first content")
	r.put("k", "last")
	r.drop("k", done.VersionId)
	r.has("k", "last second first content")

	// A failed copy must not have a complete body: mc mv would delete its source.
	_, err = r.CopyObject(ctx, &s3.CopyObjectInput{Bucket: box(), Key: aws.String("new"), CopySource: aws.String("box/src"), IfNoneMatch: aws.String("*")},
		slowly(func() { r.put("new", "first") }), func(o *s3.Options) { o.Retryer = aws.NopRetryer{} })
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a copy that failed late returned %v, want a broken connection", err)
	}
	r.has("new", "first")
}
