package recovery

import (
	"cmp"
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
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
)

// RebuildRequest holds the arguments of Rebuild.
type RebuildRequest struct {
	From []string // directories and URLs of drives; none: those in the data directory and the configuration, or else on the mounted disks
	Deep bool     // read every stored byte, and name what is damaged
	// AcceptLoss goes on from the last consistent state if the metadata on the drives has a gap.
	AcceptLoss bool
	// ServerGone means that the user vouches that the old server is off. See drives.Probe.Quick.
	ServerGone bool
	// Ask prompts for the password if one is needed and none is configured; nil: there is no terminal.
	Ask func() ([]byte, error)
	// Notify shows a progress message to the user. It may be nil.
	Notify func(text string)
	// Undoable is called after a rebuild that may have left changes out, and that RestoreRequest.Undo reverts. It may be nil.
	Undoable func()
	Vet      Vet
	Machine  datadir.Machine // zero: the real one
}

// Vet may refuse to restore group 0, before anything is changed. m has at least the settings of the cluster. It may be called
// again with newer ones. A nil Vet refuses nothing.
type Vet func(ctx context.Context, m *meta.Store, storeKey []byte) error

// Rebuild recreates the metadata from the drives alone. It restores the newest checkpoint and the batches
// after it, and adopts later segments into lost+found. It ends with a check that repairs counters. Until the
// metadata is restored, a failure changes nothing. fsapi.Corrupt: the metadata has a gap, and req does not accept that.
func Rebuild(ctx context.Context, open Opener, cfg config.Config, req RebuildRequest, emit func(api.FsckEvent) error) error {
	r, err := newRebuild(req.Machine, cfg, req.Ask, emit)
	if err != nil {
		return err
	}
	r.serverGone = req.ServerGone
	if r.vet = req.Vet; req.Notify != nil {
		r.notify = req.Notify
	}
	err = r.restore(ctx, req)
	if err := errors.Join(err, r.CloseLayers()); err != nil {
		return err
	}
	if r.undoable && req.Undoable != nil {
		req.Undoable()
	}
	return r.finish(ctx, open, r.checkAll(req.Deep))
}

// rebuild is one run of a restore, for one metadata group. replace.go has its steps.
type rebuild struct {
	datadir.Node
	emit     func(api.FsckEvent) error
	notify   func(text string)
	vet      Vet
	finder   *finder
	backups  []drive.Drive
	skipped  []string // problems that were reported before the check, such as drives that could not be opened
	expected []string // locations where a missing drive is such a problem
	named    bool     // the user gave those locations, so a missing drive is an error instead
	chosen   bool     // the user asked for this state, whatever the reachable drives have
	vacant   bool     // a dry run has found nothing to lock in the data directory
	checking bool     // nothing may be written to the data directory, which may not be locked
	inBucket bool     // the metadata that is replaced is in the configured bucket
	searched bool     // drives were found by a search, and not named by the user or the configuration
	alone    bool     // no other node is expected to return with its drives

	serverGone bool // see RestoreRequest.ServerGone
	withMoved  bool // see RestoreRequest.WithMoved

	keyCopy  []byte          // the wrapped keyring that Keys was parsed from; nil if Keys is the data directory's
	verified int             // how many drives verifyMetadata has read without meeting damage
	gap      *checkpoint.Gap // at which the metadata ends; nil: none

	voter     Voter       // nil: the data directory is not a voter's
	voterEnd  clock.Stamp // of the last batch in its log
	visible   *finder     // has the drives of finder, and those that are only read; see lookAround
	present   *state      // the metadata that is replaced; nil: unknown
	image     *state      // the metadata in the data directory, if that is an old image which was used after present
	origin    origin
	replaced  string // see replacedMeta
	regained  []byte // a wrapped keyring for saveKeyring to merge: see regainKeys
	undoable  bool   // the staged metadata has a new undoRecord
	pending   pendingRecord
	unreached []foundDrive // those of pending that the next start must take back
}

// unattendedRebuild returns the run of a starting server, which reports to the log. It shares n's keyring.
func unattendedRebuild(n *datadir.Node) *rebuild {
	r := &rebuild{Node: n.Bare(), notify: func(text string) { n.Log.Warn(text) }}
	r.Keys = n.Keys
	r.emit = func(e api.FsckEvent) error {
		if e.Problem != "" {
			n.Log.Warn("the restore of the metadata has found a problem", "problem", e.Problem)
		}
		return nil
	}
	return r
}

