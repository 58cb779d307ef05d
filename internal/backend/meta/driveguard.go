package meta

import (
	"context"
	"fmt"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A writer chooses its drives long before it records what it wrote there. Meanwhile a drive may be found empty, declared
// safe to pull, or removed. So each transaction that adds a part to a segment record reads the record of that drive.
// The read is tracked, like DeleteDrive's scan of the segments: whichever commits second sees the other (D1).

// ErrDriveLeft refuses a replica or shard on a drive that is leaving or has been removed. Nothing was committed: the
// caller writes the part again, on another drive. Its kind is fsapi.Conflict.
var ErrDriveLeft = fsapi.Errorf(fsapi.Conflict, "the drive is being emptied or has been removed")

type adoptingKey struct{}

// Adopting returns a context in which ChangeSegment and Relocate accept parts on drives that are leaving, and Relocate
// segments with a tombstone. It is for recovery, which finds parts and cannot choose their drives.
func Adopting(ctx context.Context) context.Context {
	return context.WithValue(ctx, adoptingKey{}, true)
}

func isAdopting(ctx context.Context) bool { return ctx.Value(adoptingKey{}) != nil }

type droppingKey struct{}

// Dropping returns a context in which ChangeSegment reads the records of a segment's drives before it calls its function.
// It is for changes that give up parts on the strength of others: if one of those drives starts to leave before the commit,
// the function runs again.
func Dropping(ctx context.Context) context.Context {
	return context.WithValue(ctx, droppingKey{}, true)
}

// trackDrives reads the records of a segment's drives if ctx is from Dropping. r must be tracked.
func trackDrives(ctx context.Context, r kv.Reader, seg *fsapi.Segment) error {
	if ctx.Value(droppingKey{}) == nil {
		return nil
	}
	for i := range seg.Copies {
		for _, id := range seg.Copies[i].Drives {
			if _, _, err := r.Get(driveKey(id)); err != nil {
				return err
			}
		}
	}
	return nil
}

// driveGuard decides which drives may get new parts.
type driveGuard struct {
	leaving func(DriveRecord) bool // Options.DriveLeaving
}

// checkNewParts returns ErrDriveLeft if seg has a part that old lacks on a drive that takes none. old is nil for a new
// segment. r must be tracked.
func (g driveGuard) checkNewParts(r kv.Reader, old, seg *fsapi.Segment, adopting bool) error {
	if g.leaving == nil {
		return nil
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, id := range c.Drives {
			if id == 0 || old != nil && old.HasPartOn(c.Sharded(), n, id) {
				continue
			}
			d, ok, err := getRecord(r, driveKey(id), decodeDrive)
			if err != nil {
				return err
			}
			if !ok || !adopting && g.leaving(d) {
				return fmt.Errorf("record segment %s on drive %s: %w", seg.ID, id, ErrDriveLeft)
			}
		}
	}
	return nil
}
