package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Restored is the result of Restore.
type Restored struct {
	Epoch         uint64
	CheckpointSeq kv.Seq      // the batch of the checkpoint that was used
	Seq           kv.Seq      // the last batch that was applied
	Stamp         clock.Stamp // its stamp
	Next          clock.Stamp // of the first batch that RestoreAt has left out; 0: none
	// Problems describes, for users, the blobs and drives that could not be read. Other copies may have made up for them.
	Problems []string
	Gap      *Gap // at which the restore has stopped; nil: none
	Unlisted bool // a drive could not be listed, and may have later batches
}

// Whole reports whether the restore has reached the last batch of all drives.
func (r *Restored) Whole() bool { return r.Gap == nil && !r.Unlisted }

// Restore reads the metadata from drives: the newest checkpoint that verifies completely, then the gapless sequence of
// later batches from any drive. apply first receives the checkpoint as several batches with its sequence number, meant
// for an empty engine. A batch and its slices are valid only during the call.
//
// Only verified data is applied (verified reads, D8). If a group is damaged on every drive, Restore applies the longest
// valid prefix and reports the loss in Gap. A nil apply only verifies.
//
// It returns fsapi.NotExist if no drive has a checkpoint, fsapi.Corrupt if none verifies, fsapi.IO if drives are
// unreadable, or the error of apply.
func Restore(ctx context.Context, drives []drive.Drive, storeKey []byte, apply func(kv.Batch) error) (Restored, error) {
	return (&restorer{key: storeKey, until: math.MaxUint64, apply: apply}).run(ctx, drives)
}

// RestoreInOnePass is like Restore, but reads the checkpoint once instead of twice: it takes the first copy of the newest
// one, and returns its error if that turns out to be damaged. The caller then discards what was applied, and calls Restore.
func RestoreInOnePass(ctx context.Context, drives []drive.Drive, storeKey []byte, apply func(kv.Batch) error) (Restored, error) {
	return (&restorer{key: storeKey, until: math.MaxUint64, apply: apply, onePass: apply != nil}).run(ctx, drives)
}

// RestoreAt is like Restore, but stops at a point in time, with millisecond precision. It returns fsapi.NotExist if no
// drive's history reaches back that far.
func RestoreAt(ctx context.Context, drives []drive.Drive, storeKey []byte, at time.Time, apply func(kv.Batch) error) (Restored, error) {
	return RestoreUntil(ctx, drives, storeKey, stampAt(at), apply)
}

// RestoreUntil is RestoreAt for the batches up to a stamp.
func RestoreUntil(ctx context.Context, drives []drive.Drive, storeKey []byte, until clock.Stamp, apply func(kv.Batch) error) (Restored, error) {
	return (&restorer{key: storeKey, until: until, apply: apply}).run(ctx, drives)
}

// RestoreEpoch is like Restore, but reads only one epoch, such as one that a rollback has abandoned.
func RestoreEpoch(ctx context.Context, drives []drive.Drive, storeKey []byte, epoch uint64, apply func(kv.Batch) error) (Restored, error) {
	return (&restorer{key: storeKey, until: math.MaxUint64, apply: apply, onlyEpoch: epoch}).run(ctx, drives)
}

func (r *restorer) run(ctx context.Context, drives []drive.Drive) (Restored, error) {
	r.catalog = readCatalog(ctx, drives)
	if r.onlyEpoch != 0 {
		maps.DeleteFunc(r.catalog.locations, func(id blobID, _ []drive.Drive) bool { return id.epoch != r.onlyEpoch })
		r.catalog.highestEpoch = r.onlyEpoch
	}
	return r.restore(ctx)
}

// restore applies the blobs in r.catalog.
func (r *restorer) restore(ctx context.Context) (Restored, error) {
	verifyOnly := r.apply == nil
	if verifyOnly {
		r.apply = func(kv.Batch) error { return nil }
	}
	for _, err := range r.catalog.errs {
		r.Unlisted = true
		r.addProblem("%v", err)
	}
	d, id, err := r.chooseCheckpoint(ctx)
	if err != nil {
		if !r.Unlisted && !r.unavailable && r.until == math.MaxUint64 { // an outage is not damage (D28)
			r.Gap = &Gap{Epoch: r.catalog.highestEpoch}
		}
		return r.Restored, err
	}
	r.Epoch, r.CheckpointSeq, r.Seq = id.epoch, id.last, id.last
	if err := r.applyCheckpoint(ctx, d, id, verifyOnly); err != nil {
		return r.Restored, err
	}
	err = r.applyGroups(ctx)
	return r.Restored, err
}

// restorer is one Restore.
type restorer struct {
	Restored
	key         []byte
	until       clock.Stamp // nothing later is applied
	onlyEpoch   uint64      // 0: any
	apply       func(kv.Batch) error
	onePass     bool // the checkpoint is not verified before it is applied
	catalog     *catalog
	unavailable bool // a checkpoint could not be read, and may be intact

	mirrored     *mirroredBatches // nil until the groups have ended
	mirrorGapEnd kv.Seq           // the last batch that damage to a mirror file hides; 0: none
}

