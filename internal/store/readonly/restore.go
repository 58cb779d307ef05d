package readonly

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/units"
)

// Scratch is a directory for a temporary copy of the metadata. Not safe for concurrent use.
type Scratch struct {
	FS    osfs.FS
	Dir   string // its parent must exist
	Spare int64  // bytes to leave free on its disk, at most a tenth of the disk
	User  string // names the caller in errors, as in "the drill"
	Log   *slog.Logger

	engine kv.Engine // nil: none is open
}

// Close closes the restored engine and removes the directory. It may be called again.
func (s *Scratch) Close() (err error) {
	if s.engine != nil {
		err, s.engine = s.engine.Close(), nil
	}
	return errors.Join(err, fsapi.Wrap(fsapi.IO, s.FS.RemoveAll(s.Dir), "remove "+s.Dir))
}

// Reset calls Close to prepare for reuse. It returns fsapi.NoSpace if the disk is too full.
func (s *Scratch) Reset() error {
	if err := s.Close(); err != nil {
		return err
	}
	return s.checkSpace(0)
}

// checkSpace fails if the directory cannot grow by so many bytes.
func (s *Scratch) checkSpace(bytes int64) error {
	c, err := s.FS.StatFS(path.Dir(s.Dir))
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "measure the disk of "+s.Dir)
	}
	if c.Avail-bytes < min(s.Spare, c.Total/10) {
		return fsapi.Errorf(fsapi.NoSpace, "%s needs room for a second copy of the metadata in %s, whose disk has only %s left: free some space there",
			s.User, s.Dir, units.Size(c.Avail).Short())
	}
	return nil
}

// load replaces the directory's content with a backup.
func (s *Scratch) load(ctx context.Context, from kv.Source) (_ kv.Engine, err error) {
	if err := s.Reset(); err != nil {
		return nil, err
	}
	s.engine, err = pebble.Load(ctx, s.options(), from, s.checkSpace)
	return s.engine, err
}

// Empty replaces the directory's content with an empty engine, which belongs to s.
func (s *Scratch) Empty() (kv.Engine, error) {
	err := s.Reset()
	if err == nil {
		s.engine, err = pebble.Open(s.options())
	}
	return s.engine, err
}

func (s *Scratch) options() pebble.Options {
	const small = 16 << 20 // it may run beside a server
	return pebble.Options{FS: s.FS, Dir: s.Dir, CacheBytes: small, MemTableBytes: small, TailBytes: small, Log: s.Log}
}

// Follow opens the metadata in a bucket for reading, with its cache in the directory. The cache takes at
// most a quarter of the free space. The caller closes the engine before s.
func (s *Scratch) Follow(ctx context.Context, o bucket.Options) (*bucket.Follower, error) {
	o.FS, o.Dir, o.Log, o.CacheBytes = s.FS, s.Dir, s.Log, 16<<20
	if c, err := s.FS.StatFS(path.Dir(s.Dir)); err == nil {
		o.DiskBytes = max(1, min(o.DiskBytes, c.Avail/4))
	}
	return bucket.Follow(ctx, o)
}

// Restore reads the copies of the metadata on drives that a server may be using.
type Restore struct {
	From     []drive.Drive
	StoreKey []byte
	Into     *Scratch // nil: the copies are only verified
	// Each gets the batches of all attempts if Into is nil. It may be nil.
	Each func(kv.Batch) error
	// Complete reports whether a result needs no further attempt.
	Complete func(*checkpoint.Restored) bool
	// Progress gets the bytes read in this attempt. Its error ends the restore.
	Progress func(bytes int64) error
}

// Restored is the result of the last attempt of a Restore.
type Restored struct {
	checkpoint.Restored
	Engine kv.Engine // belongs to Restore.Into; nil if Into is nil or Damage is set
	Damage error     // why the copies cannot be used at all
}

// restoreAttempts bounds the attempts of a restore. One may fail merely because a running server has merged and
// deleted the blobs that it was reading.
const restoreAttempts = 3

// Run restores the newest metadata. It reports unusable copies in Restored.Damage, and returns an error only for
// other failures, such as a full scratch disk.
func (r *Restore) Run(ctx context.Context) (res Restored, err error) {
	restore := checkpoint.RestoreInOnePass
	for range restoreAttempts {
		if res, err = r.attempt(ctx, restore); err != nil {
			break
		}
		if res.Damage == nil && r.Complete(&res.Restored) {
			break
		}
		restore = checkpoint.Restore
	}
	return res, err
}

type restoreFunc func(context.Context, []drive.Drive, []byte, func(kv.Batch) error) (checkpoint.Restored, error)

func (r *Restore) attempt(ctx context.Context, restore restoreFunc) (res Restored, err error) {
	var read atomic.Int64
	var from []drive.Drive
	for _, d := range r.From {
		from = append(from, Drive(d, func(n int) { read.Add(int64(n)) }))
	}
	var applyErr error
	source := func(ctx context.Context, apply func(kv.Batch) error) error {
		res.Restored, res.Damage = restore(ctx, from, r.StoreKey, func(b kv.Batch) error {
			if applyErr = r.Progress(read.Load()); applyErr == nil && apply != nil {
				applyErr = apply(b)
			}
			return applyErr
		})
		return res.Damage
	}
	if r.Into == nil {
		err = source(ctx, r.Each)
	} else {
		res.Engine, err = r.Into.load(ctx, source)
	}
	if res.Damage != nil {
		err = applyErr
	}
	return res, cmp.Or(ctx.Err(), err)
}
