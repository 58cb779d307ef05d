package recovery

import (
	"cmp"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
)

// This file opens the keyring and the metadata of a Source.

// inBucket reports whether the metadata is read from the bucket engine, and not from copies.
func (s *Source) inBucket() bool {
	return s.req.History == "" && s.engine.Where != "" && s.engineErr == nil
}

// copies are the places whose metadata copies are read.
func (s *Source) copies() []drive.Drive {
	if s.history != nil {
		return []drive.Drive{s.history}
	}
	return s.finder.outsideEngine(s.engine.Where)
}

// outdated reports whether the drives may have other metadata than was loaded.
func (s *Source) outdated(ctx context.Context) bool {
	if s.inBucket() || s.history != nil {
		return false
	}
	newest, err := checkpoint.NewestStamp(ctx, s.copies(), s.Keys.StoreKey())
	return err != nil || s.Truncated != "" || newest != s.restored.Stamp
}

func (s *Source) unload() error { return errors.Join(closeInReverse(&s.loaded), s.scratch.Close()) }

// load sets Keys, Meta and AsOf, in place of those of an earlier call.
func (s *Source) load(ctx context.Context) error {
	if err := s.unload(); err != nil {
		return err
	}
	open := s.restore
	if s.inBucket() {
		open = s.follow
	}
	e, err := open(ctx)
	if err != nil {
		return err
	}
	s.Meta, err = meta.OpenReadOnly(ctx, e, meta.Options{})
	return err
}

func (s *Source) unlock(ctx context.Context, data []byte) (err error) {
	s.Keys, err = keyring.ParseWith(ctx, data, s.keks...)
	if errors.Is(err, fsapi.Unauthorized) {
		return fsapi.Errorf(fsapi.Unauthorized, "the keyring does not open (%s). "+
			"Give a recovery kit, --password-file or --key-file that was valid when these drives were last used", problem.OneLine(err))
	}
	if err == nil {
		s.loaded = append(s.loaded, s.Keys)
	}
	return err
}

// restore reads the newest copies into the scratch directory.
func (s *Source) restore(ctx context.Context) (kv.Engine, error) {
	from := s.copies()
	newest, err := newestKeyring(ctx, from)
	if err != nil && s.engineErr != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(s.engineErr), "%w. No drive that was found has a copy of the metadata: "+
			"name other drives with --drive, or a metadata backup with --history", s.engineErr)
	}
	if err != nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "the drives that were found have no readable keyring (%s). "+
			"Name other drives with --drive, or a store that was served with --bucket with --bucket",
			problem.OneLine(err))
	}
	if err := s.unlock(ctx, newest); err != nil {
		return nil, err
	}
	job := readonly.Restore{From: from, StoreKey: s.Keys.StoreKey(), Into: &s.scratch, Progress: s.req.Progress, Complete: (*checkpoint.Restored).Whole}
	res, err := job.Run(ctx)
	if errors.Is(err, fsapi.NoSpace) {
		return nil, fsapi.Errorf(fsapi.NoSpace, "%w, or name another disk with --temp-dir", err)
	}
	if err != nil {
		return nil, err
	}
	if s.damaged = res.Problems; res.Damage != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(res.Damage),
			"no copy of the metadata can be read (%w). Name other drives with --drive, or a metadata backup with --history", res.Damage)
	}
	s.restored, s.AsOf, s.Truncated = res, res.Stamp.Time().UTC(), ""
	if res.Gap != nil {
		s.Truncated = res.Gap.String()
	} else if res.Unlisted {
		s.Truncated = "a drive cannot be listed"
	}
	return res.Engine, nil
}

// makeComplete changes the restored metadata as a recovery from the same drives would.
func (s *Source) makeComplete(ctx context.Context) (err error) {
	restored, logs := s.restored, s.copies()
	if s.inBucket() {
		logs = s.finder.drives()
		restored, err = s.copyIfLate(ctx)
	}
	if err != nil || restored.Engine == nil || s.history != nil {
		return err
	}
	c := completion{engine: restored.Engine, end: restored.Restored, logs: logs, drives: s.finder.drives(), keys: s.Keys, scratch: s.scratchFor("point")}
	if err := c.run(ctx); err != nil || !c.changed() {
		return err
	}
	for _, line := range c.lines("connect it, or name it with --drive") {
		s.req.Notify(line)
	}
	s.AsOf = cmp.Or(c.point.Time, s.AsOf)
	s.Meta, err = meta.OpenReadOnly(ctx, restored.Engine, meta.Options{})
	return err
}

// scratchFor returns a further scratch directory beside s.scratch. The caller closes it.
func (s *Source) scratchFor(purpose string) *readonly.Scratch {
	return &readonly.Scratch{FS: s.scratch.FS, Dir: s.scratch.Dir + "." + purpose, Spare: s.scratch.Spare, User: s.scratch.User, Log: s.scratch.Log}
}

// follow opens the metadata in the bucket as it is now. Its tables are fetched as they are needed.
func (s *Source) follow(ctx context.Context) (kv.Engine, error) {
	where := s.engine.Where
	data, keys, err := s.bucketKeyring(ctx)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err), "read the keyring in %s: %w%s", where, err, placeAdvice(where, err))
	}
	if err := s.unlock(ctx, data); err != nil {
		return nil, err
	}
	if err := s.setStore(datadir.StoreID(s.Keys.StoreKey())); err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, where)
	}
	objects, err := s.openPart(ctx, datadir.BucketMeta, keys)
	if err != nil {
		return nil, err
	}
	e, err := s.scratch.Follow(ctx, followOnce(objects, s.Keys.StoreKey(), &s.req.Config))
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "read the metadata in "+where)
	}
	s.loaded, s.follower = append(s.loaded, e), e
	if loss := e.Loss(); loss != nil {
		s.Truncated = loss.Err.Error()
	}
	frozen, err := readonly.Freeze(e)
	if err != nil {
		return nil, err
	}
	s.loaded, s.AsOf = append(s.loaded, frozen), frozen.Time()
	return frozen, nil
}

// bucketKeyring reads the keyring of the bucket engine, and returns the keys that the bucket accepted.
func (s *Source) bucketKeyring(ctx context.Context) (data []byte, _ *api.BucketKeys, first error) {
	n := datadir.New(s.req.Config, s.scratch.Log)
	for _, keys := range s.finder.keysToTry(s.engine.Where, false) {
		objects, err := s.openPart(ctx, datadir.BucketKeys, keys)
		if err == nil {
			data, err = n.KeyringIn(ctx, objects).Load()
		}
		if err == nil {
			_, err = datadir.RefusePartialLoad(ctx, objects, s.engine.Where, true)
			return data, keys, err
		}
		first = cmp.Or(first, err)
	}
	return nil, nil, first
}

func (s *Source) openPart(ctx context.Context, part string, keys *api.BucketKeys) (object.Store, error) {
	where, err := datadir.Below(s.engine.Where, part)
	if err != nil {
		return nil, err
	}
	objects, err := drives.OpenBucket(ctx, where, keys, provider.Options{})
	if err == nil {
		s.loaded = append(s.loaded, objects)
	}
	return objects, err
}
