package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// An undo is a restore of the history that the last restore has abandoned. It abandons the present one in turn, and so can
// itself be undone.

// undoSetting holds the undoRecord of the last restore that has abandoned a history.
const undoSetting = "restore.undo"

// undoRecord says where an abandoned history is, as JSON.
type undoRecord struct {
	Time time.Time `json:"time"`           // of the restore
	AsOf time.Time `json:"as_of,omitzero"` // of the state that it has restored
	// Kept names the directory with the replaced metadata, in the data directory of the node that ran the restore.
	Kept string `json:"kept,omitempty"`
	// InBucket is set if the store's bucket keeps the replaced metadata, as formerSetting says.
	InBucket bool `json:"in_bucket,omitempty"`
	// Partial is set once an undo has ended at a further gap of a history in the bucket.
	Partial *partialHistory `json:"partial,omitempty"`
	// Origin is the URL of the bucket that the store has left by the restore.
	Origin string `json:"origin,omitempty"`
	// Backups have the abandoned history, if the drives do not.
	Backups []string `json:"backups,omitempty"`
	// Epoch is that of the abandoned history's log in Backups, or else on the drives; 0: they had none.
	Epoch uint64 `json:"epoch,string,omitempty"`
	// Keys is the oldest data key that each volume had. The abandoned history may need it.
	Keys map[fsapi.VolumeID]fsapi.KeyVersion `json:"keys,omitempty"`
	// Carried is set if the restore took over the abandoned history's locations of data, so that its own are the newer ones.
	Carried bool `json:"carried,omitempty"`
	// KeptAccess is set if the restore took over the abandoned history's access settings. Otherwise Credentials has the hashes of
	// the tokens and links that it has restored.
	KeptAccess  bool     `json:"kept_access,omitempty"`
	Credentials []string `json:"credentials,omitempty"`
	// WasUndo is set if the restore was itself an undo.
	WasUndo bool `json:"was_undo,omitempty"`
	// Generation is that of the keyring at the restore.
	Generation uint64 `json:"generation,string"`
}

// partialHistory is a history in the store's bucket that has been restored only up to a gap.
type partialHistory struct {
	History bucket.History `json:"history"`
	Left    time.Time      `json:"left"`  // when it was first replaced
	AsOf    time.Time      `json:"as_of"` // of the last change before that gap
}

func readUndo(ctx context.Context, m *meta.Store) (rec undoRecord, found bool, err error) {
	found, err = m.SettingJSON(ctx, undoSetting, "the record of the last restore", &rec)
	return rec, found, err
}

// abandon notes in s where the history that it replaces can be found.
func (r *rebuild) abandon(ctx context.Context, s *staged, from []drive.Drive) error {
	if r.Config.Engine.TiKV() { // it cannot replace its content atomically
		return nil
	}
	rec := undoRecord{AsOf: s.As, Carried: s.carried, KeptAccess: s.keptAccess, WasUndo: s.pending.Undo, InBucket: r.inBucket, Origin: r.origin.url}
	if rec.InBucket {
		s.undo = &rec
		return nil
	}
	if unread := r.origin.url != "" && r.origin.keyring == nil; unread { // it may have later revocations than any copy
		rec.KeptAccess = false
	}
	drivesLackLog := r.origin.url != "" || r.newestHead(ctx, from).Epoch == 0
	if drivesLackLog && r.present != nil && r.present.backup {
		from = r.backups
		for _, d := range from {
			rec.Backups = append(rec.Backups, d.Info().Where)
		}
	}
	if r.origin.keyring == nil { // otherwise the bucket has that history, and a drive may have a log from before the store moved there
		rec.Epoch = r.newestHead(ctx, from).Epoch
	}
	if s.gap != nil {
		rec.Epoch = max(rec.Epoch, s.gap.Epoch)
	}
	if r.present != nil && r.present.local {
		rec.Kept = filepath.Base(r.replacedMeta())
		unserved, err := drives.Unserved(ctx, r.present.meta)
		if err != nil {
			return err
		}
		last, found, err := readUndo(ctx, r.present.meta)
		if err != nil {
			return err
		}
		followsRestore := found && !s.pending.Undo
		repeatsRestore := followsRestore && unserved && last.AsOf.Equal(s.As)
		if repeatsRestore {
			// As after Ctrl-C: the undo must lead to the state before the first attempt.
			s.undo = &last
			return nil
		}
		if unserved {
			rec.Epoch = 0 // the drives never got the present metadata
		}
		if followsRestore && r.Clock.Now().Sub(last.Time) < upkeep.QuarantineTime {
			s.Warnings = append(s.Warnings, "an undo takes back only this restore. For the state before the previous one, use --at "+last.Time.Format(time.RFC3339Nano))
		}
	}
	if rec.Kept != "" || rec.Origin != "" || rec.Epoch != 0 {
		s.undo = &rec
	}
	return nil
}