func newRebuild(m datadir.Machine, cfg config.Config, ask func() ([]byte, error), emit func(api.FsckEvent) error) (*rebuild, error) {
	log, err := telemetry.NewLogger(os.Stderr, "error", cfg.Log.Format)
	if err != nil {
		return nil, err
	}
	r := &rebuild{Node: datadir.NewOn(m, cfg, log), emit: emit, notify: func(text string) { log.Error(text) }}
	if ask != nil {
		r.PasswordPrompt = keyring.Prompted(ask)
	}
	return r, nil
}

// bare returns the data directory with nothing open, and with its own list of closers.
func (r *rebuild) bare() *datadir.Node {
	n := r.Bare()
	return &n
}

// restore fills an empty engine from the drives.
func (r *rebuild) restore(ctx context.Context, req RebuildRequest) error {
	err := r.prepare(ctx, func() error {
		if err := r.refuseMeta(); err != nil {
			return err
		}
		return r.findOrSearch(ctx, req.From)
	})
	if err != nil {
		return err
	}
	_, _, err = r.verifyMetadata(ctx, r.unlock, func(recs []meta.DriveRecord) bool {
		defer r.finder.announce(r.notify)
		recs = slices.DeleteFunc(recs, func(rec meta.DriveRecord) bool { return rec.Kind == drives.KindNode }) // its node may still serve it
		return !r.named && r.finder.follow(ctx, recs, r.Keys.StoreKey(), false)
	})
	if err != nil {
		return err
	}
	accepted := consent{gap: req.AcceptLoss, acceptLoss: req.AcceptLoss}
	if err := accepted.check(&Plan{gap: r.gap}); err != nil { // do not load what would be refused
		return err
	}
	if err := r.takeDrives(ctx); err != nil {
		return err
	}
	_, err = r.replace(ctx, procedure{load: r.loadNewest, adjust: r.adjustNewest, consent: accepted, install: r.saveKeyring})
	return err
}

// verifyMetadata reads all metadata on the drives and sets r.gap. It writes nothing and reports no problems. It
// passes the drive records to follow, and starts over whenever that finds more drives, because they may have a
// newer keyring and newer metadata.
func (r *rebuild) verifyMetadata(
	ctx context.Context, unlock func(context.Context) error, follow func([]meta.DriveRecord) bool,
) (recs []meta.DriveRecord, asOf time.Time, err error) {
	for {
		if err := unlock(ctx); err != nil {
			return nil, asOf, err
		}
		res, recs, err := r.readRecords(ctx)
		if err != nil {
			return nil, asOf, err
		}
		if r.gap, r.verified = res.Gap, 0; len(res.Problems) == 0 {
			r.verified = len(r.finder.found)
		}
		if noCheckpoint(r.gap) {
			res.Damage = nil
		}
		if !follow(recs) {
			return recs, res.Stamp.Time().UTC(), cmp.Or(ctx.Err(), res.Damage)
		}
	}
}

// readRecords reads all metadata on the drives, also beyond a gap, but keeps only the records of drives, and those
// for Vet.
func (r *rebuild) readRecords(ctx context.Context) (res readonly.Restored, recs []meta.DriveRecord, err error) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		return res, nil, err
	}
	defer func() { _ = e.Close() }() // it is only in memory
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return res, nil, err
	}
	job := readonly.Restore{From: r.finder.drives(), StoreKey: r.Keys.StoreKey(), Complete: (*checkpoint.Restored).Whole}
	job.Each = func(b kv.Batch) error {
		b.Ops = slices.DeleteFunc(slices.Clone(b.Ops), func(op kv.Op) bool { return !meta.IsDriveKey(op.Key) && !meta.IsSettingKey(op.Key, clusterSettings) })
		return replayInto(ctx, e)(b)
	}
	err = drives.Reporting(ctx, r.progress("verify metadata"), func(ctx context.Context, bytes *atomic.Int64) (err error) {
		job.Progress = func(n int64) error { bytes.Store(n); return nil }
		if res, err = job.Run(ctx); err != nil || res.Gap == nil {
			return err
		}
		return res.Gap.Later(job.From, job.StoreKey)(ctx, job.Each)
	})
	if err == nil && r.vet != nil && r.Config.Group == 0 {
		err = r.vet(ctx, m, job.StoreKey)
	}
	if err != nil {
		return res, nil, err
	}
	err = e.View(ctx, func(r kv.Reader) (err error) {
		recs, err = meta.ReadDrives(r)
		return err
	})
	return res, recs, err
}

