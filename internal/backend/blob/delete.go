package blob

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// PartBlob identifies the blob of a replica or shard.
type PartBlob struct {
	Drive   fsapi.DriveID
	IsShard bool
	Index   int   // of the shard
	Size    int64 // of the blob in bytes; 0 if it is not known
}

// PartsOf returns the parts of some copies of a segment of size bytes. size may be 0 if it is not known.
func PartsOf(size int64, copies ...fsapi.Placement) (parts []PartBlob) {
	for i := range copies {
		c := &copies[i]
		for n, d := range c.Drives {
			if d == 0 {
				continue
			}
			p := PartBlob{Drive: d, IsShard: c.Sharded(), Index: n}
			if size > 0 {
				p.Size = PartSize(size, c, n)
			}
			parts = append(parts, p)
		}
	}
	return parts
}

// IsRecordedIn reports whether a segment's record lists this part.
func (p PartBlob) IsRecordedIn(s *fsapi.Segment) bool {
	return s.HasPartOn(p.IsShard, p.Index, p.Drive)
}

// Reason says why parts are deleted, and so which proof Deleter.Delete requires.
type Reason uint8

// The reasons.
const (
	// Abandoned: this process has issued the segment's id, and will never record it.
	Abandoned Reason = iota + 1
	// Surplus: the segment's durable record does not list the part, or a tombstone has replaced the record. The caller
	// excludes the writers of the segment, which may accept an existing blob as their own.
	Surplus
	// Dead: the segment has a durable tombstone.
	Dead
	// DeadUnsynced is Dead for a tombstone that a full bucket cannot store. The caller has checked what a crash would need.
	DeadUnsynced
)

// DeletionRecords is the metadata that proves a deletion. Safe for concurrent use.
type DeletionRecords interface {
	// Segment returns a segment's record, or fsapi.NotExist.
	Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error)
	HasTombstone(ctx context.Context, id fsapi.SegmentID) (bool, error)
	// Sync makes all that was read before it durable.
	Sync(ctx context.Context) error
}

// ErrUnproven refuses a deletion for which the metadata has no proof. Its kind is fsapi.Precondition.
var ErrUnproven = fsapi.Errorf(fsapi.Precondition, "the metadata does not prove that it is dead")

// Deleter is the only code that deletes replicas and shards (deletion fails closed, D4; in doubt keep, D32).
type Deleter struct {
	Store   *Store
	Records DeletionRecords // may be nil for Abandoned
	// OthersNeed reports whether other metadata than Records still needs a dead part: an older copy, or another
	// history. It may be nil for Abandoned and Surplus.
	OthersNeed func(context.Context, PartBlob) bool
}

// Deletion is the outcome of Deleter.Delete.
type Deletion struct {
	Deleted []PartBlob // or found absent
	Needed  []PartBlob // kept for Deleter.OthersNeed
	Failed  error      // of the drives. The orphan sweep tries again
}

// Delete checks the proof that why requires, and then deletes parts of a segment. It leaves out those that the segment's record
// lists. After an error, such as ErrUnproven, it has deleted nothing.
func (d Deleter) Delete(ctx context.Context, why Reason, id fsapi.SegmentID, parts ...PartBlob) (out Deletion, err error) {
	if len(parts) == 0 {
		return out, nil
	}
	if parts, err = d.prove(ctx, why, id, parts); err != nil {
		return out, err
	}
	if why == Surplus { // a cancelled request could take effect after the part is written again
		ctx = context.WithoutCancel(ctx)
	}
	drives := d.Store.o.Drives
	for _, p := range parts {
		if (why == Dead || why == DeadUnsynced) && d.OthersNeed(ctx, p) {
			out.Needed = append(out.Needed, p)
			continue
		}
		on, err := drives.Drive(p.Drive)
		if err != nil {
			out.Failed = errors.Join(out.Failed, err)
			continue
		}
		err = on.Delete(ctx, blobName(id, p.IsShard, p.Index))
		if set, ok := drives.(*DriveSet); ok {
			set.noteRemoval(p.Drive)
		}
		if err == nil || errors.Is(err, fsapi.NotExist) {
			out.Deleted = append(out.Deleted, p)
			continue
		}
		out.Failed = errors.Join(out.Failed, err)
		if !fsapi.IsInaccessible(err) { // an outage is logged once, by the drive
			d.Store.o.Log.Info("a part of a segment is left to the orphan sweep", "segment", id, "drive", p.Drive, "err", err)
		}
	}
	return out, nil
}

// prove returns those of parts that may be deleted.
func (d Deleter) prove(ctx context.Context, why Reason, id fsapi.SegmentID, parts []PartBlob) ([]PartBlob, error) {
	if why == Abandoned {
		return parts, d.proveAbandoned(ctx, id)
	}
	seg, err := d.Records.Segment(ctx, id)
	switch {
	case err == nil && why == Surplus:
		parts = slices.DeleteFunc(slices.Clone(parts), func(p PartBlob) bool { return p.IsRecordedIn(&seg) })
	case err == nil: // it has been adopted since it died
		return nil, ErrUnproven
	case !errors.Is(err, fsapi.NotExist):
		return nil, err
	default: // a missing record alone proves nothing
		dead, err := d.Records.HasTombstone(ctx, id)
		if err != nil {
			return nil, err
		}
		if !dead {
			return nil, ErrUnproven
		}
	}
	if why == DeadUnsynced {
		return parts, nil
	}
	return parts, d.Records.Sync(ctx) // or a crash could bring back a record that lists them
}

func (d Deleter) proveAbandoned(ctx context.Context, id fsapi.SegmentID) error {
	if _, own := d.Store.IssuedAt(id); !own { // another process or history may have recorded it
		return ErrUnproven
	}
	_, err := d.Store.o.Index.Segment(ctx, id)
	switch {
	case err == nil:
		return ErrUnproven
	case errors.Is(err, fsapi.NotExist):
		return nil
	}
	return err
}

// DeleteAbandoned deletes parts of a new segment that will never be recorded. It leaves failures to the orphan sweep.
func (s *Store) DeleteAbandoned(ctx context.Context, id fsapi.SegmentID, parts ...PartBlob) {
	if _, err := (Deleter{Store: s}).Delete(ctx, Abandoned, id, parts...); err != nil {
		s.o.Log.Debug("an abandoned segment is left to the orphan sweep", "segment", id, "err", err)
	}
}