// recordUndo stores s.undo. Without one the restore continues its history, whose record stays valid.
func (r *rebuild) recordUndo(ctx context.Context, s *staged) (err error) {
	if s.undo == nil {
		return nil
	}
	s.undo.Time, s.undo.Keys = r.Clock.Now().UTC(), map[fsapi.VolumeID]fsapi.KeyVersion{}
	s.undo.Generation = max(r.Keys.Generation(), r.origin.generation)
	if !s.undo.KeptAccess {
		if s.undo.Credentials, err = credentialHashes(ctx, s.meta); err != nil {
			return err
		}
	}
	for _, v := range r.Keys.Volumes() {
		if len(v.Versions) > 0 {
			s.undo.Keys[v.ID] = v.Versions[0].Number
		}
	}
	// The cluster's settings get no baseline, so that an undo always keeps the present leader and terms.
	revertible := func(setting string) bool { return isCarried(setting) && !strings.HasPrefix(setting, clusterSettings) }
	if err := s.meta.SetBaseline(ctx, revertible); err != nil {
		return err
	}
	return s.meta.PutSettingJSON(ctx, undoSetting, s.undo)
}

// undo is one run of MetaRestore with RestoreRequest.Undo.
type undo struct {
	*rebuild
	last undoRecord
	// returned are the drives that were missing in the last restore, and have the abandoned history.
	returned []drive.Drive
	volumes  map[fsapi.VolumeID]string // the names in the staged metadata, as far as rescue has needed them
}

// beginUndo opens the present metadata, and checks that its last restore can be undone.
func (r *rebuild) beginUndo(ctx context.Context) (*undo, error) {
	if err := r.lookAround(ctx, nil); err != nil {
		return nil, err
	}
	if err := r.openPresent(ctx, 0); err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "read the present metadata")
	}
	instead := "Nothing was changed. To go back to a time that 'strake meta history' lists, use --at"
	if r.inBucket {
		instead = "Nothing was changed. To go back in time, restore a backup into an empty prefix, with --from"
	}
	if r.present == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "neither %s nor the drives have metadata that records a restore. %s", r.Dir.Path, instead)
	}
	last, found, err := readUndo(ctx, r.present.meta)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, fsapi.Errorf(fsapi.NotExist, "there is nothing to undo: this store records no restore that gave up any changes. %s", instead)
	}
	for _, v := range r.Keys.Volumes() {
		if oldest, had := last.Keys[v.ID]; had && len(v.Versions) > 0 && v.Versions[0].Number > oldest {
			return nil, fsapi.Errorf(fsapi.NotExist, "the restore cannot be undone, because data key %d of volume %d was pruned since. "+
				"Nothing was changed. A metadata backup from before the restore has that key: use it with --from", oldest, v.ID)
		}
	}
	return &undo{rebuild: r, last: last}, r.lookAround(ctx, r.present.meta)
}

// interrupted reports whether the present metadata is the result of an undo that did not finish. Repeating that command
// must finish it, and not undo it.
func (u *undo) interrupted(ctx context.Context) (bool, error) {
	pending, found, err := readPending(ctx, u.present.meta)
	if err != nil || !found {
		return false, err
	}
	if !pending.Undo || !u.present.local {
		return false, nil
	}
	u.pending = pending
	return true, nil
}

