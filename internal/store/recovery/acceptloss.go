package recovery

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
)

// AcceptLoss runs Fsck on a bucket store whose metadata journal may have a gap. It first rolls the store back
// to the state before the gap, and saves later data in lost+found. If that fails or is interrupted, the gap
// stays, so that no server deletes this data. The gap counts as a problem of the check. notify receives
// messages for the user.
func AcceptLoss(ctx context.Context, open Opener, cfg config.Config, req api.Fsck, emit func(api.FsckEvent) error, notify func(string)) error {
	if !cfg.Engine.Bucket() {
		return fsapi.Errorf(fsapi.Invalid, "--accept-loss needs --bucket, or --rebuild for metadata that is restored from drives")
	}
	r, err := newRebuild(datadir.Machine{}, cfg, nil, emit)
	if err != nil {
		return err
	}
	r.notify = notify
	if err := r.closeGap(ctx, open, consent{irreversible: true}); err != nil {
		return err
	}
	req.Repair = req.Repair || r.journalGap != nil
	return Fsck(ctx, open, cfg, req, r.emitCheck)
}

// noteGap reports a gap in the journal of a bucket store, once.
func (r *rebuild) noteGap(loss *bucket.Loss) error {
	if loss == nil || r.journalGap != nil {
		return nil
	}
	r.journalGap = loss.Err
	return r.problem(loss.Err.Error())
}

// checkJournal reads the journal of a bucket store, and notes a gap. It writes nothing but a temporary cache.
func (r *rebuild) checkJournal(ctx context.Context) error {
	objects, err := r.SharedPart(ctx, datadir.BucketMeta)
	if err != nil {
		return err
	}
	r.OnClose(objects.Close)
	temp, err := os.MkdirTemp("", scratchPrefix)
	if err != nil {
		return err
	}
	r.OnClose(func() error { return os.RemoveAll(temp) })
	scratch := readonly.Scratch{FS: readonly.Ephemeral(osfs.OS{}), Dir: filepath.Join(temp, "cache"), Log: r.Log}
	e, err := scratch.Follow(ctx, followOnce(objects, r.Keys.StoreKey(), &r.Config))
	if err != nil {
		return err
	}
	return errors.Join(r.noteGap(e.Loss()), e.Close())
}

// followOnce returns options that open the last consistent state of a bucket store and never poll for a newer
// one.
func followOnce(objects object.Store, storeKey []byte, cfg *config.Config) bucket.Options {
	const never = 365 * 24 * time.Hour
	return bucket.Options{Objects: objects, Key: storeKey, DiskBytes: int64(cfg.Engine.Cache), PollMin: never, PollMax: never, AcceptLoss: true}
}

// closeGap takes a bucket store back to the state before a gap, and saves the later data. The engine stages these
// changes itself: its next checkpoint commits them.
func (r *rebuild) closeGap(ctx context.Context, open Opener, accepted consent) error {
	var loss *bucket.Loss
	n, closeStore, err := open(datadir.AcceptingLoss(ctx, func(e *bucket.Engine) error {
		if loss = e.Loss(); loss == nil {
			return nil
		}
		if err := accepted.check(&Plan{journalGap: loss.Err}); err != nil {
			return err
		}
		return drives.ResetClaims(ctx, e)
	}), r.Config, r.Log, nil)
	if err != nil {
		return err
	}
	if loss != nil {
		err = r.saveLaterData(ctx, n, loss)
	}
	if err == nil {
		err = n.SharedEngine.Checkpoint(ctx)
	}
	return errors.Join(err, closeStore(ctx))
}

// saveLaterData adopts the segments that were written after a gap, and recreates their files in lost+found.
func (r *rebuild) saveLaterData(ctx context.Context, n *store.Store, loss *bucket.Loss) error {
	if r.finder != nil { // a recovery has found the drives, perhaps at other places
		if err := r.moveDrives(ctx, n); err != nil {
			return err
		}
	}
	if err := r.noteGap(loss); err != nil {
		return err
	}
	if err := protectLateData(ctx, n.Meta, &n.Node); err != nil {
		return err
	}
	if err := n.Meta.RecordRewind(ctx, meta.Rewind{}); err != nil {
		return err
	}
	finished, err := r.reconcile(ctx, n)
	if err != nil {
		return err
	}
	if !finished {
		return fsapi.Errorf(fsapi.IO, "the gap stays, because later segments could not be read: repeat the command, or move those named above off their drives")
	}
	return restoreLate(ctx, n, loss.Later, r.notify)
}
