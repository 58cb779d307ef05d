package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Keys is the part of the keyring that re-encryption needs. Safe for concurrent use.
type Keys interface {
	// Versions returns the versions of a volume's data key in ascending order; the last is current. An unencrypted
	// volume has none.
	Versions(vol fsapi.VolumeID) []fsapi.KeyVersion
	// Prune drops the unused versions of a volume's key below v. It returns fsapi.Busy if one may still be needed.
	Prune(ctx context.Context, vol fsapi.VolumeID, v fsapi.KeyVersion) error
}

// Phase is a stage of re-encrypting a volume. Its text is stored.
type Phase string

// The phases, in order. Journal frames come first, because they become segments. In PhaseWaiting all data is rewritten,
// and the old keys are kept until nothing uses them.
const (
	PhaseJournal  Phase = "journal"
	PhaseSegments Phase = "segments"
	PhaseInline   Phase = "inline"
	PhaseWaiting  Phase = "waiting"
)

// ReencryptCursor is the progress of re-encrypting a volume. It is stored as JSON under these field names. The zero
// value is the start.
type ReencryptCursor struct {
	Form    int              // format version: 1
	To      fsapi.KeyVersion // target version; another rotation restarts the work
	Phase   Phase
	Segment fsapi.SegmentID     // PhaseSegments: the last one examined
	Inline  meta.InlinePosition // PhaseInline: the last one examined

	// Progress, as bytes stored.
	Total  int64 // live when it began
	Done   int64 // of these, examined
	Moved  int64 // re-encrypted
	Doubts int   // frames that could not be read, in this pass

	Looked time.Time // last attempt to drop the old keys
	Needed string    // why that attempt kept them
}

// cursorFormat is the format version of a stored ReencryptCursor.
const cursorFormat = 1

// cursorSetting returns the name of the setting that stores a volume's ReencryptCursor.
func cursorSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("reencrypt.%d", vol) }

// ReencryptProgress returns a volume's progress, or the zero ReencryptCursor if it was never re-encrypted.
func (re *reencryptor) ReencryptProgress(ctx context.Context, vol fsapi.VolumeID) (ReencryptCursor, error) {
	var c ReencryptCursor
	if _, err := re.o.Meta.SettingJSON(ctx, cursorSetting(vol), "the progress of re-encryption", &c); err != nil || c.Form != cursorFormat {
		return ReencryptCursor{}, err
	}
	return c, nil
}

func (re *reencryptor) saveCursor(ctx context.Context, vol fsapi.VolumeID, c ReencryptCursor) error {
	return re.o.Meta.PutSettingJSON(ctx, cursorSetting(vol), c)
}

// Reencrypt runs a JobReencrypt for each volume with old data keys, in the caller's goroutine. Where the job would wait for
// drives, it returns the reason. skipDelay skips the delay between attempts to drop the old keys.
func (re *reencryptor) Reencrypt(ctx context.Context, skipDelay bool) error {
	return re.forEachRotated(ctx, func(vol fsapi.VolumeID) error {
		return re.reencryptVolume(ctx, job.Unrecorded(JobReencrypt), vol, re.currentKey(vol), skipDelay)
	})
}

// forEachRotated calls fn for each volume with old data keys.
func (re *reencryptor) forEachRotated(ctx context.Context, fn func(vol fsapi.VolumeID) error) error {
	if re.o.Keys == nil {
		return nil
	}
	vols, err := re.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, v := range vols {
		if len(re.o.Keys.Versions(v.ID)) >= 2 && !v.Deleting {
			errs = append(errs, fn(v.ID))
		}
	}
	return errors.Join(errs...)
}

// reencryptRetry is the delay after a job that left data under an old key.
const reencryptRetry = time.Hour

