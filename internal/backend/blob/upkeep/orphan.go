package upkeep

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// orphanDelay is the age from which an unrecorded blob is an orphan.
const orphanDelay = time.Hour

// OrphanReport is the result of SweepOrphans.
type OrphanReport struct {
	Blobs   int   // examined
	Deleted int   // without a segment record, or not listed in it
	Bytes   int64 // of the deleted
	Adopted int   // recorded because they fill a pending copy
	Waiting int   // too young, needed by a copy of the metadata, or some drive is unreadable
	Skipped []SkippedItem

	Unreadable int // deleted blobs whose directory was unreadable

	dryRun     bool          // change nothing, and report only unreadable blobs
	unreadable []*storedPart // to be checked by a full metadata scan
	onPage     func()        // called after each page of blobs; may be nil
}

// String summarizes the report in one line.
func (r *OrphanReport) String() string {
	return fmt.Sprintf("%d blobs checked, %d deleted (%d bytes), %d adopted, %d wait, %d skipped", r.Blobs, r.Deleted, r.Bytes, r.Adopted, r.Waiting, len(r.Skipped))
}

// SweepOrphans runs a JobOrphans in the caller's goroutine.
func (gc *collector) SweepOrphans(ctx context.Context, o GCOptions) (r OrphanReport, err error) {
	err = gc.sweepOrphans(ctx, job.Unrecorded(JobOrphans), o, &r)
	return r, err
}

// runOrphans implements JobOrphans.
func (gc *collector) runOrphans(ctx context.Context, t *job.Task) error {
	return gc.sweepOrphans(ctx, t, GCOptions{}, &OrphanReport{})
}

// sweepOrphans deletes unrecorded replicas and shards. They are left by a crash between writing and recording, by
// failed deletions, and on drives that return after their data was rebuilt elsewhere. Blobs younger than orphanDelay
// are kept; o.SkipDelay lifts that only for blobs from before this process started.
//
// If the segment has no record, its directory must be readable and list no chunk whose record points into it. Shards that are too
// few to decode are deleted only if every drive was listed. If the segment has a record, see sweepStray. Unreadable and foreign
// blobs are reported and kept; with o.DeleteUnreadable, a full metadata scan decides about unreadable ones.
func (gc *collector) sweepOrphans(ctx context.Context, t *job.Task, o GCOptions, r *OrphanReport) error {
	gc.lag.updated.Store(0) // a drive may have returned
	at := parseOrphanCursor(t.Cursor())
	var errs []error
	for _, d := range gc.o.Drives.All() {
		if d.Info().Spindown && slices.Contains(t.Args(), orphansAwake) {
			continue
		}
		id := d.Info().ID
		if id > at.drive {
			at = orphanCursor{drive: id}
		}
		for at.drive == id {
			before := *r
			last, err := gc.sweepOrphanPage(ctx, d, orphanPrefixes[at.prefix], at.after, o, r)
			if ctx.Err() != nil { // the page may be incomplete, so the cursor must stay
				return ctxErr(ctx)
			}
			if err != nil {
				errs = append(errs, r.skipDrive(err))
				break // skip the rest of this drive
			}
			at = at.next(last)
			t.SetNote(r.String())
			if err := t.Advance(ctx, at.encode(), int64(r.Blobs-before.Blobs), r.Bytes-before.Bytes); err != nil {
				return err
			}
			if r.onPage != nil {
				r.onPage()
			}
		}
	}
	errs = append(errs, gc.deleteUnreadableOrphans(ctx, r))
	t.SetNote(r.String())
	if r.Waiting+len(r.Skipped) > 0 { // so that the next sweep runs even if the store is idle
		gc.driveEvents.Add(1)
	}
	return errors.Join(errs...)
}

// UnreadableOrphans reports the unrecorded replicas and shards whose directory is unreadable, which are deleted only on
// request. It changes nothing. progress receives the number of blobs examined so far.
func (gc *collector) UnreadableOrphans(ctx context.Context, progress func(blobs int), report func(SkippedItem)) error {
	r := OrphanReport{dryRun: true}
	r.onPage = func() {
		for _, d := range r.Skipped {
			report(d)
		}
		r.Skipped = nil
		progress(r.Blobs)
	}
	return gc.sweepOrphans(ctx, job.Unrecorded(JobOrphans), GCOptions{SkipDelay: true}, &r)
}

