package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// foundParts holds the replicas and shards of one segment that a listing of the drives has found. The segment
// may have no record, or one that disagrees.
type foundParts struct {
	replicas []drive.Drive
	shards   []foundShard
}

type foundShard struct {
	d    drive.Drive
	blob drive.Blob
}

// findParts lists the replicas and shards on drives, by segment. The error names the drives that could not be
// listed completely; the result is valid all the same.
func findParts(ctx context.Context, drives []drive.Drive) (map[fsapi.SegmentID]*foundParts, error) {
	found := map[fsapi.SegmentID]*foundParts{}
	of := func(id fsapi.SegmentID) *foundParts {
		if found[id] == nil {
			found[id] = &foundParts{}
		}
		return found[id]
	}
	var errs []error
	for _, d := range drives {
		err := d.List(ctx, blob.SegmentPrefix, "", func(b drive.Blob) error {
			if id, err := blob.ParseSegmentName(b.Name); err == nil {
				of(id).replicas = append(of(id).replicas, d)
			}
			return nil
		})
		if err != nil {
			errs = append(errs, err)
			continue
		}
		err = d.List(ctx, blob.ShardPrefix, "", func(b drive.Blob) error {
			if id, _, err := blob.ParseShardName(b.Name); err == nil {
				of(id).shards = append(of(id).shards, foundShard{d, b})
			}
			return nil
		})
		if err != nil {
			errs = append(errs, err)
		}
	}
	return found, errors.Join(errs...)
}

// foundCopy is a copy assembled from parts that were found.
type foundCopy struct {
	fsapi.Placement
	size int64 // of the segment, if the copy is sharded
}

// copies groups the parts: the replicas of a tier form a copy, and so do shards whose headers have the same
// layout. Shards on several tiers are one copy, on the tier of the first. err names the shards left out.
func (f *foundParts) copies(ctx context.Context, s *blob.Store) (list []foundCopy, err error) {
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
	for _, d := range f.replicas {
		c := at(foundCopy{Placement: fsapi.Placement{Tier: d.Info().Tier}})
		c.Drives = append(c.Drives, d.Info().ID)
	}
	var errs []error
	for _, sh := range f.shards {
		h, err := s.IdentifyShard(ctx, sh.d, sh.blob)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		c := at(foundCopy{fsapi.Placement{Tier: sh.d.Info().Tier, K: h.Layout.K, M: h.Layout.M}, h.Layout.SegmentSize})
		if c.Drives[h.Index] == 0 {
			c.Drives[h.Index] = sh.d.Info().ID
		}
	}
	return list, errors.Join(errs...)
}

// widened fills the gaps in copies with shards whose headers are unreadable or disagree. The checksums of
// their blocks decide what is usable.
func (f *foundParts) widened(copies []foundCopy) []foundCopy {
	list := slices.Clone(copies)
	for k := range list {
		c := &list[k]
		if !c.Sharded() {
			continue
		}
		c.Placement = c.Clone()
		for _, sh := range f.shards {
			if _, i, err := blob.ParseShardName(sh.blob.Name); err == nil && i < len(c.Drives) && c.Drives[i] == 0 {
				c.Drives[i] = sh.d.Info().ID
			}
		}
	}
	return list
}

// want describes the copy as a storage policy would.
func (c *foundCopy) want() fsapi.CopySpec {
	w := fsapi.CopySpec{Tier: c.Tier, K: c.K, M: c.M}
	if !c.Sharded() {
		w.Replicas = min(len(c.Drives), fsapi.MaxReplicas)
	}
	return w
}

// open reads the segment's directory from the first copy that has it.
func (f *foundParts) open(ctx context.Context, s *blob.Store, id fsapi.SegmentID, copies []foundCopy) (*blob.SegmentReader, error) {
	var errs []error
	for _, d := range f.replicas {
		r, err := s.OpenSegment(ctx, d, id)
		if err == nil {
			return r, nil
		}
		errs = append(errs, err)
	}
	for i := range copies {
		c := &copies[i]
		if !c.Sharded() {
			continue
		}
		if !c.Readable() {
			errs = append(errs, fsapi.Errorf(fsapi.Corrupt, "only %d of %d+%d shards are there", c.Count(), c.K, c.M))
			continue
		}
		r, err := s.OpenShards(ctx, id, c.size, &c.Placement)
		if err == nil {
			return r, nil
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "no part of segment %v can be identified", id)
	}
	return nil, fsapi.Wrap(fsapi.KindOf(errs[0]), errors.Join(errs...), "open segment "+id.String())
}

// isOn reports whether a drive has a replica or a shard.
func (f *foundParts) isOn(id fsapi.DriveID) bool {
	return slices.ContainsFunc(f.replicas, func(d drive.Drive) bool { return d.Info().ID == id }) ||
		slices.ContainsFunc(f.shards, func(s foundShard) bool { return s.d.Info().ID == id })
}