// startDueReencryption starts re-encryption jobs, and drops unused keys after they finish. A cancelled job is not
// restarted for the same key while it is in the job history. A failed or incomplete one is restarted after a delay.
func (sched *scheduler) startDueReencryption(ctx context.Context) error {
	return sched.reencryptor.forEachRotated(ctx, func(vol fsapi.VolumeID) error {
		c, err := sched.reencryptor.ReencryptProgress(ctx, vol)
		if err != nil {
			return err
		}
		if sched.reencryptor.isComplete(vol, c) {
			unlock, err := sched.reencryptor.mu.lock(ctx)
			if err != nil {
				return err
			}
			defer unlock()
			return sched.reencryptor.tryPrune(ctx, vol, c, false)
		}
		args, err := sched.reencryptor.checkReencryptArgs([]string{strconv.FormatUint(uint64(vol), 10)})
		if err != nil {
			return err
		}
		if suppressed, err := sched.reencryptSuppressed(ctx, args); suppressed || err != nil {
			return err
		}
		_, err = sched.Runner.Start(ctx, JobReencrypt, args, false)
		return err
	})
}

// reencryptSuppressed reports whether the last job with these arguments was cancelled or ended recently.
func (sched *scheduler) reencryptSuppressed(ctx context.Context, args []string) (bool, error) {
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return false, err
	}
	for _, j := range jobs { // the newest first
		if j.Kind != JobReencrypt || !slices.Equal(j.Args, args) {
			continue
		}
		delay := map[job.State]time.Duration{job.Failed: failedJobRetry, job.Done: reencryptRetry}[j.State]
		return j.State == job.Cancelled || isRecent(sched.o.Clock.Now(), j.Ended, delay), nil
	}
	return false, nil
}

// checkReencryptArgs validates a volume number and a key version, which defaults to the current one.
func (re *reencryptor) checkReencryptArgs(args []string) ([]string, error) {
	if len(args) != 1 && len(args) != 2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give a volume")
	}
	n, err := strconv.ParseUint(args[0], 10, 32)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "volume %q: want its number", args[0])
	}
	if len(args) == 2 {
		_, err := strconv.ParseUint(args[1], 10, 32)
		return args, fsapi.Wrap(fsapi.Invalid, err, "version of a key")
	}
	if re.o.Keys == nil || len(re.o.Keys.Versions(fsapi.VolumeID(n))) < 2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "volume %d has no old data keys: there is nothing to re-encrypt ('strake key rotate' makes a new one)", n)
	}
	return []string{args[0], strconv.FormatUint(uint64(re.currentKey(fsapi.VolumeID(n))), 10)}, nil
}

// runReencrypt implements JobReencrypt.
func (re *reencryptor) runReencrypt(ctx context.Context, t *job.Task) error {
	vol, volErr := strconv.ParseUint(t.Args()[0], 10, 32)
	to, err := strconv.ParseUint(t.Args()[1], 10, 32)
	if err := cmp.Or(volErr, err); err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "volume and key version")
	}
	for {
		err := re.reencryptVolume(ctx, t, fsapi.VolumeID(vol), fsapi.KeyVersion(to), false)
		if !isPostponed(err) {
			return err
		}
		if err := re.postponeJob(ctx, t, err); err != nil {
			return err
		}
	}
}

// reencryptVolume re-encrypts a volume for as long as its current key is to, and drops the old keys. If they are still in use,
// startDueReencryption drops them later.
func (re *reencryptor) reencryptVolume(ctx context.Context, t *job.Task, vol fsapi.VolumeID, to fsapi.KeyVersion, skipDelay bool) error {
	for re.o.Keys != nil && re.currentKey(vol) == to {
		c, more, err := re.reencryptStep(ctx, t, vol, skipDelay)
		if err != nil {
			return err
		}
		if !more {
			if c.Needed != "" {
				t.SetNote("old keys are kept until nothing needs them: " + c.Needed)
			}
			return nil
		}
	}
	t.SetNote("the key was rotated again: another job continues")
	return nil
}

