package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// shardGroup holds the shards of one segment that were found on any drive.
type shardGroup struct {
	id              fsapi.SegmentID
	parts           []*storedPart // by drive and index
	allDrivesListed bool
	layouts         []shardCopy
	unidentified    int // parts without a readable header
}

// shardCopy holds the shards of one erasure layout.
type shardCopy struct {
	fsapi.Placement
	size int64 // of the segment
}

// sweepOrphanShards deletes all shards of an unrecorded segment together if they are proven dead. It acts only when p
// is the group's first shard, and so once per sweep.
func (gc *collector) sweepOrphanShards(ctx context.Context, p *storedPart, o GCOptions, r *OrphanReport) error {
	g, err := gc.groupShards(ctx, p.id)
	if err != nil {
		return err
	}
	if len(g.parts) == 0 || g.parts[0].drive() != p.drive() || g.parts[0].index != p.index {
		return ctxErr(ctx)
	}
	for _, q := range g.parts {
		if !gc.oldEnough(q.id, q.blob, o.SkipDelay) {
			r.Waiting += len(g.parts)
			return ctxErr(ctx)
		}
	}
	dead, err := gc.proveShardsDead(ctx, g)
	if err != nil {
		return gc.noteUnreadable(ctx, g.parts, err, o, r)
	}
	if !dead {
		r.Waiting += len(g.parts)
	}
	if !dead || r.dryRun {
		return ctxErr(ctx)
	}
	for _, q := range g.parts {
		if err := gc.skipOnError(ctx, q, gc.deleteBlob(ctx, q, r), r); err != nil {
			return err
		}
	}
	return nil
}

// groupShards finds all shards of a segment on the drives that can be read.
func (gc *collector) groupShards(ctx context.Context, id fsapi.SegmentID) (*shardGroup, error) {
	g := &shardGroup{id: id}
	var err error
	if g.allDrivesListed, err = gc.allReadable(ctx); err != nil {
		return nil, err
	}
	for _, d := range gc.o.Drives.All() {
		if !gc.o.Drives.State(d.Info().ID).Readable() {
			continue
		}
		err := d.List(ctx, blob.ShardNamePrefix(id), "", func(b drive.Blob) error {
			p := &storedPart{d: d, blob: b}
			if err := p.parseName(); err == nil && p.isShard {
				g.parts = append(g.parts, p)
			}
			return nil
		})
		if err != nil {
			if e := ctxErr(ctx); e != nil {
				return nil, e
			}
			g.allDrivesListed = false
		}
	}
	for _, p := range g.parts {
		h, err := gc.o.Store.IdentifyShard(ctx, p.d, p.blob)
		switch {
		case err == nil:
			g.add(p, h)
		case errors.Is(err, fsapi.Corrupt):
			g.unidentified++
		default: // the shard may be intact
			if e := ctxErr(ctx); e != nil {
				return nil, e
			}
			g.unidentified++
			g.allDrivesListed = false
		}
	}
	return g, nil
}

// add files a shard under its layout, regardless of its tier.
func (g *shardGroup) add(p *storedPart, h erasure.Header) {
	l := h.Layout
	i := slices.IndexFunc(g.layouts, func(c shardCopy) bool { return c.K == l.K && c.M == l.M && c.size == l.SegmentSize })
	if i < 0 {
		i = len(g.layouts)
		place := fsapi.Placement{Tier: p.d.Info().Tier, K: l.K, M: l.M, Drives: make([]fsapi.DriveID, l.Shards())}
		g.layouts = append(g.layouts, shardCopy{place, l.SegmentSize})
	}
	if g.layouts[i].Drives[p.index] == 0 {
		g.layouts[i].Drives[p.index] = p.drive()
	}
}

// allReadable reports whether every recorded or attached drive is readable.
func (gc *collector) allReadable(ctx context.Context) (bool, error) {
	recs, err := gc.o.Meta.Drives(ctx)
	if err != nil {
		return false, err
	}
	for _, rec := range recs {
		if !gc.o.Drives.State(rec.ID).Readable() {
			return false, nil
		}
	}
	for _, d := range gc.o.Drives.All() {
		if !gc.o.Drives.State(d.Info().ID).Readable() {
			return false, nil
		}
	}
	return true, nil
}

// tooFewToDecode reports whether no layout has K shards, even counting the unidentified ones.
func (g *shardGroup) tooFewToDecode() bool {
	return len(g.layouts) > 0 && !slices.ContainsFunc(g.layouts, func(c shardCopy) bool { return c.Count()+g.unidentified >= c.K })
}

// openShards opens the segment from the first layout with enough shards. It returns nil, nil if there is none.
func (gc *collector) openShards(ctx context.Context, g *shardGroup) (r *blob.SegmentReader, err error) {
	var errs []error
	for i := range g.layouts {
		c := &g.layouts[i]
		if !c.Readable() {
			continue
		}
		r, err := gc.o.Store.OpenShards(ctx, g.id, c.size, &c.Placement)
		if err == nil {
			return r, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// proveShardsDead reports whether the shards of an unrecorded segment are dead: either its directory proves it, or they are
// too few to decode and no drive can hold more. False without an error means that a later sweep must decide.
func (gc *collector) proveShardsDead(ctx context.Context, g *shardGroup) (dead bool, err error) {
	for i := range g.layouts {
		c := &g.layouts[i]
		if !c.Readable() {
			continue
		}
		sr, err := gc.o.Store.OpenShards(ctx, g.id, c.size, &c.Placement)
		if err != nil {
			return false, err
		}
		if err := gc.proveOrphanDead(ctx, g.id, sr.Directory()); err != nil {
			return false, err
		}
		dead = true
	}
	switch {
	case dead:
		return true, nil
	case !g.allDrivesListed:
		return false, nil
	case !g.tooFewToDecode():
		return false, fsapi.Errorf(fsapi.Corrupt, "%d of %d shards of segment %v, which has no record, have no readable header", g.unidentified, len(g.parts), g.id)
	}
	return true, gc.confirmUnrecorded(ctx, g.id)
}
