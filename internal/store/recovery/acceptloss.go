package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// AcceptLoss is Fsck for a store in a bucket whose journal has a gap. It first takes the store back to the state before the gap, and
// saves later data in lost+found. If that fails or is interrupted the gap stays, so that no server deletes this data.
func AcceptLoss(ctx context.Context, open Opener, cfg config.Config, req api.Fsck, emit func(api.FsckEvent) error) error {
	if !cfg.Engine.Bucket() {
		return fsapi.Errorf(fsapi.Invalid, "--accept-loss needs --bucket, or --rebuild for metadata that is restored from drives")
	}
	r, err := newRebuild(cfg, nil, emit)
	if err != nil {
		return err
	}
	var loss *bucket.Loss
	n, closeStore, err := open(datadir.AcceptingLoss(ctx, func(e *bucket.Engine) error {
		if loss = e.Loss(); loss == nil {
			return nil
		}
		return drives.ResetClaims(ctx, e)
	}), cfg, r.Log, nil)
	if err != nil {
		return err
	}
	if loss != nil {
		req.Repair, err = true, saveLaterData(ctx, n, loss, emit)
	}
	if err == nil {
		err = n.SharedEngine.Checkpoint(ctx)
	}
	if err = errors.Join(err, closeStore(ctx)); err != nil {
		return err
	}
	return Fsck(ctx, open, cfg, req, emit)
}

// saveLaterData gives the data that was written after a gap its records and names.
func saveLaterData(ctx context.Context, n *store.Store, loss *bucket.Loss, emit func(api.FsckEvent) error) error {
	if err := emit(api.FsckEvent{Problem: loss.Err.Error() + ": going on from the state before it"}); err != nil {
		return err
	}
	present, err := findParts(ctx, n.Drives.Guard.Claimed())
	if err != nil {
		return err
	}
	a := newAdoption(n, present, func(text string) error { return emit(api.FsckEvent{Problem: text}) })
	for id, parts := range present {
		if err := a.record(ctx, id, parts); err != nil {
			return err
		}
	}
	if a.unfinished {
		return fsapi.Errorf(fsapi.IO, "the gap stays, because later segments could not be read: repeat the command, or move those named above off their drives")
	}
	return nil
}