// reencryptStep re-encrypts one batch. At the end it tries to drop the old keys and returns more == false.
func (re *reencryptor) reencryptStep(ctx context.Context, t *job.Task, vol fsapi.VolumeID, skipDelay bool) (c ReencryptCursor, more bool, err error) {
	unlock, err := re.mu.lock(ctx)
	if err != nil {
		return c, false, err
	}
	defer unlock()
	if c, err = re.ReencryptProgress(ctx, vol); err != nil {
		return c, false, err
	}
	if re.isComplete(vol, c) {
		if err := re.tryPrune(ctx, vol, c, skipDelay); err != nil {
			return c, false, err
		}
		c, err = re.ReencryptProgress(ctx, vol)
		return c, false, err
	}
	before := c
	if c, err = re.reencryptBatch(ctx, vol, re.o.BatchBytes, c); err != nil {
		return c, false, err
	}
	if err := re.saveCursor(ctx, vol, c); err != nil {
		return c, false, err
	}
	done := c.Done
	if c.To == before.To && c.Phase != PhaseJournal && before.Phase != "" {
		done -= before.Done
	}
	t.SetTotal(0, max(c.Total, c.Done)) // Done also counts the rewritten segments
	return c, true, t.Advance(ctx, []byte(c.Phase), 1, max(done, 0))
}

// isComplete reports whether c has finished a pass for the volume's current key.
func (re *reencryptor) isComplete(vol fsapi.VolumeID, c ReencryptCursor) bool {
	return c.To != 0 && c.Phase == PhaseWaiting && c.To == re.currentKey(vol)
}

func (re *reencryptor) currentKey(vol fsapi.VolumeID) fsapi.KeyVersion {
	all := re.o.Keys.Versions(vol)
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1]
}

// tryPrune drops the old keys if nothing uses them. If live data still does, it resets the cursor for another pass.
func (re *reencryptor) tryPrune(ctx context.Context, vol fsapi.VolumeID, c ReencryptCursor, skipDelay bool) error {
	at := re.o.Clock.Now()
	changes := re.activity()
	if !skipDelay && (isRecent(at, c.Looked, re.o.DeleteDelay) || !c.Looked.IsZero() && re.lastCounts[vol].stands(at, changes)) {
		return nil
	}
	use, err := re.CountOldKeyUse(ctx, vol, skipDelay)
	if err != nil {
		return err
	}
	re.lastCounts[vol] = re.lastCounts[vol].followedBy(at, re.o.Clock.Now(), changes)
	c.Looked, c.Needed = at, use.String()
	if use.isZero() {
		if err := re.pruneAfterPoints(ctx, keyID{vol, c.To}); err != nil {
			c.Needed = err.Error()
		}
	} else if use.Live > 0 || use.Journal > 0 || use.Inline > 0 {
		c.Phase, c.Segment, c.Inline, c.Done, c.Total = PhaseJournal, fsapi.SegmentID{}, meta.InlinePosition{}, 0, 0
	}
	return re.saveCursor(ctx, vol, c)
}

// keyID names one version of a volume's data key.
type keyID struct {
	volume  fsapi.VolumeID
	version fsapi.KeyVersion
}

// pruneAfterPoints drops the keys before key, which the present state does not use, once no complete point does either.
func (re *reencryptor) pruneAfterPoints(ctx context.Context, key keyID) error {
	if _, noted := re.unusedAt[key]; !noted && re.o.MetadataCopies != nil {
		re.unusedAt[key] = meta.Seq(re.o.MetadataCopies.LastSeq())
	}
	if err := re.collector.passPoints(ctx, re.unusedAt[key]); err != nil {
		delete(re.lastCounts, key.volume) // so that the next attempt does not wait for a change
		return err
	}
	delete(re.unusedAt, key)
	return re.o.Keys.Prune(ctx, key.volume, key.version)
}

