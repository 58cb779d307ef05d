package meta

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Carry copies into restored metadata what a rollback must not take back from the metadata that it replaces. Nothing
// else may use either of the two meanwhile. After an error, discard the restored one.
type Carry struct {
	From kv.Reader // the present metadata, which has passed CheckReadable
	To   *Store    // the restored metadata

	// newer is a later state than From, whose records of chunks and segments take precedence; nil: there is none.
	newer kv.Reader
}

// CheckReadable reads all records, and decodes those of volumes, drives, segments and chunks. It returns fsapi.NotExist
// for an empty engine, and fsapi.Corrupt for damage.
func CheckReadable(ctx context.Context, r kv.Reader) error {
	format, ok, err := r.Get([]byte{tabFormat})
	if err != nil {
		return err
	}
	if !ok {
		return fsapi.Errorf(fsapi.NotExist, "the metadata has no format record")
	}
	if err := checkFormat([]byte{tabFormat}, format); err != nil {
		return err
	}
	if err := scanVolumes(r, func(volumeRecord) (bool, error) { return true, nil }); err != nil {
		return err
	}
	return r.Scan([]byte{0}, nil, func(k, v []byte) (more bool, err error) {
		switch k[0] {
		case tabDrive:
			_, err = decodeDrive(k, v)
		case tabSegment:
			_, err = decodeSegment(k, v)
		case tabChunk:
			_, err = decodeChunk(k, v)
		case tabJournal:
			_, err = decodeJournal(k, v)
		default:
			err = ctx.Err()
		}
		return true, err
	})
}

// carryBatch bounds the keys of one transaction. Each may bring a journal frame along.
const carryBatch = 128