// deleteUnreadableOrphans deletes the blobs in r.unreadable to which a full metadata scan finds no reference.
func (gc *collector) deleteUnreadableOrphans(ctx context.Context, r *OrphanReport) error {
	if len(r.unreadable) == 0 {
		return nil
	}
	unlock, err := gc.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	ids := map[fsapi.SegmentID]bool{}
	for _, p := range r.unreadable {
		ids[p.id] = true
	}
	referrers, err := gc.o.Meta.ReferencedSegments(ctx, ids)
	if err != nil {
		return err
	}
	for _, p := range r.unreadable {
		err := gc.confirmUnrecorded(ctx, p.id)
		if referrer, ok := referrers[p.id]; ok {
			err = fsapi.Errorf(fsapi.Corrupt, "it has no record and cannot be read, and %s: run fsck", referrer)
		}
		if err == nil {
			gc.o.Log.Warn("deleting an orphan that cannot be read: nothing in the metadata refers to it", "name", p.blob.Name, "drive", p.drive())
			if err = gc.deleteBlob(ctx, p, r); err == nil {
				r.Unreadable++
			}
		}
		if err := gc.skipOnError(ctx, p, err, r); err != nil {
			return err
		}
	}
	return nil
}

// noteUnreadable handles the parts of one unreadable orphan segment. It skips them or, with o.DeleteUnreadable, queues
// them for deleteUnreadableOrphans.
func (gc *collector) noteUnreadable(ctx context.Context, parts []*storedPart, err error, o GCOptions, r *OrphanReport) error {
	if o.DeleteUnreadable && fsapi.KindOf(err) != fsapi.NotSupported {
		r.unreadable = append(r.unreadable, parts...)
		return ctxErr(ctx)
	}
	return gc.skipOnError(ctx, parts[0], withUnreadableHint(err), r)
}

// orphanPrefixes are the blob name prefixes to sweep, in order.
var orphanPrefixes = [...]string{blob.SegmentPrefix, blob.ShardPrefix}

// orphanCursor is the position of an orphan sweep, which visits the drives by ascending ID. Jobs store its fields in this order.
type orphanCursor struct {
	drive  fsapi.DriveID // 8 bytes, big-endian
	prefix byte          // index into orphanPrefixes
	after  string        // the last name examined
}

func (c orphanCursor) encode() []byte {
	return append(append(binary.BigEndian.AppendUint64(nil, uint64(c.drive)), c.prefix), c.after...)
}

// parseOrphanCursor undoes encode. Any other cursor starts from the beginning.
func parseOrphanCursor(b []byte) orphanCursor {
	if len(b) <= 8 || int(b[8]) >= len(orphanPrefixes) {
		return orphanCursor{}
	}
	return orphanCursor{fsapi.DriveID(binary.BigEndian.Uint64(b)), b[8], string(b[9:])}
}

// next returns the position after a page that ended at the name last, or at the end of the prefix if last is "".
func (c orphanCursor) next(last string) orphanCursor {
	switch {
	case last != "":
		return orphanCursor{c.drive, c.prefix, last}
	case int(c.prefix) < len(orphanPrefixes)-1:
		return orphanCursor{drive: c.drive, prefix: c.prefix + 1}
	}
	return orphanCursor{drive: c.drive + 1}
}

// UnadoptedSetting is the prefix of the settings that mark a drive which was missing when the metadata was
// restored; its id follows. What looks like an orphan there may be the only copy of later writes.
const UnadoptedSetting = "drive.unadopted."

// awaitsAdoption reports whether a drive with an UnadoptedSetting is attached again. No drive is swept then, because a
// segment's shards are deleted on all drives at once.
func (gc *collector) awaitsAdoption(ctx context.Context) (back bool, err error) {
	err = gc.o.Meta.Settings(ctx, UnadoptedSetting, func(name string, _ []byte) bool {
		back = slices.ContainsFunc(gc.o.Drives.All(), func(d drive.Drive) bool { return name == UnadoptedSetting+d.Info().ID.String() })
		return !back
	})
	return back, err
}