// reencryptBatch re-encrypts about budget stored bytes from c and returns the new cursor, which the caller must save.
// The work is durable when it returns. The last phase is PhaseWaiting. Unreadable data is skipped and counted in
// ReencryptCursor.Doubts.
func (re *reencryptor) reencryptBatch(ctx context.Context, vol fsapi.VolumeID, budget int64, c ReencryptCursor) (ReencryptCursor, error) {
	if to := re.currentKey(vol); c.To != to || c.Phase == "" {
		total, err := re.liveBytes(ctx, vol)
		if err != nil {
			return c, err
		}
		c = ReencryptCursor{Form: cursorFormat, To: to, Phase: PhaseJournal, Total: total}
	}
	var err error
	switch c.Phase {
	case PhaseJournal:
		err = re.reencryptJournal(ctx, vol, &c)
	case PhaseSegments:
		err = re.reencryptSegments(ctx, vol, budget, &c)
	case PhaseInline:
		err = re.reencryptInline(ctx, vol, budget, &c)
	}
	if err != nil {
		return c, err
	}
	return c, re.o.Meta.Sync(ctx)
}

// liveBytes sums the live frame bytes in a volume's segments.
func (re *reencryptor) liveBytes(ctx context.Context, vol fsapi.VolumeID) (int64, error) {
	var sum int64
	err := re.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.Volume == vol {
			sum += max(s.LiveBytes, 0)
		}
		return true
	})
	return sum, err
}

// reencryptJournal packs the journal if a frame of it has an old key.
func (re *reencryptor) reencryptJournal(ctx context.Context, vol fsapi.VolumeID, c *ReencryptCursor) error {
	old, err := re.countOldFrames(ctx, vol, c.To)
	if err != nil {
		return err
	}
	if old > 0 {
		r, err := re.packer.Pack(ctx)
		if err != nil {
			return err
		}
		if r.Waiting > 0 {
			return r.WaitCause
		}
		c.Moved += r.Bytes
		c.Doubts += len(r.Bad)
	}
	c.Phase = PhaseSegments
	return nil
}

// countOldFrames counts journal frames of a volume with a key below v.
func (re *reencryptor) countOldFrames(ctx context.Context, vol fsapi.VolumeID, v fsapi.KeyVersion) (old int64, err error) {
	err = re.o.Meta.EachJournalFrame(ctx, vol, func(frame []byte) bool {
		if version, err := blob.FrameKeyVersion(frame); err != nil || version < v {
			old++
		}
		return true
	})
	return old, err
}

// reencryptSegments moves the live frames out of segments with an old key, as
// compaction does.
func (re *reencryptor) reencryptSegments(ctx context.Context, vol fsapi.VolumeID, budget int64, c *ReencryptCursor) error {
	unlock, err := re.compactor.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	group, done, err := re.oldSegments(ctx, vol, budget, c)
	if err != nil {
		return err
	}
	for i := range group {
		if err := re.copies.checkMovable(&group[i].Segment, true); err != nil {
			return err
		}
		if err := re.collector.checkSpaceToKeep(ctx, &group[i].Segment); err != nil {
			return err
		}
	}
	sortByLayout(group)
	for len(group) > 0 {
		n := sameLayoutRun(group)
		var r CompactReport
		err := re.compactor.compactGroup(ctx, group[:n], &r)
		if err == nil && r.Waiting > 0 {
			err = r.WaitCause
		}
		if err != nil {
			return err
		}
		c.Doubts += len(r.Skipped)
		group = group[n:]
	}
	if done {
		c.Phase = PhaseInline
	}
	return nil
}