// load implements procedure.load. It prefers the replaced directory, since the log on the drives lacks the last seconds
// before a crash.
func (u *undo) load(ctx context.Context, s *staged) error {
	s.rollback, s.pending.Undo = true, true
	if u.last.InBucket {
		return u.loadFormer(ctx, s)
	}
	if u.last.Origin != "" {
		there, err := u.reopenOrigin(ctx)
		if err == nil {
			u.returned = slices.DeleteFunc(u.visible.drives(), func(d drive.Drive) bool { // their copies are of that history
				return !u.hasReturned(ctx, d) || u.newestHead(ctx, []drive.Drive{d}).Stamp > there.stamp
			})
			return u.loadState(ctx, s, there, u.last.Origin)
		}
		if u.last.Epoch == 0 {
			return fsapi.Errorf(fsapi.KindOf(err), "the metadata from before the restore is in %s, and nothing was changed: %w", u.last.Origin, err)
		}
		u.notify(fmt.Sprintf("reading a copy of the previous metadata instead of %s: %v", u.last.Origin, err))
	}
	if u.last.Kept != "" {
		dir := filepath.Join(u.Dir.Path, filepath.Base(u.last.Kept))
		kept, err := u.openDirectory(ctx, dir)
		if err == nil {
			return u.loadState(ctx, s, kept, dir)
		}
		if u.last.Epoch == 0 {
			return fsapi.Errorf(fsapi.KindOf(err), "%w, and the drives have no copy of it. Put that directory back, or choose a time with --at", err)
		}
		u.notify(fmt.Sprintf("reading the previous metadata from the drives: %v", err))
	} else {
		u.returned = slices.DeleteFunc(u.visible.drives(), func(d drive.Drive) bool { return !u.hasReturned(ctx, d) })
	}
	if len(u.returned) > 0 {
		return u.loadLog(ctx, s, u.returned, checkpoint.Restore)
	}
	if len(u.backups) == 0 { // the user names them if they have moved
		if err := u.openBackups(ctx, u.last.Backups); err != nil {
			return err
		}
	}
	from := u.backups
	if len(u.last.Backups) == 0 {
		from = slices.Concat(from, u.visible.drives())
	}
	err := u.loadLog(ctx, s, from,
		func(ctx context.Context, from []drive.Drive, key []byte, apply func(kv.Batch) error) (checkpoint.Restored, error) {
			return checkpoint.RestoreEpoch(ctx, from, key, u.last.Epoch, apply)
		})
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "read the metadata from before the restore of "+u.last.Time.Format(time.RFC3339))
	}
	if u.last.Kept == "" && !s.end.Stamp.Time().After(u.last.AsOf) {
		return fsapi.Errorf(fsapi.NotExist, "the drives that were found have nothing that the recovery has left out, and nothing was changed. "+
			"Connect those that were missing to this machine, and repeat the command. "+
			"If one has moved, or was replaced or removed since, name it with --drive PATH")
	}
	return nil
}

// loadState copies and closes a state.
func (u *undo) loadState(ctx context.Context, s *staged, from *state, where string) error {
	s.Sources, s.from, s.end.Stamp = []string{where}, u.finder.drives(), from.stamp
	err := copyKeys(ctx, from.view, s.engine)
	return errors.Join(err, from.close())
}

// loadFormer loads the history that the store's bucket keeps.
func (u *undo) loadFormer(ctx context.Context, s *staged) error {
	b, err := u.chooseFormer(ctx, s)
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "the restore of "+u.last.Time.Format(time.RFC3339)+" cannot be undone")
	}
	former, err := readState(ctx, b, b)
	if err != nil {
		return err
	}
	if loss := b.Loss(); loss != nil {
		if !former.stamp.Time().After(u.last.AsOf) {
			err := fsapi.Errorf(fsapi.NotExist, "%v. Nothing was changed. Put that object back, and repeat the command", loss.Err)
			return errors.Join(err, former.close())
		}
		s.Gap, s.journalGap, s.later = loss.Err.Error(), loss.Err, loss.Later // a further gap
		u.last.Partial = &partialHistory{History: *b.former, Left: u.last.Time, AsOf: former.stamp.Time().UTC()}
		if err := u.problem(s.Gap); err != nil {
			return errors.Join(err, former.close())
		}
	}
	return u.loadState(ctx, s, former, u.Config.Engine.URL)
}

// chooseFormer opens the history that the last restore has replaced. It prefers a partial one that now reads further, and then changes
// u.last to the restore that has left it.
func (u *undo) chooseFormer(ctx context.Context, s *staged) (*bucketReader, error) {
	if p := u.last.Partial; p != nil {
		b, err := u.readHistory(ctx, &u.Node, &p.History)
		if err != nil {
			return nil, err
		}
		stamp, err := lastStamp(b)
		if err == nil && (b.Loss() == nil || stamp.Time().After(p.AsOf)) {
			u.last.Time, u.last.AsOf, u.last.WasUndo, u.last.Partial = p.Left, p.AsOf, false, nil
			s.Warnings = append(s.Warnings, "users, tokens and keys stay as they are now: if you revoked anybody's access within the gap, do so again")
			return b, nil
		}
		if err := errors.Join(err, b.Close()); err != nil {
			return nil, err
		}
	}
	return u.readFormer(ctx, &u.Node, u.present.meta)
}