// orphanPageSize is the number of blobs listed at a time.
const orphanPageSize = 1024

// sweepOrphanPage examines the next blobs of a drive. It returns the name to continue after, or "" at the end.
func (gc *collector) sweepOrphanPage(ctx context.Context, d drive.Drive, prefix, after string, o GCOptions, r *OrphanReport) (last string, err error) {
	unlock, err := gc.mu.lock(ctx)
	if err != nil {
		return "", err
	}
	defer unlock()
	if !gc.o.Drives.State(d.Info().ID).Readable() {
		return "", nil
	}
	if wait, err := gc.awaitsAdoption(ctx); err != nil || wait {
		return "", err
	}
	var found []drive.Blob
	err = d.List(ctx, prefix, after, func(b drive.Blob) error {
		found = append(found, b)
		if len(found) == orphanPageSize {
			last = b.Name
			return io.EOF
		}
		return nil
	})
	earlier := len(r.Skipped)
	for _, b := range found { // not while the drive is listing
		if err != nil {
			return "", err
		}
		r.Blobs++
		err = gc.sweepBlob(ctx, &storedPart{d: d, blob: b}, o, r)
	}
	if err == nil && !r.dryRun {
		inPage := func(name string) bool {
			return strings.HasPrefix(name, prefix) && name > after && (last == "" || name <= last)
		}
		gc.skipped.forgetSwept(d.Info().ID, inPage, r.Skipped[earlier:])
	}
	return last, err
}

// skipDrive filters the error that ended the sweep of one drive. An unresponsive drive is reported but does not fail
// the sweep: the next sweep covers it.
func (r *OrphanReport) skipDrive(err error) error {
	if r.dryRun || !fsapi.IsInaccessible(err) {
		return err
	}
	r.Skipped = append(r.Skipped, SkippedItem{Name: "the search for orphan data did not run", Err: err})
	return nil
}

// storedPart is a replica or shard found on a drive.
type storedPart struct {
	d       drive.Drive
	blob    drive.Blob
	id      fsapi.SegmentID
	isShard bool
	index   int  // of the shard
	isStray bool // its segment has a record
}

func (p *storedPart) drive() fsapi.DriveID { return p.d.Info().ID }

// parseName sets id, isShard and index from the blob's name.
func (p *storedPart) parseName() (err error) {
	if p.id, err = blob.ParseSegmentName(p.blob.Name); err == nil {
		return nil
	}
	shard, index, serr := blob.ParseShardName(p.blob.Name)
	if serr != nil {
		return err
	}
	p.id, p.index, p.isShard = shard, index, true
	return nil
}

// isRecordedIn reports whether s lists this part on this drive.
func (p *storedPart) isRecordedIn(s *fsapi.Segment) bool {
	return s.HasPartOn(p.isShard, p.index, p.drive())
}

// sweepBlob compares one blob with its segment record, and keeps, adopts or deletes it.
func (gc *collector) sweepBlob(ctx context.Context, p *storedPart, o GCOptions, r *OrphanReport) error {
	if err := p.parseName(); err != nil {
		if r.dryRun {
			return nil
		}
		gc.reportSkipped(&r.Skipped, SkippedItem{Name: p.blob.Name, Drive: p.drive(), Err: err})
		return nil
	}
	seg, err := gc.o.Meta.Segment(ctx, p.id)
	switch {
	case err == nil && p.isRecordedIn(&seg), err == nil && !seg.Condemned.IsZero():
		return ctxErr(ctx)
	case err == nil && r.dryRun:
		return ctxErr(ctx)
	case err == nil:
		p.isStray = true
		return gc.sweepStray(ctx, p, o, r)
	case !errors.Is(err, fsapi.NotExist):
		return err
	case p.isShard:
		return gc.sweepOrphanShards(ctx, p, o, r)
	case !gc.oldEnough(p.id, p.blob, o.SkipDelay):
		r.Waiting++
		return ctxErr(ctx)
	}
	return gc.deleteOrphan(ctx, p, o, r)
}