// oldSegments returns the next segments with live data under an old key, up to budget bytes, and advances the cursor.
// done means that no more follow.
func (re *reencryptor) oldSegments(ctx context.Context, vol fsapi.VolumeID, budget int64, c *ReencryptCursor) (group []meta.SegmentUse, done bool, err error) {
	var page []meta.SegmentUse
	err = re.o.Meta.Segments(ctx, c.Segment, func(s meta.SegmentUse) bool {
		page = append(page, s)
		return len(page) < maxCandidates
	})
	if err != nil {
		return nil, false, err
	}
	for _, s := range page {
		if budget <= 0 {
			return group, false, nil
		}
		c.Segment = s.ID
		if s.Volume != vol || s.LiveBytes <= 0 {
			continue
		}
		c.Done += s.LiveBytes
		v, err := re.segmentKeyVersion(ctx, s.Segment)
		if err != nil {
			if ctx.Err() != nil {
				return nil, false, err
			}
			c.Doubts++ // CountOldKeyUse reports it
			continue
		}
		if v < c.To {
			group = append(group, s)
			c.Moved += s.LiveBytes
			budget -= s.LiveBytes
		}
	}
	return group, len(page) < maxCandidates, nil
}

// segmentKeyVersion reads a segment's key version from the first copy that opens.
func (re *reencryptor) segmentKeyVersion(ctx context.Context, s fsapi.Segment) (fsapi.KeyVersion, error) {
	r, err := re.o.Store.Open(ctx, &s)
	if err != nil {
		return 0, err
	}
	return r.Header().Key, re.limiter.Wait(ctx, headBytes)
}

// headBytes approximates the bytes read to open a segment.
const headBytes = 64 << 10

// inlinePage is the number of extents examined per transaction.
const inlinePage = 4096

// reencryptInline re-encrypts the frames of small files that are stored in the metadata.
func (re *reencryptor) reencryptInline(ctx context.Context, vol fsapi.VolumeID, budget int64, c *ReencryptCursor) error {
	for budget > 0 {
		list, next, more, err := re.o.Meta.InlineFrames(ctx, vol, c.Inline, inlinePage)
		if err != nil {
			return err
		}
		fresh := list[:0]
		for _, in := range list {
			var ok bool
			in.Resealed, ok, err = re.o.Store.Reseal(vol, in.Chunk, in.Frame)
			switch {
			case errors.Is(err, fsapi.Corrupt):
				c.Doubts++
			case err != nil:
				return err
			case ok:
				fresh = append(fresh, in)
				budget -= int64(len(in.Frame))
				c.Moved += int64(len(in.Frame))
			}
		}
		if len(fresh) > 0 {
			if _, err := re.o.Meta.ReplaceInline(ctx, vol, fresh); err != nil {
				return err
			}
		}
		c.Inline = next
		if !more {
			c.Phase = PhaseWaiting
			return nil
		}
		if err := re.limiter.Wait(ctx, int64(inlinePage)); err != nil {
			return err
		}
	}
	return nil
}

// OldKeyUse counts the data that still needs a volume's old keys.
type OldKeyUse struct {
	Live            int64  // segments that hold live frames
	Dead            int64  // segments that wait to be deleted, recorded or not
	Unreadable      int64  // unreadable segments
	Journal         int64  // frames
	Inline          int64  // extents
	WriteInFlight   bool   // a write with an old key is in flight
	RecentlyWritten bool   // such a write ended recently and may not be committed yet
	Quarantine      bool   // quarantined segments, or the undo of a rollback, may need them
	Unproven        string // why the counts may be incomplete
}

func (k OldKeyUse) isZero() bool { return k == OldKeyUse{} }

// String describes the remaining uses, or returns "" if there are none.
func (k OldKeyUse) String() string {
	if k.isZero() {
		return ""
	}
	s := fmt.Sprintf("%d segments with live data, %d that wait to be deleted, %d that cannot be read, %d journal frames, %d small files", k.Live, k.Dead, k.Unreadable, k.Journal, k.Inline)
	if k.WriteInFlight || k.RecentlyWritten {
		s += ", writes that began before the rotation"
	}
	if k.Quarantine {
		s += "; quarantined data or the undo of a rollback may need them until 'strake quarantine release'"
	}
	if k.Unproven != "" {
		s += "; " + k.Unproven
	}
	return s
}

