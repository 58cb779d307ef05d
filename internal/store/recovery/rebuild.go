package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// RebuildRequest holds the arguments of Rebuild.
type RebuildRequest struct {
	From []string // directories and URLs of drives; none: those in the data directory and the configuration, or else on the mounted disks
	Deep bool     // read every stored byte, and name what is damaged
	// Ask prompts for the password if one is needed and none is configured; nil: there is no terminal.
	Ask func() ([]byte, error)
	// Say tells the user a sentence on what is done; may be nil.
	Say func(text string)
}

// Rebuild recreates the metadata from the drives alone. It restores the newest checkpoint and the batches
// after it, and adopts later segments into lost+found. It ends with a check that repairs counters.
func Rebuild(ctx context.Context, open Opener, cfg config.Config, req RebuildRequest, emit func(api.FsckEvent) error) error {
	r, err := newRebuild(cfg, req.Ask, emit)
	if err != nil {
		return err
	}
	if err := errors.Join(r.restore(ctx, req), r.CloseLayers()); err != nil {
		return err
	}
	return r.finish(ctx, open, req.Deep, true)
}

// rebuild is one run of Rebuild, MetaRestore or MetaLoad.
type rebuild struct {
	datadir.Node
	emit     func(api.FsckEvent) error
	drives   []drive.Drive
	backups  []drive.Drive
	skipped  []string // configured drives that could not be opened, and why
	chosen   bool     // the user asked for this state, whatever the reachable drives have
	dryRun   bool     // nothing may stay in the data directory
	vacant   bool     // a dry run has found nothing to lock there
	searched bool     // drives were found by a search, and not named by the user or the configuration
	// keys returns the keys to open a bucket with, or nil for those of the environment. It may be nil.
	keys func(where string) *api.BucketKeys
}

func newRebuild(cfg config.Config, ask func() ([]byte, error), emit func(api.FsckEvent) error) (*rebuild, error) {
	log, err := telemetry.NewLogger(os.Stderr, "error", cfg.Log.Format)
	if err != nil {
		return nil, err
	}
	r := &rebuild{Node: datadir.New(cfg, log), emit: emit}
	if ask != nil {
		r.Asked = keyring.Asked(ask)
	}
	return r, nil
}

// bare returns the data directory with nothing open, and with its own list of closers.
func (r *rebuild) bare() *datadir.Node {
	n := r.Bare()
	return &n
}

// finish opens the restored store, optionally adopts what only the drives know, and checks it.
func (r *rebuild) finish(ctx context.Context, open Opener, deep, adopt bool) error {
	n, closeStore, err := open(ctx, r.Config, r.Log, r.Asked)
	if err != nil {
		return err
	}
	if adopt {
		err = r.adopt(ctx, n)
	}
	return errors.Join(err, reportPreserved(r, n), checkerOf(n).Fsck(ctx, api.Fsck{Repair: true, Deep: deep}, r.emitCheck), closeStore(ctx))
}

// restore fills an empty engine from the drives.
func (r *rebuild) restore(ctx context.Context, req RebuildRequest) error {
	if err := r.prepare(ctx, func() error { return r.openOrSearch(ctx, req) }); err != nil {
		return err
	}
	if err := r.refuseMeta(); err != nil {
		return err
	}
	if err := r.renewKeyring(ctx, r.drives); err != nil {
		return err
	}
	t := r.target(false)
	if err := r.stage(ctx, t, nil); err != nil {
		return err
	}
	_, err := t.commit(ctx)
	return err
}

// stage restores the newest metadata into a target, without committing it. inspect is as for relocate.
func (r *rebuild) stage(ctx context.Context, into target, inspect func(context.Context, *meta.Store) error) error {
	t := &openedTarget{target: into}
	res, err := r.restoreInto(ctx, t, r.drives, func(ctx context.Context, from []drive.Drive, apply func(kv.Batch) error) (checkpoint.Restored, error) {
		res, err := checkpoint.Restore(ctx, from, r.Keys.StoreKey(), apply)
		if err == nil && res.Seq > 0 {
			err = r.relocate(ctx, t.engine, inspect)
		}
		return res, err
	})
	if err != nil || res.Seq == 0 {
		return err
	}
	as := res.Stamp.Time().UTC()
	return r.emit(api.FsckEvent{AsOf: &as})
}