// oldEnough reports whether an unrecorded segment can no longer be about to be committed. Segments of this process are
// aged by the monotonic clock. skipDelay applies only to those of earlier processes.
func (gc *collector) oldEnough(id fsapi.SegmentID, b drive.Blob, skipDelay bool) bool {
	if made, ok := gc.o.Store.IssuedAt(id); ok {
		return gc.o.Clock.Now().Sub(made) >= orphanDelay
	}
	at := blob.SegmentTime(id)
	if skipDelay && at.Before(gc.started) {
		return true
	}
	cutoff := gc.o.Ages().Cutoff(orphanDelay)
	return !at.After(cutoff) && !b.Created.After(cutoff)
}

func ctxErr(ctx context.Context) error {
	err := ctx.Err()
	return fsapi.Wrap(fsapi.KindOf(err), err, "upkeep")
}

// deleteOrphan deletes a replica whose directory proves that nothing needs it.
func (gc *collector) deleteOrphan(ctx context.Context, p *storedPart, o GCOptions, r *OrphanReport) error {
	sr, err := gc.o.Store.OpenSegment(ctx, p.d, p.id)
	if err != nil {
		return gc.noteUnreadable(ctx, []*storedPart{p}, err, o, r)
	}
	if r.dryRun {
		return ctxErr(ctx)
	}
	err = gc.proveOrphanDead(ctx, p.id, sr.Directory())
	if err == nil {
		err = gc.deleteBlob(ctx, p, r)
	}
	return gc.skipOnError(ctx, p, err, r)
}

// skipOnError reports p as skipped if err is not nil. It returns only the error of ctx.
func (gc *collector) skipOnError(ctx context.Context, p *storedPart, err error, r *OrphanReport) error {
	if err == nil {
		return nil
	}
	if e := ctxErr(ctx); e != nil {
		return e
	}
	if errors.Is(err, errCopyLags) || !r.dryRun && fsapi.FailureOf(err) == fsapi.FailureUnavailable {
		r.Waiting++ // nothing is wrong with this part, as far as is known
		return nil
	}
	d := SkippedItem{Segment: p.id, Drive: p.drive(), Name: p.blob.Name, Err: err}
	if r.dryRun {
		r.Skipped = append(r.Skipped, d)
	} else {
		gc.reportSkipped(&r.Skipped, d)
	}
	return nil
}

// deleteBlob deletes a blob that was proven dead. It ignores cancellation, because an abandoned delete could take
// effect after the part is written again. It returns errCopyLags if the drive must keep the blob for now.
func (gc *collector) deleteBlob(ctx context.Context, p *storedPart, r *OrphanReport) error {
	if !p.isStray && gc.lag.holdsOrphans(ctx, p.drive()) {
		return errCopyLags
	}
	if err := ignoreNotExist(p.d.Delete(context.WithoutCancel(ctx), p.blob.Name)); err != nil {
		return err
	}
	r.Deleted++
	r.Bytes += p.blob.Size
	gc.counters.orphans.Add(1)
	return nil
}

// proveOrphanDead returns nil if no chunk record points into a segment and the absence of its own record is durable.
func (gc *collector) proveOrphanDead(ctx context.Context, id fsapi.SegmentID, dir []blob.DirEntry) error {
	for _, e := range dir {
		c, err := gc.o.Meta.Chunk(ctx, e.Volume, e.Chunk)
		switch {
		case errors.Is(err, fsapi.NotExist):
		case err != nil:
			return err
		case c.Loc.Segment == id:
			return fsapi.Errorf(fsapi.Corrupt, "chunk %v lies in segment %v, which has no record: run fsck", e.Chunk, id)
		}
	}
	return gc.confirmUnrecorded(ctx, id)
}

// confirmUnrecorded returns nil if a segment has no record.
func (gc *collector) confirmUnrecorded(ctx context.Context, id fsapi.SegmentID) error {
	_, err := gc.o.Meta.Segment(ctx, id)
	if err == nil {
		return fsapi.Errorf(fsapi.Precondition, "segment %v has been recorded meanwhile", id)
	}
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	return gc.o.Meta.Sync(ctx) // the absence must be durable
}
