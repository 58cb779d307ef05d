package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
)

// adopt brings restored metadata up to date with the drives: it records their new locations, and the segments
// written after the last restored batch. After a gap it also restores the later files.
func (r *rebuild) adopt(ctx context.Context, n *store.Store) error {
	if err := r.moveDrives(ctx, n); err != nil {
		return err
	}
	claimed := n.Drives.Guard.Claimed()
	present, listErr := findParts(ctx, claimed)
	if listErr != nil {
		if ctx.Err() != nil {
			return listErr
		}
		if err := errors.Join(postponeAdoption(ctx, n), r.skipDrive("that cannot be listed", listErr)); err != nil {
			return err
		}
	}
	postponed, err := adoptUnknown(ctx, n, present, r.emit)
	switch {
	case err != nil:
	case postponed:
		err = r.problem("some segments that are newer than the restored metadata could not be read, and are kept: " +
			"check the drives, and the next start of the server tries again")
	case listErr == nil && !n.Drives.Guard.ReadOnly():
		err = markAdopted(ctx, n.Meta, claimed)
	}
	if err != nil || r.gap == nil {
		return err
	}
	return restoreLate(ctx, n, r.gap.Later(n.Drives.Guard.Claimed(), n.Keys.StoreKey()), r.notify)
}

// adoptUnknown records the segments that have no record, and the copies that a record lacks and needs.
// postponed reports that some could not be read for now, and are left to adoptReturned.
func adoptUnknown(
	ctx context.Context, n *store.Store, present map[fsapi.SegmentID]*foundParts, emit func(api.FsckEvent) error,
) (postponed bool, err error) {
	a := newAdoption(n, present, func(text string) error { return emit(api.FsckEvent{Problem: text}) })
	done := int64(0)
	for id, on := range present {
		done++
		if err := emit(api.FsckEvent{Phase: "read segments' directories", Done: done, Total: int64(len(present))}); err != nil {
			return false, err
		}
		if err := a.record(ctx, id, on); err != nil {
			return false, err
		}
	}
	if a.unfinished {
		if err := postponeAdoption(ctx, n); err != nil {
			return false, err
		}
	}
	return a.unfinished, n.Meta.Sync(ctx)
}

// postponeAdoption stops the orphan sweep until adoptReturned succeeds at a later start. The sweep would
// otherwise delete the segments that an outage kept from being adopted, as soon as it can read them.
func postponeAdoption(ctx context.Context, n *store.Store) error {
	for _, d := range n.Drives.Guard.Claimed() {
		if err := markPending(ctx, n.Meta, d.Info().ID); err != nil {
			return err
		}
	}
	return nil
}

// markPending stops the orphan sweep, whenever the drive is open, until its segments have been adopted.
func markPending(ctx context.Context, m *meta.Store, id fsapi.DriveID) error {
	name := upkeep.UnadoptedSetting + id.String()
	var u drives.Unadopted // an existing one may have Dismissed set
	if _, err := m.SettingJSON(ctx, name, "the record of a missing drive", &u); err != nil {
		return err
	}
	u.Pending = true
	return m.PutSettingJSON(ctx, name, u)
}

// markLocalPending calls markPending for the drives that a recovery can reach without other nodes. It runs before
// the restored metadata is committed, so that the next start completes an interrupted adoption.
func markLocalPending(ctx context.Context, m *meta.Store) error {
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	for _, rec := range recs {
		if rec.Kind == drives.KindNode || drives.WantedState(rec) == drive.Retired {
			continue
		}
		if err := markPending(ctx, m, rec.ID); err != nil {
			return err
		}
	}
	return nil
}

// markAdopted undoes markPending for drives whose segments have all been examined.
func markAdopted(ctx context.Context, m *meta.Store, examined []drive.Drive) error {
	for _, d := range examined {
		if err := m.DeleteSetting(ctx, upkeep.UnadoptedSetting+d.Info().ID.String()); err != nil {
			return err
		}
	}
	return nil
}

type ownAdoptionKey struct{}

