package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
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

// keptCheckpoint returns the oldest checkpoint that a drive needs for Options.Keep, or nil. REQUIRES logMu.
func (s *Shipper) keptCheckpoint(p *driveState) (oldest *blobID) {
	if s.o.Keep == nil {
		return nil
	}
	for _, at := range s.o.Keep(p.d) {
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
	if c, found := p.checkpointBefore(at); found {
		var groups []blobID
		for o := range p.blobs {
			if o.kind == kindGroup && o.epoch == at.Epoch && o.last > c.last {
				groups = append(groups, o)
			}
		}
		if _, end := chainFrom(c.last, groups); end >= at.Seq {
			return nil
		}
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
