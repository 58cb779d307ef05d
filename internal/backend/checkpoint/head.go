package checkpoint

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file finds where the metadata backup on a drive ends. The backup is a checkpoint and a gapless chain of groups
// (blobs of later batches) of one epoch. A new epoch starts when the history breaks, as after a restore or a crash.

// Position identifies a batch in the metadata backup. Stamp is its hybrid logical time. The zero Position is none.
type Position struct {
	Epoch uint64      `json:"epoch,string"`
	Seq   kv.Seq      `json:"seq,string"`
	Stamp clock.Stamp `json:"stamp,string"`
}

// Head returns the last batch that one drive has; zero if it has no checkpoint. It lists the drive, and reads its mirror files
// and one header, or earlier ones if that is damaged. The drive must belong to the store.
func Head(ctx context.Context, d drive.Drive, storeKey []byte) (Position, error) {
	return readCatalog(ctx, []drive.Drive{d}).head(ctx, storeKey)
}

// NewestStamp is the stamp of the Head of several drives together. It fails if one cannot be listed.
func NewestStamp(ctx context.Context, drives []drive.Drive, storeKey []byte) (clock.Stamp, error) {
	head, err := readCatalog(ctx, drives).head(ctx, storeKey)
	return head.Stamp, err
}

// Starts returns the checkpoint with which each gapless part of the log on some drives begins, the newest first and without a stamp.
func Starts(ctx context.Context, drives []drive.Drive) (list []Position) {
	c, reached := readCatalog(ctx, drives), Position{}
	for _, base := range c.checkpoints() {
		if base.epoch != reached.Epoch || base.last > reached.Seq {
			list = append(list, Position{Epoch: base.epoch, Seq: base.last})
			_, end := chainFrom(base.last, c.groupsOf(base.epoch))
			reached = Position{Epoch: base.epoch, Seq: end}
		}
	}
	slices.Reverse(list)
	return list
}

// Ends returns the last batch of each gapless part of the log on some drives, the newest first. It leaves out those that it cannot read.
func Ends(ctx context.Context, drives []drive.Drive, storeKey []byte) (list []Position) {
	c := readCatalog(ctx, drives)
	for _, base := range slices.Backward(c.checkpoints()) {
		chain, end := chainFrom(base.last, c.groupsOf(base.epoch))
		if n := len(list); n > 0 && list[n-1].Epoch == base.epoch && list[n-1].Seq <= end {
			continue
		}
		last := append([]blobID{base}, chain...)[len(chain)]
		for _, d := range c.locations[last] {
			if b, err := openBlob(ctx, d, last, storeKey); err == nil {
				list = append(list, Position{Epoch: base.epoch, Seq: end, Stamp: b.stamp})
				break
			}
		}
	}
	return list
}

func (c *catalog) head(ctx context.Context, storeKey []byte) (Position, error) {
	head, err := c.shippedHead(ctx, storeKey)
	if err != nil || head.Stamp == 0 {
		return head, err
	}
	later, err := c.mirroredAfter(ctx, storeKey, head)
	if err != nil {
		return Position{}, err
	}
	if n := len(later); n > 0 {
		head.Seq, head.Stamp = later[n-1].Seq, later[n-1].Stamp
	}
	return head, nil
}

// shippedHead is head without the mirror files.
func (c *catalog) shippedHead(ctx context.Context, storeKey []byte) (Position, error) {
	errs := slices.Clone(c.errs)
	log := c.currentLog()
	for i := len(log) - 1; i >= 0 && len(errs) == 0; i-- {
		for _, d := range c.locations[log[i]] {
			b, err := openBlob(ctx, d, log[i], storeKey)
			if err == nil {
				return Position{Epoch: log[i].epoch, Seq: log[i].last, Stamp: b.stamp}, nil
			}
			if !errors.Is(err, fsapi.Corrupt) {
				errs = append(errs, err)
			}
		}
	}
	return Position{}, errors.Join(errs...)
}

// currentLog returns the newest checkpoint and the groups that continue it; nil if there is no checkpoint.
func (c *catalog) currentLog() []blobID {
	bases := c.checkpoints()
	if len(bases) == 0 {
		return nil
	}
	base := bases[len(bases)-1]
	chain, _ := chainFrom(base.last, c.groupsOf(base.epoch))
	return append([]blobID{base}, chain...)
}

// UnchangedSince reports whether a drive proves that no batch after from, up to its Head, changed a key
// for which matters is true. It is false if any of these batches is missing or unreadable.
func UnchangedSince(ctx context.Context, d drive.Drive, storeKey []byte, from, head Position, matters func(key []byte) bool) bool {
	if from.Epoch != head.Epoch {
		return false
	}
	c := readCatalog(ctx, []drive.Drive{d})
	chain, end := chainFrom(from.Seq, c.groupsOf(from.Epoch))
	shipped := from
	check := func(b kv.Batch) error {
		if b.Seq > from.Seq && slices.ContainsFunc(b.Ops, func(op kv.Op) bool { return matters(op.Key) }) {
			return errChanged
		}
		return nil
	}
	for _, id := range chain {
		r, err := openBlob(ctx, d, id, storeKey)
		if err != nil || r.forEachBatch(ctx, check) != nil {
			return false
		}
		shipped.Seq, shipped.Stamp = id.last, r.stamp
	}
	later, err := c.mirroredAfter(ctx, storeKey, shipped)
	return err == nil && end+kv.Seq(len(later)) == head.Seq && !slices.ContainsFunc(later, func(b kv.Batch) bool { return check(b) != nil })
}

var errChanged = errors.New("a key was changed")

// inNewestEpoch returns the drives without those whose checkpoints are all of an earlier epoch than
// another drive's.
func inNewestEpoch(ctx context.Context, drives []drive.Drive) (list []drive.Drive) {
	epochs := make([]uint64, len(drives))
	for i := range drives {
		if log := readCatalog(ctx, drives[i:i+1]).currentLog(); log != nil {
			epochs[i] = log[0].epoch
		}
	}
	for i, d := range drives {
		if epochs[i] == 0 || epochs[i] == slices.Max(epochs) {
			list = append(list, d)
		}
	}
	return list
}