// relocate records in restored metadata where its drives are now, so that the store does not look for them at
// their former places. It then calls inspect, unless that is nil.
func (r *rebuild) relocate(ctx context.Context, e kv.Engine, inspect func(context.Context, *meta.Store) error) error {
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return err
	}
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	for _, d := range r.drives {
		i := slices.IndexFunc(recs, func(rec meta.DriveRecord) bool { return rec.ID == d.Info().ID })
		if i < 0 {
			continue
		}
		if was := recs[i].Where; r.searched && !isPlace(was, d.Info().Where) {
			return fsapi.Errorf(fsapi.Invalid, "drive %s was at %s, but was found at %s, which may be an old copy of it: mount all disks, and name each drive with --drive", recs[i].Name, was, d.Info().Where)
		}
		if rec := r.placed(recs[i], d.Info().Where, r.Keys.StoreKey()); rec != recs[i] {
			if err := m.PutDrive(ctx, rec); err != nil {
				return err
			}
		}
	}
	if inspect == nil {
		return nil
	}
	return inspect(ctx, m)
}

// isPlace reports whether a drive's recorded place, which may name a node, is the directory at path.
func isPlace(recorded, path string) bool {
	if _, onNode, ok := drives.SplitNodePath(recorded); ok {
		recorded = onNode
	}
	a, errA := os.Stat(recorded)
	b, errB := os.Stat(path)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// placed returns the record of a drive that was opened at a place, with the keys that were given for it.
func (r *rebuild) placed(rec meta.DriveRecord, where string, storeKey []byte) meta.DriveRecord {
	if rec.Kind, rec.Where = drives.KindDir, where; drives.IsURL(where) {
		rec.Kind = drives.KindBucket
	}
	if keys := r.keysFor(where); keys != nil {
		rec.Keys = drives.SealKeys(storeKey, *keys)
	}
	return rec
}

func (r *rebuild) keysFor(where string) *api.BucketKeys {
	if r.keys == nil {
		return nil
	}
	return r.keys(where)
}

// prepare locks the data directory, opens the sources, and then the keyring, which may exist only in them.
func (r *rebuild) prepare(ctx context.Context, open func() error) error {
	if !r.vacant {
		lock, err := r.Dir.Take(r.FS)
		if err != nil {
			return err
		}
		r.OnClose(lock.Close)
	}
	if err := open(); err != nil {
		return err
	}
	return r.unlock(ctx)
}

// openOrSearch is openDrives. If that finds none, it searches the mounted file systems for the store whose keyring is in
// the data directory.
func (r *rebuild) openOrSearch(ctx context.Context, req RebuildRequest) error {
	none := r.openDrives(ctx, req.From)
	if len(req.From) > 0 || !errors.Is(none, fsapi.NotExist) {
		return none
	}
	if made, _ := r.Dir.Exists(r.FS); !made || r.Config.Engine.Shared() { // a cache may have another store's keyring
		return none
	}
	keys, err := r.bare().Unlock(ctx)
	if err != nil {
		return err
	}
	r.OnClose(keys.Close)
	var found []sighting
	for _, s := range searchMounts(ctx, datadir.StoreID(keys.StoreKey()), nil) {
		addSighting(&found, s)
	}
	if len(found) == 0 {
		return none
	}
	var from []string
	for _, s := range found {
		if from = append(from, s.where); req.Say != nil {
			req.Say("found a drive at " + s.where)
		}
	}
	r.searched = true
	return r.openEach(ctx, from, false)
}

// openDrives opens the named drives, which must all be there, or else the configured ones.
func (r *rebuild) openDrives(ctx context.Context, named []string) error {
	if len(named) > 0 {
		return r.openEach(ctx, named, true)
	}
	var from []string
	inside := filepath.Dir(r.Dir.MainDrive())
	names, err := r.FS.ReadDir(inside)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		from = append(from, inside) // it is reported like a drive that does not open
	}
	for _, name := range names {
		if path := filepath.Join(inside, name); !r.wasRemoved(path) {
			from = append(from, path)
		}
	}
	for _, d := range r.Config.Drives {
		from = append(from, d.Path)
	}
	return r.openEach(ctx, from, false)
}

