package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file keeps and restores the states that Options.Keep names. It ignores the stamp of a Position.

// checkpointBefore returns the newest checkpoint that the drive has of a position's epoch, up to its batch.
func (p *driveState) checkpointBefore(at Position) (c blobID, found bool) {
	for o, b := range p.blobs {
		if o.kind == kindCheckpoint && !b.damaged && o.epoch == at.Epoch && o.last <= at.Seq && (!found || o.last > c.last) {
			c, found = o, true
		}
	}
	return c, found
}

// pathTo returns the blobs from which the drive restores a position, in order; nil if it cannot.
func (p *driveState) pathTo(at Position) []blobID {
	if c, found := p.checkpointBefore(at); found {
		return p.pathFrom(c, at)
	}
	return nil
}

// pathFrom is pathTo from a given checkpoint.
func (p *driveState) pathFrom(c blobID, at Position) []blobID {
	var groups []blobID
	for o := range p.blobs {
		if o.kind == kindGroup && o.epoch == at.Epoch && o.last > c.last && o.first <= at.Seq {
			groups = append(groups, o)
		}
	}
	if chain, end := chainFrom(c.last, groups); end >= at.Seq {
		return append([]blobID{c}, chain...)
	}
	return nil
}

// lackedForKept returns the blobs, with their sizes, that a drive lacks for the newest kept state before the base. It returns none if no
// other drive has them, or if the drive has nothing of this epoch. REQUIRES logMu.
func (s *Shipper) lackedForKept(p *driveState) (lacked []storedGroup) {
	if s.o.Keep == nil {
		return nil
	}
	at := Position{Epoch: s.epoch}
	for _, kept := range s.o.Keep(p.d) {
		if cmp.Or(kept.Epoch, s.epoch) == s.epoch && kept.Seq < s.base.last {
			at.Seq = max(at.Seq, kept.Seq)
		}
	}
	own, found := p.checkpointBefore(at)
	if !found || p.pathFrom(own, at) != nil {
		return nil
	}
	all := driveState{blobs: map[blobID]storedBlob{}}
	for _, from := range s.drives {
		maps.Copy(all.blobs, from.blobs)
	}
	var cheapest []blobID
	for _, path := range [][]blobID{all.pathFrom(own, at), all.pathTo(at)} {
		if path = slices.DeleteFunc(path, p.has); len(path) > 0 && (cheapest == nil || all.sizeOf(path) < all.sizeOf(cheapest)) {
			cheapest = path
		}
	}
	for _, o := range cheapest {
		lacked = append(lacked, storedGroup{blobID: o, size: all.blobs[o].size})
	}
	return lacked
}

// storeKept copies lackedForKept from the other drives. A drive whose line is slower than the log skips from checkpoint to
// checkpoint, and would otherwise miss every state in between.
func (j *catchUpPass) storeKept(ctx context.Context) error {
	s, p := j.s, j.p
	for _, b := range s.lackedForKept(p) {
		if err := j.putKeyring(ctx); err != nil {
			return err
		}
		sources, to := j.metered(j.sources(b.blobID)...), j.metered(p.d)[0]
		err := j.unlocked(func() error {
			return copyFromAny(ctx, sources, to, b.blobID, s.o.StoreKey, func() error { return nil })
		})
		if errors.Is(err, errLost) || errors.Is(err, errUnreachable) || errors.Is(err, fsapi.NoSpace) { // the base matters more
			return nil
		}
		if err != nil {
			return err
		}
		p.blobs[b.blobID] = storedBlob{size: b.size, copies: p.blobs[b.blobID].copies.withFirst()}
	}
	return nil
}

// keptCheckpoint returns the oldest checkpoint that a drive needs for Options.Keep, or nil. That includes the states that slower
// drives have yet to copy from it, as long as those work. REQUIRES logMu.
func (s *Shipper) keptCheckpoint(p *driveState) (oldest *blobID) {
	if s.o.Keep == nil {
		return nil
	}
	states := slices.Clone(s.o.Keep(p.d))
	for _, slower := range s.drives {
		if slower.err == nil && slower.seq < p.seq && slower.hasUpTo(s.epoch, 0) && !p.full {
			states = append(states, slices.DeleteFunc(slices.Clone(s.o.Keep(slower.d)), func(at Position) bool { return at.Seq <= slower.seq })...)
		}
	}
	for _, at := range states {
		at.Epoch = cmp.Or(at.Epoch, s.epoch)
		if c, found := p.checkpointBefore(at); found && (oldest == nil || supersededBy(c, *oldest)) {
			oldest = &c
		}
	}
	return oldest
}

// restoresTimeout bounds the wait of Restores for logMu, which is held while a start lists the drives.
const restoresTimeout = time.Second

// Restores returns nil if a drive has the blobs for the state at a position. It returns fsapi.NotExist if the drive
// lacks them now, and fsapi.Busy if its blobs are not known.
func (s *Shipper) Restores(ctx context.Context, id fsapi.DriveID, at Position) error {
	ctx, cancel := context.WithTimeout(ctx, restoresTimeout)
	defer cancel()
	if lock(ctx, s.logMu) != nil {
		return fsapi.Errorf(fsapi.Busy, "the log is being resumed")
	}
	defer unlock(s.logMu)
	p := s.drives[id]
	if p == nil || p.blobs == nil {
		return fsapi.Errorf(fsapi.Busy, "drive %v has not been listed", id)
	}
	if p.pathTo(at) != nil {
		return nil
	}
	if !p.listed {
		return fsapi.Errorf(fsapi.Busy, "drive %v must be listed again", id)
	}
	return fsapi.Errorf(fsapi.NotExist, "drive %v cannot restore batch %d", id, at.Seq)
}

// Replay is like Restore, but begins with the newest checkpoint of a position's epoch up to its batch, and so passes through
// that state unless the log has a gap before it. It ends where that epoch or its gapless run does, or when apply returns
// ErrStop, and returns the last batch that apply has accepted.
func Replay(ctx context.Context, drives []drive.Drive, storeKey []byte, through Position, apply func(kv.Batch) error) (kv.Seq, error) {
	r := &restorer{key: storeKey, until: math.MaxUint64, apply: apply, catalog: readCatalog(ctx, drives)}
	maps.DeleteFunc(r.catalog.locations, func(id blobID, _ []drive.Drive) bool {
		return id.epoch != through.Epoch || id.kind == kindCheckpoint && id.last > through.Seq
	})
	r.catalog.highestEpoch = through.Epoch
	res, err := r.restore(ctx)
	if errors.Is(err, ErrStop) {
		err = nil
	}
	return res.Seq, err
}

// ErrStop ends a Replay early.
var ErrStop = errors.New("no more batches are wanted")
