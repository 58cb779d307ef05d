package s3

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// preconditions are the headers If-None-Match and If-Match of a write; nil: not sent.
type preconditions struct{ noneMatch, match *string }

func preconditionsOf(c object.Condition, unquoted bool) (p preconditions) {
	switch etag := string(c.Version()); {
	case c.Absent():
		p.noneMatch = aws.String("*")
	case etag != "" && unquoted:
		p.match = &etag
	case etag != "":
		p.match = aws.String(`"` + etag + `"`)
	}
	return p
}

// conditional calls write with the headers of c, at most twice.
//
// RFC 9110 puts the ETag of If-Match in quotes, but Ceph RGW matches it only without them. The other
// spelling is tried only if the object has the very version that was refused: a service may ignore a
// header that it cannot parse, and must not get one from a writer that has lost. unquoted remembers the
// spelling that worked last, which may change when the service is upgraded.
func (b *bucket) conditional(
	ctx context.Context, key string, c object.Condition, unquoted *atomic.Bool, write func(preconditions) (object.Version, error),
) (object.Version, error) {
	if c.Version() == "" {
		return write(preconditionsOf(c, false))
	}
	// MinIO ignores If-Match if there is no object. These writes are rare, so a lookup costs little.
	_, _, err := b.Head(ctx, key)
	if errors.Is(err, fsapi.NotExist) { // or the bucket is missing, which must not fence the writer
		_, _, err = b.headByGet(ctx, key, aws.String(firstByte))
	}
	if errors.Is(err, fsapi.NotExist) {
		return "", fsapi.Errorf(fsapi.Precondition, "there is no object")
	} else if err != nil {
		return "", err
	}
	first := unquoted.Load()
	v, err := write(preconditionsOf(c, first))
	if !errors.Is(err, fsapi.Precondition) {
		return v, err
	}
	current, _, headErr := b.Head(ctx, key)
	if headErr != nil && !errors.Is(headErr, fsapi.NotExist) {
		return "", headErr // fsapi.Precondition would fence a writer that may not have lost
	}
	if current.Version != c.Version() {
		return "", err
	}
	if v, err = write(preconditionsOf(c, !first)); err == nil {
		unquoted.Store(!first)
	}
	return v, err
}
