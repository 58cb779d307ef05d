package meta

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// JournalChunk is a journal frame and its chunk id. The journal keeps the frames of small writes in the metadata until
// upkeep packs them into segments. Exactly one chunk record points to each frame.
type JournalChunk struct {
	Chunk fsapi.ChunkID
	fsapi.JournalFrame
}

const (
	journalVersion = 2
	journalKeyLen  = volKeyLen + 16 + 4
)

// IsJournalKey reports whether a key holds a journal frame.
func IsJournalKey(key []byte) bool { return len(key) == journalKeyLen && key[0] == tabJournal }

// appendJournal writes the value of a journal frame.
func appendJournal(b []byte, j *JournalChunk) []byte {
	b = append(append(b, journalVersion), j.Chunk[:]...)
	b = putUint(putUint(b, uint64(j.Ino)), uint64(j.Off))
	b = putSpecs(b, j.Want)
	return append(putUint(b, uint64(j.Loc.Length)), j.Data...)
}

// decodeJournal reads a journal frame; Data aliases v.
func decodeJournal(key, v []byte) (JournalChunk, error) {
	var j JournalChunk
	if len(key) != journalKeyLen {
		return j, corrupt(key, "bad key")
	}
	copy(j.Loc.Segment[:], key[volKeyLen:])
	j.Loc.Offset = binary.BigEndian.Uint32(key[volKeyLen+16:])
	d := newDecoder(v, journalVersion)
	copy(j.Chunk[:], d.take(len(j.Chunk)))
	j.Ino, j.Off = fsapi.Ino(d.uint()), d.size()
	j.Want = d.specs()
	j.Loc.Length = d.u32()
	j.Data = d.rest()
	return j, d.finish(key, "journal frame")
}

// putJournal stores a chunk's sealed frame in the journal.
func (tx *Tx) putJournal(id fsapi.ChunkID, f *fsapi.JournalFrame) {
	tx.key = journalKey(tx.key, tx.vol, f.Loc)
	tx.val = appendJournal(tx.val[:0], &JournalChunk{Chunk: id, JournalFrame: *f})
	tx.w.Put(tx.key, tx.val)
	tx.key = volKey(tx.key, tabJournalBytes, tx.vol)
	tx.w.Add(tx.key, int64(f.Loc.Length))
}

// moveToJournal points the recorded chunk c to its new frame f, if replace is set or its current location wants fewer
// copies than f. The frame then wants the copies of both.
func (tx *Tx) moveToJournal(c fsapi.Chunk, f *fsapi.JournalFrame, replace bool) error {
	have, err := wantedCopiesAt(tx.r, tx.vol, c.Loc)
	if err != nil || !replace && fsapi.Covers(have, f.Want) {
		return err
	}
	releaseFrame(tx.w, tx.vol, c.Loc)
	c.Loc = f.Loc
	both := *f
	both.Want = fsapi.JoinCopies(f.Want, have)
	tx.observer.noteSurplus(both.Want, have)
	tx.putJournal(c.ID, &both)
	tx.key = chunkKey(tx.key, tabChunk, tx.vol, &c.ID)
	tx.val = appendChunk(tx.val[:0], &c)
	tx.w.Put(tx.key, tx.val)
	return nil
}

// wantedCopiesAt returns the wanted copies of the segment or journal frame at loc, or nil if it has no record.
func wantedCopiesAt(r kv.Reader, vol fsapi.VolumeID, loc fsapi.Location) ([]fsapi.CopySpec, error) {
	if loc.Segment.IsJournal() {
		j, _, err := getRecord(r, journalKey(nil, vol, loc), decodeJournal)
		return j.Want, err
	}
	seg, _, err := getRecord(r, segmentKey(nil, tabSegment, loc.Segment), decodeSegment)
	return seg.Want, err
}

