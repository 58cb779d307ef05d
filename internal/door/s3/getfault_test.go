package s3

import (
	"context"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// stopping is a volume whose files can still be read but not described, as on a node that stops between the two calls.
type stopping struct{ vfs.FS }

type stoppingFile struct{ vfs.File }

func (s stopping) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := s.FS.Open(ctx, c, ino, flags)
	return stoppingFile{f}, err
}

func (stoppingFile) Attr(context.Context) (fsapi.Attr, error) {
	return fsapi.Attr{}, fsapi.Errorf(fsapi.Closed, "the node stops")
}

func TestFailedGetIsNoEmptyObject(t *testing.T) {
	r := newRig(t)
	r.put("k", "content")
	r.fs.FS = stopping{r.fs.FS}
	_, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("k")})
	refused(t, err, "ServiceUnavailable")
}