// openEach opens drives. Unless the user has named them, one that fails is reported and left out.
func (r *rebuild) openEach(ctx context.Context, from []string, named bool) error {
	if len(from) == 0 {
		return fsapi.Errorf(fsapi.NotExist, "neither the data directory nor the configuration has drives: name their directories and buckets with --drive")
	}
	for _, path := range bucketsLast(from) {
		if drives.IsURL(path) {
			r.findKeys(ctx)
		}
		d, err := r.openWithTimeout(ctx, path)
		if keysRefused(path, err) {
			err = fsapi.Errorf(fsapi.KindOf(err), "%w. Put the bucket's keys into the environment, or run 'strake recover KIT --access-key ID'", err)
		}
		if err != nil && (named || ctx.Err() != nil) {
			return fsapi.Errorf(fsapi.KindOf(err), "open drive %s: %w", path, err)
		}
		if err != nil {
			if err := r.skipDrive(path, err); err != nil {
				return err
			}
			continue
		}
		r.drives = append(r.drives, d)
		r.OnClose(d.Close)
	}
	if len(r.drives) == 0 {
		return fsapi.Errorf(fsapi.NotExist, "no drive of the data directory or the configuration can be opened: name those that are left with --drive")
	}
	return nil
}

// wasRemoved reports whether a directory is a drive that its store has given up. Its copy of the metadata
// is old, and knows nothing of the drives that took its place.
func (r *rebuild) wasRemoved(path string) bool {
	if _, err := dir.ReadIdentity(r.FS, path); err != nil {
		return false
	}
	_, err := dir.ReadOwner(r.FS, path)
	return errors.Is(err, fsapi.NotExist)
}

// skipDrive reports a configured drive that cannot be read. The others may suffice.
func (r *rebuild) skipDrive(where string, why error) error {
	text := fmt.Sprintf("drive %s is left out: %v. Metadata that no other drive has will be missing: if it comes back, rebuild again before the store is used", where, why)
	r.skipped = append(r.skipped, text)
	return r.emit(api.FsckEvent{Problem: text})
}

// emitCheck forwards the events of the check, and counts skipped drives as problems in the verdict.
func (r *rebuild) emitCheck(e api.FsckEvent) error {
	if e.End && len(r.skipped) > 0 {
		e.Clean, e.Problems = false, e.Problems+int64(len(r.skipped))
	}
	return r.emit(e)
}

// openWithTimeout is openDrive with a timeout for directories: the mount of a dead disk or NAS may hang.
func (r *rebuild) openWithTimeout(ctx context.Context, where string) (drive.Drive, error) {
	if drives.IsURL(where) {
		return r.openDrive(ctx, where)
	}
	type result struct {
		d   drive.Drive
		err error
	}
	done := make(chan result, 1)
	go func() {
		d, err := r.openDrive(ctx, where)
		done <- result{d, err}
	}()
	select {
	case o := <-done:
		return o.d, o.err
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "open "+where)
	case <-clock.Real.After(openTimeout):
		return nil, fsapi.Errorf(fsapi.TimedOut, "%s does not answer", where)
	}
}

// openTimeout is longer than a server's: a disk that spins up or recovers may hold the only copy.
const openTimeout = time.Minute