// updateEach calls fn for each key with a prefix, in short transactions.
func (s *Store) updateEach(ctx context.Context, prefix []byte, fn func(w kv.Tx, key []byte) error) error {
	for from, end := prefix, prefixEnd(nil, prefix); from != nil; {
		var next []byte
		err := s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) (err error) {
			var keys [][]byte
			if keys, next, err = listKeys(peekReader{w}, from, end, carryBatch); err != nil {
				return err
			}
			for _, key := range keys {
				if err := fn(w, key); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		from = next
	}
	return nil
}

// Locations points each chunk to where the present metadata has it, and gives each segment its present copies. A chunk
// that the present metadata lacks, or has given up for lost, keeps its restored location. No blob is deleted.
func (c Carry) Locations(ctx context.Context) error {
	for more := true; more; { // or chunks that no file needs would count as lost
		var err error
		if _, more, err = c.To.SweepChunks(ctx, sweepBatch<<8); err != nil {
			return err
		}
	}
	lacksCopies := map[fsapi.VolumeID]bool{}
	err := c.To.updateEach(ctx, []byte{tabChunk}, func(w kv.Tx, key []byte) error {
		fewer, err := c.moveChunk(w, key)
		if fewer {
			lacksCopies[keyVolume(key)] = true
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := c.To.updateEach(ctx, []byte{tabSegment}, c.updateSegment); err != nil {
		return err
	}
	for vol := range lacksCopies {
		if err := c.To.QueueRechecks(ctx, vol, fsapi.RootIno); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}

// moveChunk gives a restored chunk its present location. fewer reports that this wants fewer copies than the restored one.
func (c Carry) moveChunk(w kv.Tx, key []byte) (fewer bool, err error) {
	present, known, err := getChunk(c.From, key)
	if err != nil || !known {
		return false, err
	}
	restored, _, err := getChunk(w, key)
	if err != nil {
		return false, err
	}
	vol := keyVolume(key)
	wanted, err := wantedCopiesAt(w, vol, restored.Loc)
	if err != nil {
		return false, err
	}
	if present.Loc != restored.Loc {
		stored, err := c.putChunk(w, vol, &present)
		if err != nil || !stored {
			return false, err
		}
		releaseFrame(w, vol, restored.Loc)
	}
	has, err := wantedCopiesAt(c.From, vol, present.Loc)
	return !fsapi.Covers(has, wanted), err
}

// putChunk writes the present record of a chunk, with its journal frame or the record of its segment. It writes
// nothing, and reports false, if the present metadata knows no place with the chunk's bytes.
func (c Carry) putChunk(w kv.Tx, vol fsapi.VolumeID, chunk *fsapi.Chunk) (stored bool, err error) {
	if c.newer != nil {
		later, known, err := getChunk(c.newer, chunkKey(nil, tabChunk, vol, &chunk.ID))
		if err != nil {
			return false, err
		}
		if known {
			return Carry{From: c.newer, To: c.To}.putChunk(w, vol, &later)
		}
	}
	loc := chunk.Loc
	if loc.Segment.IsJournal() {
		key := journalKey(nil, vol, loc)
		frame, ok, err := c.From.Get(key)
		if err != nil || !ok {
			return false, err
		}
		w.Put(key, bytes.Clone(frame))
		w.Add(volKey(nil, tabJournalBytes, vol), int64(loc.Length))
	} else {
		seg, ok, err := c.presentSegment(loc.Segment)
		if err != nil || !ok {
			return false, err
		}
		if err := c.To.replaceSegment(w, &seg); err != nil {
			return false, err
		}
		w.Add(segmentKey(nil, tabLiveBytes, loc.Segment), int64(loc.Length))
	}
	w.Put(chunkKey(nil, tabChunk, vol, &chunk.ID), appendChunk(nil, chunk))
	return true, nil
}

// presentSegment returns the present record of a segment, if that lists enough parts to read it. The result is not
// condemned: the restored files may need it, and otherwise garbage collection condemns it again.
func (c Carry) presentSegment(id fsapi.SegmentID) (seg fsapi.Segment, ok bool, err error) {
	for _, r := range []kv.Reader{c.newer, c.From} {
		if r != nil && !ok && err == nil {
			seg, ok, err = getRecord(r, segmentKey(nil, tabSegment, id), decodeSegment)
		}
	}
	seg.Condemned = time.Time{}
	return seg, ok && slices.ContainsFunc(seg.Copies, func(p fsapi.Placement) bool { return p.Readable() }), err
}

func (s *Store) replaceSegment(w kv.Tx, seg *fsapi.Segment) error {
	putSegment(w, seg)
	return s.updatePending(w, seg)
}

// updateSegment brings the record of a restored segment up to date, after all chunks have been moved.
func (c Carry) updateSegment(w kv.Tx, key []byte) error {
	if len(key) != segmentKeyLen {
		return corrupt(key, "bad key")
	}
	id := fsapi.SegmentID(key[1:])
	seg, stillStored, err := c.presentSegment(id)
	if err != nil {
		return err
	}
	if stillStored {
		return c.To.replaceSegment(w, &seg)
	}
	live, err := w.Counter(segmentKey(nil, tabLiveBytes, id))
	if err != nil {
		return err
	}
	if live != 0 { // restored files need it, and its blobs may have survived
		return nil
	}
	// It was deleted since, and would be reported as lost. Dropping the record is no proof that lets anything delete a blob.
	for _, tab := range []byte{tabSegment, tabPending, tabHeat, tabLiveBytes} {
		w.Delete(segmentKey(nil, tab, id))
	}
	return nil
}

// Content records the chunks of a present file in the restored metadata, so that a copy of the file can refer to them.
// It leaves out those that the present metadata has given up for lost. The volume must exist.
func (c Carry) Content(ctx context.Context, f *RemainingFile) error {
	return f.Extents(ctx, c.From, func(e *fsapi.Extent, _ *fsapi.JournalFrame) error {
		if e.Kind != fsapi.ExtentData {
			return nil
		}
		key := chunkKey(nil, tabChunk, f.Volume, &e.Chunk)
		chunk, ok, err := getChunk(c.From, key)
		if err != nil || !ok {
			return err
		}
		return c.To.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			if _, known, err := w.Get(key); err != nil || known {
				return err
			}
			stored, err := c.putChunk(w, f.Volume, &chunk)
			if stored {
				w.Put(chunkKey(nil, tabSweep, f.Volume, &chunk.ID), nil) // nothing refers to it yet
			}
			return err
		})
	})
}

// ForgetRemovedDrives takes the parts on drives without a record out of all segment records.
func (c Carry) ForgetRemovedDrives(ctx context.Context) error {
	recs, err := c.To.Drives(ctx)
	if err != nil {
		return err
	}
	removed := func(id fsapi.DriveID) bool {
		return id != 0 && !slices.ContainsFunc(recs, func(rec DriveRecord) bool { return rec.ID == id })
	}
	return c.To.updateEach(ctx, []byte{tabSegment}, func(w kv.Tx, key []byte) error {
		seg, _, err := getRecord(w, key, decodeSegment)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(seg.Copies, func(p fsapi.Placement) bool { return slices.ContainsFunc(p.Drives, removed) }) {
			return nil
		}
		seg.Copies = fsapi.SurvivingCopies(seg.Copies, removed)
		return c.To.replaceSegment(w, &seg)
	})
}

// Numbers keeps the restored metadata from giving out a volume or inode number that the present one has used. A token
// or link for that number would otherwise lead to another file. Call it before To has allocated any.
func (c Carry) Numbers(ctx context.Context) error {
	return c.To.updateEach(ctx, []byte{tabNumber}, func(w kv.Tx, key []byte) error {
		restored, _, err := getRecord(w, key, decodeNumber[uint64])
		if err != nil {
			return err
		}
		present, _, err := getRecord(c.From, key, decodeNumber[uint64])
		if err != nil || present <= restored || len(key) != volKeyLen {
			return err
		}
		if vol := keyVolume(key); vol != 0 {
			return putReserved(w, vol, present)
		}
		w.Put(key, putUint(nil, present))
		return nil
	})
}

// ChangedFiles calls fn for each present file that the restored metadata lacks, or has in another state. volume is
// the present record of its volume. fn may change the restored metadata.
func (c Carry) ChangedFiles(ctx context.Context, fn func(volume Volume, f *RemainingFile) error) (err error) {
	restored, err := c.To.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restored.Close()) }()
	var volume volumeRecord
	return RemainingFiles(ctx, c.From, c.From, func(f *RemainingFile) (err error) {
		if volume.ID != f.Volume {
			if volume, err = readVolume(c.From, f.Volume); err != nil {
				return err
			}
		}
		if volume.Deleting {
			return nil
		}
		in, err := c.To.newReadTx(f.Volume, restored).Inode(f.Ino)
		if err != nil && !errors.Is(err, fsapi.Stale) && !errors.Is(err, fsapi.NotExist) {
			return err
		}
		if err == nil && in.Nlink > 0 && in.Size == f.Size && in.Mtime.Equal(f.Mtime) && in.Ctime.Equal(f.Ctime) {
			return nil
		}
		return fn(volume.Volume, f)
	})
}
