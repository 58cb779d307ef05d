package bucket

import (
	"cmp"
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// confirmAbsent lets fsapi.NotExist through only if the drive's identity can still be found (D28). A proxy that
// has lost its upstream returns 404 for everything, and so does a HEAD on a missing bucket.
func (d *Drive) confirmAbsent(ctx context.Context, name string, err error) error {
	if fsapi.FailureOf(err) != fsapi.FailureAbsent || isPolled(name) {
		return err
	}
	return cmp.Or(d.checkPresent(ctx), err)
}

// isPolled reports whether a blob's absence is not worth further requests: it is usual, and marks no data as damaged.
func isPolled(name string) bool { return strings.HasPrefix(name, drive.ClaimPrefix) }

// checkPresent returns an error unless the bucket has a drive's identity, even a damaged one.
func (d *Drive) checkPresent(ctx context.Context) error {
	switch _, failure := ReadIdentity(ctx, d.store); fsapi.FailureOf(failure) {
	case fsapi.FailureAbsent:
		return fsapi.Errorf(fsapi.NoDevice, "%v", failure) // not wrapped: no blob is missing
	case fsapi.FailureCorrupt:
		return nil
	default:
		return failure
	}
}