// CountOldKeyUse scans all data of a volume for uses of old keys. It fails closed: unreadable data counts as a use.
// skipDelay skips the delay after the last write with an old key; the caller must have committed all such writes.
func (re *reencryptor) CountOldKeyUse(ctx context.Context, vol fsapi.VolumeID, skipDelay bool) (OldKeyUse, error) {
	var k OldKeyUse
	v := re.currentKey(vol)
	since, idle := re.o.Store.OldKeysIdle(vol, v)
	k.WriteInFlight = !idle
	k.RecentlyWritten = idle && !skipDelay && !since.IsZero() && re.o.Clock.Now().Sub(since) < re.o.DeleteDelay
	if err := re.o.Meta.CheckAllTablesKnown(ctx); err != nil {
		if fsapi.KindOf(err) != fsapi.NotSupported {
			return k, err
		}
		k.Unproven = err.Error()
	}
	var err error
	if k.Journal, err = re.countOldFrames(ctx, vol, v); err != nil {
		return k, err
	}
	if err := re.countInlineUse(ctx, vol, v, &k); err != nil {
		return k, err
	}
	if err := re.countSegmentUse(ctx, vol, v, &k); err != nil {
		return k, err
	}
	return k, re.countOrphanUse(ctx, vol, v, &k)
}

func (re *reencryptor) countInlineUse(ctx context.Context, vol fsapi.VolumeID, v fsapi.KeyVersion, k *OldKeyUse) error {
	var at meta.InlinePosition
	for more := true; more; {
		var list []meta.InlineFrame
		var err error
		if list, at, more, err = re.o.Meta.InlineFrames(ctx, vol, at, inlinePage); err != nil {
			return err
		}
		for _, in := range list {
			if version, err := blob.FrameKeyVersion(in.Frame); err != nil || version < v {
				k.Inline++
			}
		}
	}
	return nil
}

func (re *reencryptor) countSegmentUse(ctx context.Context, vol fsapi.VolumeID, v fsapi.KeyVersion, k *OldKeyUse) error {
	var after fsapi.SegmentID
	for {
		var page []meta.SegmentUse
		err := re.o.Meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
			after = s.ID
			if s.Volume == vol {
				page = append(page, s)
			}
			return len(page) < maxCandidates
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for _, s := range page {
			version, err := re.segmentKeyVersion(ctx, s.Segment)
			switch {
			case ctx.Err() != nil:
				return ctxErr(ctx)
			case err != nil:
				k.Unreadable++
			case version >= v:
			case s.LiveBytes == 0:
				k.Dead++
			default:
				k.Live++
			}
		}
	}
}

// countOrphanUse counts unrecorded segments, quarantined ones included (D22). A missing drive counts only if it has
// quarantined ones: no recorded data depends on its other orphans.
func (re *reencryptor) countOrphanUse(ctx context.Context, vol fsapi.VolumeID, v fsapi.KeyVersion, k *OldKeyUse) error {
	orphans := int64(0)
	err := re.collector.eachOwnOrphan(ctx, func(int) {}, func(_ adopt.Parts, r *blob.SegmentReader, err error) {
		switch {
		case err != nil:
			k.Unreadable++
		case r.Header().Volume == vol && r.Header().Key < v:
			orphans++
		}
	})
	if err != nil {
		return err
	}
	k.Dead += orphans
	use, err := re.collector.QuarantineUse(ctx)
	k.Quarantine = !use.HoldUntil.IsZero() || orphans > 0 && len(use.Groups) > 0
	for _, g := range use.Groups {
		for id := range g.Bytes {
			if g.Cause != meta.CauseForeign && !re.o.Drives.State(id).Readable() { // their keys are unknown
				k.Quarantine = true
			}
		}
	}
	return err
}