// openDrive opens the drive in a directory or bucket.
func (r *rebuild) openDrive(ctx context.Context, where string) (drive.Drive, error) {
	if !drives.IsURL(where) {
		return dir.Open(dir.Options{FS: r.FS, Path: where, Name: where})
	}
	store, err := drives.OpenBucket(ctx, where, r.keysFor(where), provider.Options{})
	if err != nil {
		return nil, err
	}
	id, err := bucket.ReadIdentity(ctx, store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	d, err := bucket.Open(ctx, bucket.Options{Store: store, Expect: id.ID, Name: where, Clock: clock.Real})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return backup.At(d, where), nil
}

// unlock opens the keyring of the data directory. It first copies one from a drive or backup if there is none,
// or if the directory is only a cache, which may have another store's. A dry run keeps that copy in memory.
func (r *rebuild) unlock(ctx context.Context) (err error) {
	made, err := r.Dir.Exists(r.FS)
	if err != nil {
		return err
	}
	if made && !r.Config.Engine.Shared() {
		return r.openKeyring(ctx)
	}
	data, err := r.newestKeyring(ctx)
	if err != nil {
		return err
	}
	if r.dryRun {
		if r.Keys, err = datadir.UnlockCopy(ctx, &r.Node, data); err == nil {
			r.OnClose(r.Keys.Close)
		}
		return err
	}
	if err := r.putKeyring(data); err != nil {
		return err
	}
	return r.openKeyring(ctx)
}

func (r *rebuild) openKeyring(ctx context.Context) (err error) {
	if r.Keys, err = r.bare().Unlock(ctx); err == nil {
		r.OnClose(r.Keys.Close)
	}
	return err
}

// renewKeyring merges the keyring of the sources into the data directory's, which may be older or newer.
// A newer one that does not open is a problem, and the restore goes on without it.
func (r *rebuild) renewKeyring(ctx context.Context, from []drive.Drive) error {
	err := drives.MergeKeyring(ctx, &r.Node, from, datadir.RestoredMetadata)
	if err == nil || errors.Is(err, fsapi.IO) {
		return err
	}
	r.skipped = append(r.skipped, err.Error())
	return r.emit(api.FsckEvent{Problem: err.Error()})
}

// newestKeyring returns the newest keyring that a drive or backup has.
func (r *rebuild) newestKeyring(ctx context.Context) ([]byte, error) {
	copies, err := checkpoint.Keyrings(ctx, append(slices.Clone(r.drives), r.backups...))
	best := keyring.Newest(copies)
	if best == nil {
		if err == nil {
			err = errors.New("the copies that were found are damaged")
		}
		return nil, fsapi.Errorf(fsapi.NotExist, "neither %s nor any drive or backup has a keyring: name more of them with --drive or --from (%v)", r.Dir.Path, err)
	}
	return best, nil
}

// restoreInto fills a target by calling restore with the drives, and reports the progress.
func (r *rebuild) restoreInto(ctx context.Context, t target, from []drive.Drive, restore func(ctx context.Context, from []drive.Drive, apply func(kv.Batch) error) (checkpoint.Restored, error)) (res checkpoint.Restored, err error) {
	report := func(bytes int64) error {
		return r.emit(api.FsckEvent{Phase: "restore metadata", Done: bytes, Unit: api.UnitBytes})
	}
	err = r.populate(ctx, t, func(e kv.Engine) error {
		err := drives.Reporting(ctx, report, func(ctx context.Context, bytes *atomic.Int64) (err error) {
			res, err = restore(ctx, drives.Meter(from, bytes), replayInto(ctx, e))
			return err
		})
		for _, p := range res.Problems {
			err = errors.Join(err, r.emit(api.FsckEvent{Problem: fmt.Sprint(p)}))
		}
		if err != nil || res.Seq == 0 {
			return err
		}
		if err := recordForkPoint(ctx, r, e, from, res); err != nil {
			return err
		}
		return drives.ResetClaims(ctx, e)
	})
	return res, err
}

// replayInto returns the function by which a restore writes each batch to e.
func replayInto(ctx context.Context, e kv.Engine) func(kv.Batch) error {
	return func(b kv.Batch) error {
		_, err := e.Update(ctx, kv.UpdateOptions{}, func(tx kv.Tx) error { return replay(tx, b.Ops) })
		return err
	}
}

// replay applies the operations of a batch to a transaction.
func replay(tx kv.Tx, ops []kv.Op) error {
	for _, op := range ops {
		switch op.Kind {
		case kv.OpPut:
			tx.Put(op.Key, op.Value)
		case kv.OpDelete:
			tx.Delete(op.Key)
		case kv.OpAdd:
			tx.Add(op.Key, op.Delta)
		default:
			return fsapi.Errorf(fsapi.Corrupt, "a batch holds an operation of kind %d", op.Kind)
		}
	}
	return nil
}

// moveDrives records the present location of each drive, found by its identity.
func (r *rebuild) moveDrives(ctx context.Context, n *store.Store) error {
	known, err := n.DriveManager.ConfigRecords(ctx)
	if err != nil {
		return err
	}
	removed := map[fsapi.DriveID]bool{}
	for _, e := range known {
		if id, err := fsapi.ParseDriveID(e.Drive); err == nil && e.Removed != nil {
			removed[id] = true
		}
	}
	for _, d := range r.drives {
		info := d.Info()
		rec, ok := n.Drives.Record(info.ID)
		if ok && rec.Where == info.Where {
			continue
		}
		if !ok && removed[info.ID] {
			continue // removed, but still in the configuration
		}
		if !ok {
			rec = meta.DriveRecord{ID: info.ID, Name: "rebuilt-" + info.ID.String(), Tier: "hot", Domain: info.ID.String(), State: drive.Online.String()}
		}
		rec = r.placed(rec, info.Where, n.Keys.StoreKey())
		if err := n.DriveManager.Start(ctx, rec); err != nil {
			if err := r.skipDrive(rec.Where, err); err != nil {
				return err
			}
			continue
		}
		if err := n.Meta.PutDrive(ctx, rec); err != nil {
			return err
		}
	}
	return nil
}
