package readonly

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// errReadOnly refuses a change.
var errReadOnly = fsapi.Errorf(fsapi.ReadOnly, "the store is open for reading only")

// Drive wraps d so that reads bypass its caches and yield to those of users, and all changes
// are refused. read, unless nil, gets the size of each read. Safe for concurrent use.
func Drive(d drive.Drive, read func(bytes int)) drive.Drive {
	return &readOnlyDrive{Drive: d, read: read}
}

type readOnlyDrive struct {
	drive.Drive
	read func(bytes int)
}

// ReadAt implements drive.Drive.
func (d *readOnlyDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	ctx = drive.Background(drive.Uncached(ctx))
	n, err := d.Drive.ReadAt(ctx, name, off, p)
	if d.read != nil {
		d.read(n)
	}
	return n, err
}

// Create implements drive.Drive.
func (*readOnlyDrive) Create(context.Context, string, int64) (drive.Writer, error) {
	return nil, errReadOnly
}

// Delete implements drive.Drive.
func (*readOnlyDrive) Delete(context.Context, string) error { return errReadOnly }

// Replace implements drive.Drive.
func (*readOnlyDrive) Replace(context.Context, string, []byte) error { return errReadOnly }

// Close implements drive.Drive: the drive stays open for its owner.
func (*readOnlyDrive) Close() error { return nil }

// Drives implements blob.Drives over the drives that are available.
type Drives map[fsapi.DriveID]drive.Drive

// Drive implements blob.Drives.
func (s Drives) Drive(id fsapi.DriveID) (drive.Drive, error) {
	if d := s[id]; d != nil {
		return d, nil
	}
	return nil, fsapi.NotExist
}

// Place implements blob.Drives.
func (Drives) Place(context.Context, blob.PlacementRequest) ([]drive.Drive, error) {
	return nil, errReadOnly
}

// State implements blob.Drives.
func (s Drives) State(id fsapi.DriveID) drive.State {
	if s[id] == nil {
		return drive.Offline
	}
	return drive.Online
}

// Holds reports whether, according to its record, a segment has a replica or enough shards on these drives.
func (s Drives) Holds(seg *fsapi.Segment) bool {
	for i := range seg.Copies {
		n := 0
		for _, id := range seg.Copies[i].Drives {
			if s[id] != nil {
				n++
			}
		}
		if n >= max(1, seg.Copies[i].K) {
			return true
		}
	}
	return false
}

// Blobs returns a blob.Store that reads from these drives only, and repairs nothing. onBad, which may be nil, is
// blob.Options.OnBadPart. The caller closes the store.
func (s Drives) Blobs(index blob.Index, keys blob.Keys, onBad func(blob.BadPart)) (*blob.Store, error) {
	return blob.New(blob.Options{
		Index: availableIndex{index, s}, Keys: keys, Drives: s, CacheBytes: 16 << 20, Workers: ParallelReads, PrefetchBytes: -1,
		ReportToLeader: func(blob.PartRef) {}, OnBadPart: onBad,
	})
}

// ParallelReads is how many concurrent reads a store of Blobs is sized for.
const ParallelReads = 4

// availableIndex hides the parts that are not on drives, so that a failed read reports the error of an available copy.
type availableIndex struct {
	blob.Index
	drives Drives
}

// Segment implements blob.Index.
func (x availableIndex) Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error) {
	seg, err := x.Index.Segment(ctx, id)
	seg.Copies = fsapi.CloneCopies(seg.Copies)
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, on := range c.Drives {
			if x.drives[on] == nil {
				c.Drives[n] = 0 // marks a missing shard
			}
		}
		if !c.Sharded() {
			c.Drives = slices.DeleteFunc(c.Drives, func(on fsapi.DriveID) bool { return on == 0 })
		}
	}
	return seg, err
}