func (r *rebuild) progress(phase string) func(bytes int64) error {
	return func(bytes int64) error { return r.emit(api.FsckEvent{Phase: phase, Done: bytes, Unit: api.UnitBytes}) }
}

// loadNewest implements procedure.load with the newest metadata on the drives. Call verifyMetadata first.
func (r *rebuild) loadNewest(ctx context.Context, s *staged) error {
	if noCheckpoint(r.gap) {
		s.from, s.Sources, s.end.Gap = r.finder.drives(), r.finder.places(), r.gap
		return r.beginEmpty(ctx, s.engine)
	}
	read := checkpoint.Restore
	if r.verified == len(r.finder.found) {
		read = checkpoint.RestoreInOnePass
	}
	return r.loadLog(ctx, s, r.finder.drives(), read)
}

// adjustNewest implements procedure.adjust after loadNewest.
func (r *rebuild) adjustNewest(ctx context.Context, s *staged) error {
	if err := r.relocate(ctx, s.meta); err != nil {
		return err
	}
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	if err := s.noteMissing(ctx, r.visible); err != nil {
		return err
	}
	if err := r.makeComplete(ctx, s); err != nil {
		return err
	}
	for _, line := range s.Unfinished {
		r.notify(line)
	}
	unnamed := slices.DeleteFunc(r.visible.drives(), func(d drive.Drive) bool { return r.finder.byID(d.Info().ID) != nil })
	if mayLackChanges := !s.end.Whole() || len(s.Missing)+len(s.Unfinished) > 0 || r.newestHead(ctx, unnamed).Stamp > s.end.Stamp; mayLackChanges {
		if err := r.abandon(ctx, s, s.from); err != nil {
			return err
		}
	}
	if s.As.IsZero() {
		return nil
	}
	return r.emit(api.FsckEvent{AsOf: &s.As})
}

// beginEmpty creates new metadata when no checkpoint has survived. It has only the drives that were found, and
// an empty volume for each volume in the keyring.
func (r *rebuild) beginEmpty(ctx context.Context, e kv.Engine) error {
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return err
	}
	for _, s := range r.finder.found {
		rec := s.placed(unknownDrive(s.drive.Info().ID), r.Keys.StoreKey())
		if i := slices.IndexFunc(r.Config.Drives, func(d config.Drive) bool { return d.Path == s.where }); i >= 0 {
			rec.Name, rec.Tier = r.Config.Drives[i].Name, cmp.Or(r.Config.Drives[i].Tier, rec.Tier)
		}
		if err := m.PutDrive(ctx, rec); err != nil {
			return err
		}
	}
	return nil
}

// unknownDrive returns a record for a drive that the restored metadata lacks.
func unknownDrive(id fsapi.DriveID) meta.DriveRecord {
	return meta.DriveRecord{ID: id, Name: "rebuilt-" + id.String(), Tier: "hot", Domain: id.String(), State: drive.Online.String()}
}

// relocate records in restored metadata where its drives are now, so that the store does not look for them at
// their former places.
func (r *rebuild) relocate(ctx context.Context, m *meta.Store) error {
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	for _, s := range r.finder.found {
		i := slices.IndexFunc(recs, func(rec meta.DriveRecord) bool { return rec.ID == s.drive.Info().ID })
		if i < 0 {
			continue
		}
		if was := recs[i].Where; r.searched && !drives.IsURL(s.where) && !isPlace(was, s.where) {
			return fsapi.Errorf(fsapi.Invalid, "drive %s was at %s, but was found at %s, which may be an old copy of it: "+
				"mount all disks, and name each drive with --drive", recs[i].Name, was, s.where)
		}
		if rec := s.placed(recs[i], r.Keys.StoreKey()); rec != recs[i] {
			if err := m.PutDrive(ctx, rec); err != nil {
				return err
			}
		}
	}
	return nil
}