// reopenOrigin opens the metadata in the bucket that the last restore has left.
func (u *undo) reopenOrigin(ctx context.Context) (*state, error) {
	found, there, err := u.readOrigin(ctx, u.last.Origin)
	switch {
	case err != nil:
		return nil, err
	case found.generation > u.last.Generation: // as in refuseOtherKeys
		err = fsapi.Errorf(fsapi.Conflict, "its keyring has changes that the restore has not seen: copy its files out with 'strake extract --bucket'")
	case !there.stamp.Time().After(u.last.AsOf):
		err = fsapi.Errorf(fsapi.NotExist, "it has nothing that the restore has left out")
	default:
		return there, nil
	}
	return nil, errors.Join(err, there.close())
}

// expectNewerContent has lost+found receive the content that is newer than the log of the restored history. It would otherwise
// count as given up by the undo, and expire.
func (u *undo) expectNewerContent(ctx context.Context, s *staged) error {
	t, err := s.meta.Timeline(ctx)
	if err != nil {
		return err
	}
	recs, err := s.meta.Drives(ctx)
	if err != nil {
		return err
	}
	for _, rec := range recs {
		returned := slices.ContainsFunc(u.returned, func(d drive.Drive) bool { return d.Info().ID == rec.ID })
		neverExamined := t.Rewind != nil && !t.Rewind.Rollback && t.Awaits(rec.ID)
		if !returned && !neverExamined {
			continue
		}
		if err := s.meta.RecordTakeOver(ctx, rec.ID); err != nil {
			return err
		}
	}
	return nil
}

// hasReturned reports whether a drive has not been claimed since the last restore, and has later metadata than that has seen.
func (u *undo) hasReturned(ctx context.Context, d drive.Drive) bool {
	fork, head := u.present.ledger.Record(d.Info().ID).Fork, u.newestHead(ctx, []drive.Drive{d})
	newer := u.present.preserves(d) || fork.Stamp != 0 && head.Stamp > fork.Stamp
	return newer && head.Epoch >= u.last.Epoch
}

// rejoins reports whether the other history on a drive is the one that s brings back.
func (u *undo) rejoins(ctx context.Context, s *staged, d drive.Drive) bool {
	if slices.ContainsFunc(u.returned, func(r drive.Drive) bool { return r.Info().ID == d.Info().ID }) {
		return true
	}
	if !u.present.preserves(d) {
		return false
	}
	head := u.newestHead(ctx, []drive.Drive{d})
	return head.Epoch != 0 && head.Epoch == u.last.Epoch && head.Stamp <= s.end.Stamp
}

// adjust implements procedure.adjust.
func (u *undo) adjust(ctx context.Context, s *staged) error {
	if err := u.lookAround(ctx, s.meta); err != nil {
		return err
	}
	if err := u.refuseOtherKeys(ctx, s); err != nil {
		return err
	}
	if err := u.expectNewerContent(ctx, s); err != nil {
		return err
	}
	if err := s.revokeAsLater(ctx); err != nil {
		return err
	}
	decided, err := u.mergeAccess(ctx, s)
	if err != nil {
		return err
	}
	rejoined := slices.DeleteFunc(u.visible.drives(), func(d drive.Drive) bool { return !u.rejoins(ctx, s, d) })
	selected := func(setting string) bool {
		return isCarried(setting) && !decided[setting] &&
			!slices.ContainsFunc(rejoined, func(d drive.Drive) bool { return setting == "drive.generation."+d.Info().ID.String() })
	}
	timeline, err := u.present.meta.Timeline(ctx)
	if err != nil {
		return err
	}
	removed, err := u.removedDrives(ctx, s)
	if err != nil {
		return err
	}
	s.holdEnded = !timeline.Hold.Active() || timeline.Hold.Since.After(u.last.Time) // a later hold may have begun after a break
	s.expired = s.holdEnded || len(removed) > 0                                     // a drive that is removed without an evacuation takes its quarantined data along
	s.removed = removed
	if u.last.WasUndo {
		s.Warnings = append(s.Warnings, "the last restore was itself an undo, at "+u.last.Time.Format(time.RFC3339)+": this takes it back")
	}
	if err := u.carry(ctx, s, carrying{selected: selected, since: u.last.Time, locations: u.last.Carried}); err != nil {
		return err
	}
	copies := &lateFiles{meta: s.meta, dir: "before-undo-" + datadir.Timestamp(u.Clock.Now())}
	err = u.compare(ctx, s, u.present, func(v meta.Volume, f *meta.RemainingFile) string {
		if !f.Ctime.After(u.last.Time) { // the restore has brought it back, and nobody has changed it since
			return ""
		}
		err := u.rescue(ctx, copies, v, f)
		if err == nil {
			return u.volumes[v.ID]
		}
		if len(s.Warnings) < drives.MaxFilesInMessage {
			s.Warnings = append(s.Warnings, fmt.Sprintf("%q cannot be copied to lost+found (%v): a second undo brings it back", pathOf(f), err))
		}
		return ""
	})
	if err != nil {
		return err
	}
	if s.Rescued.Count > 0 {
		s.RescuedTo = "/lost+found/" + copies.dir
	}
	if err := u.abandon(ctx, s, u.finder.drives()); err != nil || s.undo == nil {
		return err
	}
	s.undo.Partial = u.last.Partial
	return nil
}