// withOwnAdoption returns the context for opening a store on which rebuild.adopt will run. adoptReturned would
// otherwise get ahead of it: before all drives are attached, and without showing progress or damage to the user.
func withOwnAdoption(ctx context.Context) context.Context {
	return context.WithValue(ctx, ownAdoptionKey{}, true)
}

// record adopts a segment that was found, or the copies that its record lacks and needs.
func (a *adoption) record(ctx context.Context, id fsapi.SegmentID, on *foundParts) error {
	rec, err := a.store.Meta.Segment(ctx, id)
	switch {
	case err == nil:
		return a.laterCopies(ctx, &rec, on)
	case !errors.Is(err, fsapi.NotExist):
		return err
	}
	if err := a.segment(ctx, id, on); err != nil {
		if !permanent(err) || anyUnavailable(err) {
			a.unfinished = true
		}
		return a.problem(fmt.Sprintf("segment %v, which no restored record knows: %v", id, err))
	}
	return nil
}

// permanent reports whether err is a read error that a retry would meet again.
func permanent(err error) bool {
	kind := fsapi.KindOf(err)
	return err != nil && (kind == fsapi.Corrupt || kind == fsapi.NotExist)
}

// anyUnavailable reports whether any error in the tree of err is an outage. A joined error has the kind of its
// first part, so a damaged replica would hide that another one was merely unreachable.
func anyUnavailable(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), anyUnavailable)
	}
	return err != nil && (fsapi.FailureOf(err) == fsapi.FailureUnavailable || anyUnavailable(errors.Unwrap(err)))
}

// adoption creates records for segments that are on the drives but not in the restored metadata. It must run
// before the orphan sweep, which would delete them. It deletes no blob itself.
type adoption struct {
	store   *store.Store
	present map[fsapi.SegmentID]*foundParts
	made    map[fsapi.SegmentID]bool // the segments that salvage has written
	opens   map[fsapi.SegmentID]bool // whether the parts found can be opened; filled on demand
	problem func(text string) error  // reports damage

	otherKeys  bool // segments may be sealed with the keys of a history that was given up
	unfinished bool // a segment was skipped after a transient error
}

func newAdoption(n *store.Store, present map[fsapi.SegmentID]*foundParts, problem func(string) error) *adoption {
	return &adoption{store: n, present: present, made: map[fsapi.SegmentID]bool{}, opens: map[fsapi.SegmentID]bool{}, problem: problem}
}

// laterCopies records the parts of a known segment that were written after its record, if the
// recorded ones do not suffice to read it. Parts that do not verify are left out. Otherwise the
// orphan sweep decides about them.
func (a *adoption) laterCopies(ctx context.Context, rec *fsapi.Segment, parts *foundParts) error {
	absent := func(id fsapi.DriveID) bool { return !parts.isOn(id) }
	if !rec.Condemned.IsZero() || slices.ContainsFunc(fsapi.SurvivingCopies(rec.Copies, absent), func(c fsapi.Placement) bool { return c.Readable() }) {
		return nil
	}
	copies, _ := parts.copies(ctx, a.store.Blob) // the check that follows names what stays unreadable
	for i := range copies {
		found := &copies[i].Placement
		for part, on := range found.Drives {
			if on == 0 || rec.HasPartOn(found.Sharded(), part, on) || a.store.Blob.VerifyPart(ctx, rec, found, part) != nil {
				continue
			}
			_, err := a.store.Meta.ChangeSegment(meta.Adopting(ctx), rec.ID, func(s *fsapi.Segment) error {
				addPart(s, found, part)
				return nil
			})
			if err != nil {
				return err
			}
			a.store.Blob.InvalidateLocation(rec.ID)
		}
	}
	return ctx.Err()
}