// isPlace reports whether a drive's recorded place, which may name a node, is the directory at path.
func isPlace(recorded, path string) bool {
	a, errA := os.Stat(withoutNode(recorded))
	b, errB := os.Stat(path)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// placed returns the drive's record with the place at which it was found, and the keys that opened it.
func (s *probeResult) placed(rec meta.DriveRecord, storeKey []byte) meta.DriveRecord {
	if rec.Kind, rec.Where = drives.KindDir, s.where; drives.IsURL(s.where) {
		rec.Kind = drives.KindBucket
	}
	if s.keys != nil {
		rec.Keys = drives.SealKeys(storeKey, *s.keys)
	}
	return rec
}

// prepare locks the data directory, opens the sources, and then the keyring, which may exist only in them.
func (r *rebuild) prepare(ctx context.Context, open func() error) error {
	if err := r.lockDir(); err != nil {
		return err
	}
	r.finder = newFinder(r.FS)
	r.finder.unowned, r.finder.machine = true, r.Machine
	r.OnClose(r.finder.close)
	if err := open(); err != nil {
		return err
	}
	if err := r.unlock(ctx); err != nil {
		return err
	}
	return r.reportAbsent(ctx)
}

// lockDir creates and locks the data directory, unless a dry run has found it vacant.
func (r *rebuild) lockDir() error {
	if r.vacant {
		return nil
	}
	lock, err := r.Dir.Take(r.FS)
	if err == nil {
		r.OnClose(lock.Close)
	}
	return err
}

// findOrSearch is findDrives. If that finds none, it searches the mounted file systems for the store whose keyring is in
// the data directory.
func (r *rebuild) findOrSearch(ctx context.Context, named []string) error {
	none := r.findDrives(ctx, named)
	if r.named || !errors.Is(none, fsapi.NotExist) {
		return none
	}
	if made, _ := r.Dir.Exists(r.FS); !made {
		// No keyring says which store to look for.
		return none
	}
	if r.Config.Engine.Shared() {
		// The data directory is only a cache, and may have another store's keyring.
		return none
	}
	if err := r.unlock(ctx); err != nil {
		return err
	}
	if r.searched = r.finder.searchMounts(ctx, nil); !r.searched {
		return none
	}
	return nil
}

// findDrives finds the named drives, which must all be there, or else the configured ones.
func (r *rebuild) findDrives(ctx context.Context, named []string) error {
	if r.named = len(named) > 0; r.named {
		return r.findAt(ctx, named)
	}
	return r.findAt(ctx, configuredPlaces(&r.Node))
}

// configuredPlaces returns the places of the drives in a data directory and its configuration.
func configuredPlaces(n *datadir.Node) (list []string) {
	inside := filepath.Dir(n.Dir.MainDrive())
	names, err := n.FS.ReadDir(inside)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		list = append(list, inside) // it is reported like a drive that does not open
	}
	for _, name := range names {
		if path := filepath.Join(inside, name); !wasRemoved(n.FS, path) {
			list = append(list, path)
		}
	}
	for _, d := range n.Config.Drives {
		list = append(list, d.Path)
	}
	return list
}

// findAt expects a drive at each place. Directories come first, since their metadata has the keys of the buckets.
func (r *rebuild) findAt(ctx context.Context, places []string) error {
	if r.expected = slices.Clone(places); len(places) == 0 {
		return fsapi.Errorf(fsapi.NotExist, "neither the data directory nor the configuration has drives: name their directories and buckets with --drive")
	}
	r.finder.scan(ctx, nil, slices.DeleteFunc(slices.Clone(places), drives.IsURL))
	buckets := slices.DeleteFunc(slices.Clone(places), func(where string) bool { return !drives.IsURL(where) })
	if len(buckets) > 0 && len(r.finder.found) > 0 && r.unlock(ctx) == nil {
		_, recs, _ := r.readRecords(ctx) // the restore meets the same errors
		for _, rec := range recs {
			r.finder.learnKeys(rec, r.Keys.StoreKey())
		}
	}
	r.finder.scan(ctx, nil, buckets)
	r.finder.announce(func(string) {}) // the user knows these
	if err := r.reportAbsent(ctx); err != nil || len(r.finder.found) > 0 {
		return err
	}
	return fsapi.Errorf(fsapi.NotExist, "no drive of the data directory or the configuration can be opened: name those that are left with --drive")
}

// takeDrives locks the drives that were found, and sees that they can be written.
func (r *rebuild) takeDrives(ctx context.Context) error {
	r.expected = r.finder.places()
	r.finder.openForWriting(ctx)
	return r.reportAbsent(ctx)
}

// reportAbsent reports each expected drive that is absent, once, or fails if the user has named it.
func (r *rebuild) reportAbsent(ctx context.Context) error {
	var left []string
	for _, where := range r.expected {
		err := cmp.Or(ctx.Err(), r.finder.absent[where])
		if keysRefused(where, err) {
			err = fsapi.Errorf(fsapi.KindOf(err), "%w. Put the bucket's keys into the environment, or run 'strake recover KIT --access-key ID'", err)
		}
		if err == nil {
			left = append(left, where)
		} else if r.named || ctx.Err() != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "open drive %s: %w", where, err)
		} else if err := r.skipDrive(where, err); err != nil {
			return err
		}
	}
	r.expected = left
	return nil
}