func (r *restorer) addProblem(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

// chooseCheckpoint finds the newest checkpoint that verifies, and a drive where it does.
func (r *restorer) chooseCheckpoint(ctx context.Context) (drive.Drive, blobID, error) {
	all, tooNew := r.catalog.checkpoints(), 0
	for _, id := range slices.Backward(all) {
		for _, d := range r.catalog.locations[id] {
			after, err := r.isTooNew(ctx, d, id)
			if err == nil && after {
				tooNew++
				break
			}
			if err == nil && !r.onePass {
				err = verifyBlob(ctx, d, id, r.key)
			}
			if err == nil {
				return d, id, nil
			}
			if r.unavailable = r.unavailable || !fsapi.IsDamage(err); ctx.Err() != nil {
				return nil, id, err
			}
			r.addProblem("checkpoint cannot be used: %v", err)
		}
	}
	switch {
	case tooNew > 0:
		return nil, blobID{}, fsapi.Errorf(fsapi.NotExist, "no drive keeps the metadata as of %v: the %d checkpoints that there are come later", r.until.Time().Format(time.RFC3339), tooNew)
	case r.unavailable:
		return nil, blobID{}, fsapi.Errorf(fsapi.IO, "no metadata checkpoint can be read now: %s", strings.Join(r.Problems, "; "))
	case len(all) > 0:
		return nil, blobID{}, fsapi.Errorf(fsapi.Corrupt, "none of the %d metadata checkpoints verifies: is this the right keyring? Otherwise use another drive, or a metadata backup", len(all))
	case len(r.catalog.errs) > 0:
		return nil, blobID{}, fsapi.Wrap(fsapi.IO, errors.Join(r.catalog.errs...), "no metadata checkpoint was found, but not every drive could be read")
	}
	return nil, blobID{}, fsapi.Errorf(fsapi.NotExist, "no drive has a metadata checkpoint: use another drive, or a metadata backup")
}

// isTooNew reports whether a checkpoint is later than r.until.
func (r *restorer) isTooNew(ctx context.Context, d drive.Drive, id blobID) (bool, error) {
	if r.until == math.MaxUint64 {
		return false, nil
	}
	b, err := openBlob(ctx, d, id, r.key)
	return err == nil && b.stamp > r.until, err
}

func (r *restorer) applyCheckpoint(ctx context.Context, d drive.Drive, id blobID, verifyOnly bool) error {
	b, err := openBlob(ctx, d, id, r.key)
	if err != nil {
		return err
	}
	if r.Stamp = b.stamp; verifyOnly { // chooseCheckpoint has read it
		return nil
	}
	return b.forEachBatch(ctx, r.apply)
}

// applyGroups applies groups (blobs of consecutive batches) and mirror files while one of them holds the next batch.
func (r *restorer) applyGroups(ctx context.Context) error {
	groups := r.catalog.groupsOf(r.Epoch)
	slices.SortFunc(groups, func(a, b blobID) int { return cmp.Compare(b.last, a.last) }) // the furthest first
	for {
		more, err := r.applyNextGroup(ctx, groups)
		if err == nil && !more {
			more, err = r.applyMirrored(ctx)
		}
		if err != nil {
			return err
		}
		if !more || r.Next != 0 {
			break
		}
	}
	r.Gap = r.findGap()
	return nil
}

// applyNextGroup applies a group that contains the next batch and reports whether it found one. Only apply and ctx
// cause errors.
func (r *restorer) applyNextGroup(ctx context.Context, groups []blobID) (bool, error) {
	for _, id := range groups {
		if id.first > r.Seq+1 || id.last <= r.Seq {
			continue
		}
		for _, d := range r.catalog.locations[id] {
			batches, err := r.loadGroup(ctx, d, id)
			if ctx.Err() != nil {
				return false, err
			}
			if err != nil {
				r.addProblem("group cannot be used: %v", err)
				continue
			}
			return true, r.applyBatches(batches)
		}
		r.catalog.locations[id] = nil // do not try again
	}
	return false, nil
}

// loadGroup reads a whole group first, so that no batch of a corrupt group is applied.
func (r *restorer) loadGroup(ctx context.Context, d drive.Drive, id blobID) ([]kv.Batch, error) {
	b, err := openBlob(ctx, d, id, r.key)
	if err != nil {
		return nil, err
	}
	b.noReuse = true
	var batches []kv.Batch
	err = b.forEachBatch(ctx, func(one kv.Batch) error {
		batches = append(batches, one)
		return nil
	})
	return batches, err
}

// applyBatches applies the batches after r.Seq, up to r.until.
func (r *restorer) applyBatches(batches []kv.Batch) error {
	for _, b := range batches {
		if b.Seq <= r.Seq {
			continue
		}
		if b.Stamp > r.until {
			r.Next = b.Stamp
			return nil
		}
		if err := r.apply(b); err != nil {
			return err
		}
		r.Seq, r.Stamp = b.Seq, b.Stamp
	}
	return nil
}

// Keyrings returns the distinct copies of the keyring on drives, or an error if there is none. keyring.Generation tells
// which is newest.
//
// Generations are comparable only within one history, and a drive of an earlier epoch may hold a keyring that a
// recovery abandoned. That copy is returned only if all others are damaged.
func Keyrings(ctx context.Context, drives []drive.Drive) ([][]byte, error) {
	all, err := readKeyrings(ctx, drives)
	if len(all) > 1 {
		if own, _ := readKeyrings(ctx, inNewestEpoch(ctx, drives)); keyring.Newest(own) != nil {
			return own, nil
		}
	}
	return all, err
}