// addPart adds a part that was found to a record, ahead of the missing parts.
func addPart(s *fsapi.Segment, found *fsapi.Placement, part int) {
	i := slices.IndexFunc(s.Copies, func(c fsapi.Placement) bool { return c.Tier == found.Tier && c.K == found.K && c.M == found.M })
	if i < 0 {
		i = len(s.Copies)
		s.Copies = append(s.Copies, fsapi.Placement{Tier: found.Tier, K: found.K, M: found.M, Drives: make([]fsapi.DriveID, found.K+found.M)})
	}
	c := &s.Copies[i]
	if c.Verified = (time.Time{}); c.Sharded() {
		c.Drives[part] = found.Drives[part]
		return
	}
	c.Drives = slices.Insert(c.Drives[:min(len(c.Drives), fsapi.MaxReplicas-1)], 0, found.Drives[part])
}

// segment records one unknown segment, if any of its chunks is needed. Chunks whose recorded location is gone
// are pointed here. New chunks go to lost+found, by the inode and offset in the segment's directory. The
// segment's policy is unknown, so it is recorded as wanting the copies found, missing shards included, and
// upkeep rechecks the volume. An error despite recording concerns parts that could not be identified.
func (a *adoption) segment(ctx context.Context, id fsapi.SegmentID, parts *foundParts) error {
	copies, bad := parts.copies(ctx, a.store.Blob)
	r, err := parts.open(ctx, a.store.Blob, id, copies)
	if err != nil {
		copies = parts.widened(copies)
		if again, werr := parts.open(ctx, a.store.Blob, id, copies); werr == nil {
			r, err = again, nil
		}
	}
	if err != nil && fsapi.KindOf(err) != fsapi.NotSupported && ctx.Err() == nil {
		err = errors.Join(err, a.salvage(ctx, id, parts, copies))
	}
	if err != nil {
		return errors.Join(err, bad)
	}
	rec := r.Record()
	for i := range copies {
		c := &copies[i]
		if c.Sharded() && c.size != rec.Size {
			continue // shards of something else
		}
		rec.Copies, rec.Want = append(rec.Copies, c.Placement), append(rec.Want, c.want())
	}
	var moves []fsapi.ChunkMove
	fresh := map[fsapi.Ino][]blob.DirEntry{}
	for _, e := range r.Directory() {
		from, lost, err := a.lost(ctx, rec.Volume, e.Chunk)
		switch {
		case err != nil:
			return err
		case lost && from == fsapi.Location{}:
			fresh[e.Ino] = append(fresh[e.Ino], e)
		case lost:
			moves = append(moves, fsapi.ChunkMove{Chunk: e.Chunk, From: from, To: r.Location(e)})
		}
	}
	if len(moves) == 0 && (len(fresh) == 0 || a.keyDestroyed(rec.Volume, r.Header().Key)) {
		return nil // nothing needs it: the orphan sweep will look again
	}
	if a.otherKeys {
		if err := a.checkKey(ctx, r); err != nil {
			return err
		}
	}
	if _, err := a.store.Meta.Relocate(meta.Adopting(ctx), rec.Volume, []fsapi.Segment{rec}, moves); err != nil {
		return err
	}
	if err := condemnEmptied(ctx, a.store.Meta, moves); err != nil {
		return err
	}
	if len(moves) > 0 {
		if err := a.store.Meta.QueueRechecks(ctx, rec.Volume, fsapi.RootIno); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	for ino, entries := range fresh {
		if err := a.addToLostAndFound(ctx, rec.Volume, piecePrefix(ino)+id.String(), entries, r.Location); err != nil {
			return err
		}
	}
	return bad
}

// keyDestroyed reports whether a data key was pruned after a rotation. A disk that was away then still has
// segments under it, which nobody can read or copy.
func (a *adoption) keyDestroyed(vol fsapi.VolumeID, version fsapi.KeyVersion) bool {
	current, _, err := a.store.Keys.Current(vol)
	if err != nil || version >= current {
		return false
	}
	_, err = a.store.Keys.DataKey(vol, version)
	return errors.Is(err, fsapi.NotExist)
}

// checkKey fails unless this store has the volume and the key of a segment. Two histories may use one key
// version for different keys, so only a frame that opens is proof.
func (a *adoption) checkKey(ctx context.Context, r *blob.SegmentReader) (err error) {
	if _, err := a.store.Meta.VolumePolicy(ctx, r.Header().Volume); err != nil {
		return err
	}
	for _, e := range r.Directory() {
		if _, err = r.ReadFrame(ctx, e); !errors.Is(err, fsapi.Corrupt) {
			break
		}
	}
	if errors.Is(err, blob.ErrNoKey) { // of the kind fsapi.IO, but a retry cannot help here
		return fsapi.Errorf(fsapi.NotExist, "%v", err)
	}
	return err
}

// lost reports whether a chunk is unknown, or recorded only at a location, from, that is gone.
func (a *adoption) lost(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (from fsapi.Location, lost bool, err error) {
	c, err := a.store.Meta.Chunk(ctx, vol, id)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return from, true, nil
	case err != nil:
		return from, false, err
	}
	if c.Loc.Segment.IsJournal() {
		return c.Loc, false, nil
	}
	there, err := a.readable(ctx, c.Loc.Segment)
	return c.Loc, !there, err
}

// readable reports whether the header and directory of a segment can be read from the parts found. That takes
// a few requests, so the answer is cached. After a transient error the segment counts as readable.
func (a *adoption) readable(ctx context.Context, id fsapi.SegmentID) (bool, error) {
	if a.made[id] {
		return true, nil
	}
	parts := a.present[id]
	if parts == nil {
		return false, nil
	}
	if opens, known := a.opens[id]; known {
		return opens, nil
	}
	copies, _ := parts.copies(ctx, a.store.Blob)
	_, err := parts.open(ctx, a.store.Blob, id, copies)
	if err != nil && ctx.Err() != nil {
		return false, err
	}
	a.opens[id] = !permanent(err)
	if a.opens[id] {
		return true, nil
	}
	return false, a.problem(fmt.Sprintf("segment %v does not open: its chunks are read from newer segments where these have them: %v", id, err))
}

// addToLostAndFound creates a file in lost+found from chunks at their file offsets. Callers put the segment
// into the name, so that two versions of a file are never mixed.
func (a *adoption) addToLostAndFound(
	ctx context.Context, vol fsapi.VolumeID, name string, entries []blob.DirEntry, at func(blob.DirEntry) fsapi.Location,
) error {
	stored := &fsapi.StoredData{}
	var exts []fsapi.Extent
	end := int64(0)
	for _, e := range entries {
		stored.Chunks = append(stored.Chunks, fsapi.Chunk{ID: e.Chunk, Len: e.Len, Loc: at(e)})
		if e.FileOff < end { // of overlapping chunks the first stays
			continue
		}
		exts = append(exts, fsapi.Extent{Off: e.FileOff, Len: int64(e.Len), Kind: fsapi.ExtentData, Chunk: e.Chunk, ChunkLen: e.Len, Loc: at(e)})
		end = e.FileOff + int64(e.Len)
	}
	_, err := a.store.Meta.Update(ctx, vol, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		dir, err := lostAndFound(tx)
		if err != nil {
			return err
		}
		in, err := tx.Create(dir, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o600})
		if err != nil {
			return err
		}
		if err := tx.RecordStored(stored); err != nil {
			return err
		}
		in.Size = end
		if err := tx.SetExtents(in, 0, end, exts); err != nil {
			return err
		}
		return tx.SetInode(in)
	})
	return err
}

// piecePrefix returns the name prefix of the files in lost+found that hold an inode's content, one per segment.
func piecePrefix(ino fsapi.Ino) string { return fmt.Sprintf("inode-%d-", ino) }

// lostAndFound finds or creates /lost+found, or a path of directories below it.
func lostAndFound(tx *meta.Tx, below ...string) (*meta.Inode, error) {
	in, err := tx.Inode(fsapi.RootIno)
	for _, name := range append([]string{"lost+found"}, below...) {
		if err != nil {
			break
		}
		parent := in
		if in, err = tx.Lookup(parent.Ino, name); errors.Is(err, fsapi.NotExist) {
			in, err = tx.Create(parent, name, meta.NewInode{Type: fsapi.TypeDirectory, Mode: 0o700})
		}
	}
	return in, err
}