// wasRemoved reports whether a directory is a drive that its store has given up. Its copy of the metadata
// is old, and knows nothing of the drives that took its place.
func wasRemoved(fs osfs.FS, path string) bool {
	if _, err := dir.ReadIdentity(fs, path); err != nil {
		return false
	}
	_, err := dir.ReadOwner(fs, path)
	return errors.Is(err, fsapi.NotExist)
}

// skipDrive reports a configured drive that cannot be read. The others may suffice.
func (r *rebuild) skipDrive(where string, why error) error {
	return r.problem(fmt.Sprintf("drive %s is left out: %v. Metadata that no other drive has will be missing: "+
		"if it comes back, rebuild again before the store is used", where, why))
}

// problem reports something that keeps the verdict from being clean.
func (r *rebuild) problem(text string) error {
	r.skipped = append(r.skipped, text)
	return r.emit(api.FsckEvent{Problem: text})
}

// emitCheck forwards the events of the check, and counts the earlier problems in the verdict.
func (r *rebuild) emitCheck(e api.FsckEvent) error {
	if e.End && len(r.skipped) > 0 {
		e.Clean, e.Problems = false, e.Problems+int64(len(r.skipped))
	}
	return r.emit(e)
}

// unlock opens the keyring of the data directory. If there is none, or if the directory is only a cache, which may have
// another store's, it opens the newest copy on the drives and backups, in memory. Call it again after finding more drives.
func (r *rebuild) unlock(ctx context.Context) error {
	made, err := r.Dir.Exists(r.FS)
	switch {
	case err != nil:
	case !made || r.Config.Engine.Shared():
		err = r.unlockCopy(ctx)
	case r.Keys == nil:
		err = r.openKeyring(ctx)
	}
	if err == nil {
		r.finder.setStore(datadir.StoreID(r.Keys.StoreKey()))
	}
	return err
}

func (r *rebuild) unlockCopy(ctx context.Context) error {
	data, err := newestKeyring(ctx, append(r.finder.drives(), r.backups...))
	if err != nil {
		return fsapi.Errorf(fsapi.NotExist, "neither %s nor any drive or backup has a keyring: name more of them with --drive or --from (%v)", r.Dir.Path, err)
	}
	if slices.Equal(data, r.keyCopy) {
		return nil
	}
	keys, err := datadir.UnlockCopy(ctx, &r.Node, data)
	if err == nil {
		r.Keys, r.keyCopy = keys, data
		r.OnClose(keys.Close)
	}
	return err
}

func (r *rebuild) openKeyring(ctx context.Context) (err error) {
	if r.Keys, err = r.bare().Unlock(ctx); err == nil {
		r.OnClose(r.Keys.Close)
	}
	return err
}

// saveKeyring gives the data directory the keys of the sources; its own may be older or newer. A newer keyring that
// does not open is a problem, and the restore goes on without it.
func (r *rebuild) saveKeyring(ctx context.Context) error {
	if r.inBucket { // its keyring does not go back
		return r.QueueKeys(r.regained)
	}
	if r.keyCopy != nil {
		if err := r.putKeyring(r.keyCopy); err != nil {
			return err
		}
	}
	from := r.finder.drives()
	if r.present != nil && !r.present.local { // the locations that were carried over may need the keys of those drives
		from = r.visible.drives()
	}
	err := drives.MergeKeyring(ctx, &r.Node, from, datadir.RestoredMetadata)
	if err == nil && len(r.backups) > 0 { // a backup may have the highest epoch, and yet lack keys of the drives
		err = drives.MergeKeyring(ctx, &r.Node, slices.Concat(r.backups, r.finder.drives()), datadir.RestoredMetadata)
	}
	for _, other := range [][]byte{r.origin.keyring, r.regained} {
		if err == nil && other != nil {
			err = datadir.MergeKeyring(ctx, &r.Node, other, datadir.RestoredMetadata)
		}
	}
	if err == nil || errors.Is(err, fsapi.IO) {
		return err
	}
	return r.problem(err.Error())
}

// newestKeyring returns the newest wrapped keyring on drives or backups.
func newestKeyring(ctx context.Context, from []drive.Drive) ([]byte, error) {
	copies, err := checkpoint.Keyrings(ctx, from)
	if best := keyring.Newest(copies); best != nil {
		return best, nil
	}
	return nil, cmp.Or(err, errors.New("the copies that were found are damaged"))
}
