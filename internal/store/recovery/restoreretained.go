package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// openedTarget is a target that remembers its engine, so that it can be read before it is closed.
type openedTarget struct {
	target
	engine kv.Engine
}

// open implements target.
func (t *openedTarget) open(ctx context.Context) (_ kv.Engine, err error) {
	t.engine, err = t.target.open(ctx)
	return t.engine, err
}

// checkRetained notes in out which retained files the restored metadata lacks, and refuses to lose
// them unless the request allows it. It compares with the present metadata. Where that is missing or
// damaged, a restore to a moment is compared with the newest copy.
func (r *rebuild) checkRetained(ctx context.Context, req RestoreRequest, from []drive.Drive, restored kv.Engine, out *RestoreResult) error {
	loss, err := r.lostOfPresent(ctx, restored)
	if err != nil && req.At.IsZero() {
		return ctx.Err() // nothing newer is known
	}
	if err != nil {
		loss, err = r.lostOfNewest(ctx, from, restored)
	}
	if err != nil { // damage is the usual reason for a restore, and must not prevent it
		out.Note = "files under retention may be missing: the newest metadata cannot be read to compare them: " + err.Error()
	}
	out.RetainedLost, out.Retained = loss.Count, loss.Names
	if loss.Count == 0 || req.LoseRetained || req.DryRun {
		return ctx.Err()
	}
	return fsapi.Errorf(fsapi.Immutable,
		"the restore would remove these files under retention, or their protection:%s\nNothing was changed. Restore a later moment; "+
			"or copy the files out, and repeat the command with --lose-retained",
		loss.Lines(drives.MaxFilesInMessage))
}

func (r *rebuild) lostOfPresent(ctx context.Context, restored kv.Engine) (_ meta.RetainedLoss, err error) {
	if names, _ := r.FS.ReadDir(r.Dir.Meta()); len(names) == 0 || r.Config.Engine.Shared() {
		return meta.RetainedLoss{}, fsapi.Errorf(fsapi.NotExist, "%s has no metadata", r.Dir.Path)
	}
	e, err := r.bare().Pebble(ctx)
	if err != nil {
		return meta.RetainedLoss{}, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	return meta.RetainedLostByRestore(ctx, e, restored)
}

func (r *rebuild) lostOfNewest(ctx context.Context, from []drive.Drive, restored kv.Engine) (loss meta.RetainedLoss, err error) {
	dir := r.Dir.Meta() + ".newest"
	if err := r.FS.RemoveAll(dir); err != nil {
		return loss, fsapi.Wrap(fsapi.IO, err, "remove the remains of an earlier restore in "+dir)
	}
	e, err := pebble.Open(r.PebbleOptions(dir))
	if err != nil {
		return loss, err
	}
	defer func() { err = errors.Join(err, e.Close(), r.FS.RemoveAll(dir)) }()
	_, err = checkpoint.Restore(ctx, from, r.Keys.StoreKey(), replayInto(ctx, e))
	if err != nil {
		return loss, err
	}
	return meta.RetainedLostByRestore(ctx, e, restored)
}
