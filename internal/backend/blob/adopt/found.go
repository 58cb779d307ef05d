package adopt

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Part is a replica or shard that a listing has found.
type Part struct {
	blob.PartBlob
	Segment fsapi.SegmentID
	On      drive.Drive
	Blob    drive.Blob
}

// ParsePart identifies a blob by its name. It returns fsapi.Invalid unless that is the name of a replica or shard.
func ParsePart(d drive.Drive, b drive.Blob) (p Part, err error) {
	p = Part{PartBlob: blob.PartBlob{Drive: d.Info().ID, Size: b.Size}, On: d, Blob: b}
	if p.Segment, err = blob.ParseSegmentName(b.Name); err == nil {
		return p, nil
	}
	id, index, shardErr := blob.ParseShardName(b.Name)
	if shardErr != nil {
		return p, err
	}
	p.Segment, p.Index, p.IsShard = id, index, true
	return p, nil
}

// listPage is the number of blobs that List passes at a time.
const listPage = 1000

// List passes a drive's replicas and shards to fn, in pages. No listing is open while fn runs. It stops at the first error.
func List(ctx context.Context, d drive.Drive, fn func([]drive.Blob) error) error {
	for _, prefix := range []string{blob.SegmentPrefix, blob.ShardPrefix} {
		for after := ""; ; {
			var page []drive.Blob
			err := d.List(ctx, prefix, after, func(b drive.Blob) error {
				if page = append(page, b); len(page) == listPage {
					return io.EOF
				}
				return nil
			})
			if err != nil {
				return err
			}
			if err := fn(page); err != nil {
				return err
			}
			if len(page) < listPage {
				break
			}
			after = page[len(page)-1].Name
		}
	}
	return nil
}

// Parts are parts of one segment, which may have no record, or one that disagrees. There is at least one.
type Parts []Part

// Find lists all replicas and shards on drives, by segment. The error names the drives that could not be listed
// completely; the result is valid all the same.
func Find(ctx context.Context, drives []drive.Drive) (map[fsapi.SegmentID]Parts, error) {
	found := map[fsapi.SegmentID]Parts{}
	var errs []error
	for _, d := range drives {
		errs = append(errs, List(ctx, d, func(page []drive.Blob) error {
			for _, b := range page {
				if p, err := ParsePart(d, b); err == nil {
					found[p.Segment] = append(found[p.Segment], p)
				}
			}
			return nil
		}))
	}
	return found, errors.Join(errs...)
}

// ID returns the id of the segment.
func (f Parts) ID() fsapi.SegmentID { return f[0].Segment }

// IsOn reports whether a drive has a replica or a shard.
func (f Parts) IsOn(id fsapi.DriveID) bool {
	return slices.ContainsFunc(f, func(p Part) bool { return p.Drive == id })
}

// Replicas returns the parts that are no shards.
func (f Parts) Replicas() []Part {
	return slices.DeleteFunc(slices.Clone(f), func(p Part) bool { return p.IsShard })
}

// foundCopy is a copy assembled from parts that were found.
type foundCopy struct {
	fsapi.Placement
	size int64 // of the segment, if the copy is sharded
}

// copies groups the parts: the replicas of a tier form a copy, and so do shards whose headers have the same
// layout. Shards on several tiers are one copy, on the tier of the first. err names the shards left out.
func (f Parts) copies(ctx context.Context, s *blob.Store) (list []foundCopy, err error) {
	at := func(c foundCopy) *foundCopy {
		i := slices.IndexFunc(list, func(o foundCopy) bool {
			return o.K == c.K && o.M == c.M && o.size == c.size && (c.K > 0 || o.Tier == c.Tier)
		})
		if i < 0 {
			c.Drives = make([]fsapi.DriveID, c.K+c.M)
			i, list = len(list), append(list, c)
		}
		return &list[i]
	}
	var errs []error
	for _, p := range f {
		tier := p.On.Info().Tier
		if !p.IsShard {
			c := at(foundCopy{Placement: fsapi.Placement{Tier: tier}})
			c.Drives = append(c.Drives, p.Drive)
			continue
		}
		h, err := s.IdentifyShard(ctx, p.On, p.Blob)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		c := at(foundCopy{fsapi.Placement{Tier: tier, K: h.Layout.K, M: h.Layout.M}, h.Layout.SegmentSize})
		if c.Drives[h.Index] == 0 {
			c.Drives[h.Index] = p.Drive
		}
	}
	return list, errors.Join(errs...)
}

// widen fills the gaps in copies with shards whose headers are unreadable or disagree, and reports whether there were any. The
// checksums of their blocks decide what is usable.
func (f Parts) widen(copies []foundCopy) (changed bool) {
	for i := range copies {
		c := &copies[i]
		for _, p := range f {
			if c.Sharded() && p.IsShard && p.Index < len(c.Drives) && c.Drives[p.Index] == 0 {
				c.Drives[p.Index], changed = p.Drive, true
			}
		}
	}
	return changed
}

// ErrTooFewShards says that the shards which were found cannot be decoded, even if all are intact. Its kind is fsapi.Corrupt.
var ErrTooFewShards = fsapi.Errorf(fsapi.Corrupt, "too few shards")

// Open reads the segment's directory from the first copy that has it. Its error may wrap ErrTooFewShards or blob.ErrForeign.
func (f Parts) Open(ctx context.Context, s *blob.Store) (*blob.SegmentReader, error) {
	copies, unidentified := f.copies(ctx, s)
	r, err := f.open(ctx, s, copies)
	if err != nil {
		return nil, errors.Join(err, unidentified)
	}
	return r, nil
}

// open implements Open. It widens copies if they do not open as they are.
func (f Parts) open(ctx context.Context, s *blob.Store, copies []foundCopy) (*blob.SegmentReader, error) {
	var errs []error
	for _, p := range f.Replicas() {
		r, err := s.OpenSegment(ctx, p.On, f.ID())
		if err == nil {
			return r, nil
		}
		errs = append(errs, err)
	}
	for again := true; again; again = f.widen(copies) {
		for i := range copies {
			if c := &copies[i]; c.Sharded() && c.Readable() {
				r, err := s.OpenShards(ctx, f.ID(), c.size, &c.Placement)
				if err == nil {
					return r, nil
				}
				errs = append(errs, err)
			}
		}
	}
	switch {
	case len(errs) > 0:
		return nil, errors.Join(errs...)
	case len(copies) > 0:
		return nil, fsapi.Errorf(fsapi.Corrupt, "%w: only %d of %d+%d shards are there", ErrTooFewShards, copies[0].Count(), copies[0].K, copies[0].M)
	}
	return nil, fsapi.Errorf(fsapi.Corrupt, "no shard of segment %v has a readable header", f.ID())
}

// IsPermanent reports whether a retry would meet the read error err again. A joined error has the kind of its first part, so
// a damaged replica would hide that another one was merely unreachable.
func IsPermanent(err error) bool {
	for e := err; e != nil; e = errors.Unwrap(e) {
		if joined, ok := e.(interface{ Unwrap() []error }); ok && slices.ContainsFunc(joined.Unwrap(), hidesOutage) {
			return false
		}
	}
	return fsapi.IsDamage(err)
}

// hidesOutage reports whether a part of a joined error is, or has, a failure that says nothing about the data.
func hidesOutage(err error) bool {
	return fsapi.FailureOf(err) != fsapi.FailureNone && !IsPermanent(err)
}

// mayRecover reports whether data may be intact despite a read error. A disk that has dropped out fails like a bad sector.
func mayRecover(err error) bool { return !IsPermanent(err) || fsapi.IsMediaError(err) }