// removedDrives returns the places of the drives that s has, and that were removed or replaced since.
func (u *undo) removedDrives(ctx context.Context, s *staged) (places []string, err error) {
	present, err := u.present.meta.Drives(ctx)
	if err != nil {
		return nil, err
	}
	former, err := s.meta.Drives(ctx)
	for _, rec := range former {
		if !slices.ContainsFunc(present, func(p meta.DriveRecord) bool { return p.ID == rec.ID }) {
			places = append(places, rec.Where)
		}
	}
	return places, err
}

// refuseOtherKeys fails if the history on returned drives has data keys that the present keyring lacks. The two histories
// may then use one number for different keys, and cannot share their data.
func (u *undo) refuseOtherKeys(ctx context.Context, s *staged) error {
	if len(u.returned) == 0 {
		return nil
	}
	data, err := newestKeyring(ctx, u.returned)
	if err != nil {
		return err
	}
	generation, err := keyring.Generation(data)
	if err != nil || generation <= u.last.Generation {
		return err
	}
	return fsapi.Errorf(fsapi.Conflict, "the keyring on %s was changed after the state that the recovery has restored, so the two cannot be merged. "+
		"Nothing was changed. Copy the drive's files out as 'strake status' shows", strings.Join(s.Sources, ", "))
}

// rescue copies a present file into the staged lost+found. The copy shares its content.
func (u *undo) rescue(ctx context.Context, copies *lateFiles, v meta.Volume, f *meta.RemainingFile) error {
	moved, err := leadsElsewhere(ctx, copies.meta, v.ID)
	if err != nil {
		return err
	}
	if moved {
		return fsapi.Errorf(fsapi.Conflict, "volume %s had moved away", v.Name)
	}
	c := meta.Carry{From: u.present.view, To: copies.meta}
	err = c.Volume(ctx, v)
	if errors.Is(err, fsapi.Exist) {
		v.Name = recoveredName(v.ID)
		err = c.Volume(ctx, v)
	}
	if err != nil {
		return err
	}
	if u.volumes[v.ID] == "" {
		if u.volumes, err = volumeNames(ctx, copies.meta); err != nil {
			return err
		}
	}
	if err := c.Content(ctx, f); err != nil {
		return err
	}
	return copies.restore(ctx, u.present.view, f)
}

// copyBatchBytes bounds a transaction of copyKeys.
const copyBatchBytes = 1 << 20

// scanner is a kv.Reader or a kv.StoreReader.
type scanner interface {
	Scan(from, to []byte, fn func(key, value []byte) (more bool, err error)) error
}

// copyKeys fills an empty engine.
func copyKeys(ctx context.Context, from scanner, to kv.Engine) error {
	apply, batch, size := replayInto(ctx, to), kv.Batch{}, 0
	err := from.Scan([]byte{0}, []byte{kv.Reserved}, func(k, v []byte) (bool, error) {
		op := kv.Op{Kind: kv.OpPut, Key: bytes.Clone(k), Value: bytes.Clone(v)}
		if meta.IsCounter(k) {
			op = kv.Op{Kind: kv.OpAdd, Key: op.Key, Delta: kv.DecodeCounter(v)}
		}
		if batch.Ops, size = append(batch.Ops, op), size+len(k)+len(v); size < copyBatchBytes {
			return true, nil
		}
		err := apply(batch)
		batch.Ops, size = nil, 0
		return true, err
	})
	if err != nil {
		return err
	}
	return apply(batch)
}