// JournalFrame returns a copy of a sealed frame, or fsapi.NotExist if it was packed or swept.
func (s *Store) JournalFrame(ctx context.Context, vol fsapi.VolumeID, loc fsapi.Location) ([]byte, error) {
	return view(ctx, s, func(r kv.Reader) ([]byte, error) {
		j, ok, err := getRecord(r, journalKey(nil, vol, loc), decodeJournal)
		if err == nil && !ok {
			err = fsapi.Errorf(fsapi.NotExist, "frame %d of journal segment %s is no longer in the log", loc.Offset, loc.Segment)
		}
		return bytes.Clone(j.Data), err
	})
}

// JournalFrames lists up to max journalled frames of a volume, oldest first,
// until they hold maxBytes (0: no bound). The caller owns the slices.
func (s *Store) JournalFrames(ctx context.Context, vol fsapi.VolumeID, max int, maxBytes int64) ([]JournalChunk, error) {
	var list []JournalChunk
	err := s.engine.View(ctx, func(r kv.Reader) error {
		var size int64
		return scanPrefix(r, volKey(nil, tabJournal, vol), func(k, v []byte) (bool, error) {
			if len(list) >= max || maxBytes > 0 && size >= maxBytes {
				return false, nil
			}
			j, err := decodeJournal(k, v)
			if err != nil {
				return false, err
			}
			j.Data = bytes.Clone(j.Data)
			size += int64(len(j.Data))
			list = append(list, j)
			return true, nil
		})
	})
	return list, err
}

// journalRewriteBytes bounds how much of the journal one transaction of SetJournalCopies writes again.
const journalRewriteBytes = 4 << 20

// SetJournalCopies sets the wanted copies of all of a volume's journal frames. The caller must prevent concurrent packing.
func (s *Store) SetJournalCopies(ctx context.Context, vol fsapi.VolumeID, want []fsapi.CopySpec) error {
	from := volKey(nil, tabJournal, vol)
	end := prefixEnd(nil, from)
	for more := true; more; {
		var page []fsapi.Location
		err := s.engine.View(ctx, func(r kv.Reader) error {
			size := 0
			page, more = nil, false
			return r.Scan(from, end, func(k, v []byte) (bool, error) {
				if more = size >= journalRewriteBytes; more {
					return false, nil
				}
				j, err := decodeJournal(k, v)
				size += len(v)
				page = append(page, j.Loc)
				return true, err
			})
		})
		if err != nil || len(page) == 0 {
			return err
		}
		if _, err := s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
			for _, loc := range page {
				if _, err := tx.updateFrameCopies(loc, func([]fsapi.CopySpec) []fsapi.CopySpec { return want }); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			return err
		}
		from = append(journalKey(nil, vol, page[len(page)-1]), 0)
	}
	return nil
}

// ChangeFrameCopies replaces one frame's wanted copies with fn's result. found is false if the frame has left the journal.
func (s *Store) ChangeFrameCopies(ctx context.Context, vol fsapi.VolumeID, loc fsapi.Location, fn func(have []fsapi.CopySpec) []fsapi.CopySpec) (found bool, err error) {
	_, err = s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) (err error) {
		found, err = tx.updateFrameCopies(loc, fn)
		return err
	})
	return found, err
}

func (tx *Tx) updateFrameCopies(loc fsapi.Location, fn func([]fsapi.CopySpec) []fsapi.CopySpec) (found bool, err error) {
	key := journalKey(nil, tx.vol, loc)
	j, ok, err := getRecord(tx.r, key, decodeJournal)
	if !ok {
		return false, err
	}
	if want := fn(j.Want); !slices.Equal(j.Want, want) {
		j.Want = want
		tx.w.Put(key, appendJournal(nil, &j))
	}
	return true, nil
}

// JournalBytes returns the total size of the journal frames of all volumes.
func (s *Store) JournalBytes(ctx context.Context) (int64, error) {
	var sum int64
	err := s.engine.View(ctx, func(r kv.Reader) error {
		return scanPrefix(r, []byte{tabJournalBytes}, func(_, v []byte) (bool, error) {
			sum += kv.DecodeCounter(v)
			return true, nil
		})
	})
	return sum, err
}
