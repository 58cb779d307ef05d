package meta

import (
	"bytes"
	"context"
	"errors"
	"math"
	"strings"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Incomplete is restored metadata that is newer than the data on the drives that are left. Its methods take it back
// to earlier states of the same history, as far as that makes files readable (D34). Nothing else may use the metadata
// meanwhile. After an error, discard it.
type Incomplete struct {
	// Store has the metadata. RevertVolume replaces it with one whose caches are empty.
	Store *Store
	// Readable reports whether the drives that are left have a segment.
	Readable func(*fsapi.Segment) bool
	// Late reports whether a chunk of Store had yet to reach those drives.
	Late func(*fsapi.Chunk) bool
	// Adoptable has the chunks that are on those drives in segments without a record.
	Adoptable map[fsapi.ChunkID]bool
}

// readableAt reports whether a chunk can be read where a state has it. now is the state of x.Store, whose records of
// segments have the copies that were written since.
func (x *Incomplete) readableAt(now kv.Reader, c *fsapi.Chunk) (bool, error) {
	if c.Loc.Segment.IsJournal() {
		return true, nil
	}
	seg, ok, err := getRecord(now, segmentKey(nil, tabSegment, c.Loc.Segment), decodeSegment)
	return ok && x.Readable(&seg), err
}

// hasChunk reports whether the chunk with a key can be read where now or then has it.
func (x *Incomplete) hasChunk(now, then kv.Reader, key []byte) (bool, error) {
	c, known, err := getChunk(now, key)
	if err != nil || known && !x.Late(&c) {
		return known, err
	}
	if c, known, err = getChunk(then, key); err != nil || !known {
		return false, err
	}
	return x.readableAt(now, &c)
}

// importChunk gives a chunk the location that it has in then, if it is late or has no record, and that can be read.
func (x *Incomplete) importChunk(ctx context.Context, then kv.Reader, key []byte) error {
	return x.Store.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error { return x.importChunkIn(w, then, key) })
}

func (x *Incomplete) importChunkIn(w kv.Tx, then kv.Reader, key []byte) error {
	present, known, err := getChunk(w, key)
	if err != nil || known && !x.Late(&present) {
		return err
	}
	earlier, found, err := getChunk(then, key)
	if err != nil || !found {
		return err
	}
	if ok, err := x.readableAt(w, &earlier); err != nil || !ok {
		return err
	}
	from := Carry{From: w, To: x.Store} // for the record of its segment
	if earlier.Loc.Segment.IsJournal() {
		from.From = then
	}
	stored, err := from.putChunk(w, keyVolume(key), &earlier)
	if stored && known {
		releaseFrame(w, keyVolume(key), present.Loc)
	}
	return err
}

// Relocate gives the late chunks the readable locations that they had in an earlier state. That changes no file.
func (x *Incomplete) Relocate(ctx context.Context, then kv.Reader) (err error) {
	now, err := x.Store.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, now.Close()) }()
	return scanAll(ctx, now, []byte{tabChunk}, func(k, v []byte) error {
		if c, err := decodeChunk(k, v); err != nil || !x.Late(&c) {
			return err
		}
		return x.importChunk(ctx, then, k)
	})
}

// Unpack puts the journal frames of a batch of the log back, if their chunks have since been packed into late segments.
func (x *Incomplete) Unpack(ctx context.Context, b kv.Batch) error {
	_, err := x.Store.engine.Update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		for _, op := range b.Ops {
			if op.Kind != kv.OpPut || !IsJournalKey(op.Key) {
				continue
			}
			j, err := decodeJournal(op.Key, op.Value)
			if err != nil {
				return err
			}
			vol := keyVolume(op.Key)
			key := chunkKey(nil, tabChunk, vol, &j.Chunk)
			c, known, err := getChunk(w, key)
			if err != nil {
				return err
			}
			if !known || !x.Late(&c) {
				continue
			}
			releaseFrame(w, vol, c.Loc)
			c.Loc = j.Loc
			w.Put(key, appendChunk(nil, &c))
			w.Put(op.Key, op.Value)
			w.Add(volKey(nil, tabJournalBytes, vol), int64(j.Loc.Length))
		}
		return nil
	})
	return err
}

// LateFile is a file with a name, in the trash or in a snapshot, that has late chunks.
type LateFile struct {
	AffectedFile
	VolumeID  fsapi.VolumeID
	RemoteAck bool // its policy has ack=remote
}

// LateFiles returns the late files by volume, each under one of its names, and one file of each snapshot that has any. It
// leaves out the chunks that then has too, unless that is nil: going back would not make them readable.
func (x *Incomplete) LateFiles(ctx context.Context, then kv.Reader) (list []LateFile, err error) {
	s := x.Store
	err = x.Store.engine.View(ctx, func(now kv.Reader) error {
		return scanVolumes(now, func(vol volumeRecord) (bool, error) {
			var failed error
			search := fileSearch{s: s, r: now, volume: vol}
			search.match = func(id fsapi.ChunkID, in fsapi.SegmentID) bool {
				if late := x.Late(&fsapi.Chunk{ID: id, Loc: fsapi.Location{Segment: in}}); !late || then == nil {
					return late
				}
				_, old, err := then.Get(chunkKey(nil, tabChunk, vol.ID, &id))
				failed = errors.Join(failed, err)
				return !old
			}
			search.fn = func(f AffectedFile) bool {
				if n := len(list); n > 0 && list[n-1].VolumeID == vol.ID && list[n-1].Snapshot == f.Snapshot && (f.Snapshot != "" || list[n-1].Ino == f.Ino) {
					return true
				}
				f.Segments = nil
				remote, err := acksRemote(s.newReadTx(vol.ID, now), &f)
				list, failed = append(list, LateFile{f, vol.ID, remote}), errors.Join(failed, err)
				return true
			}
			if vol.Deleting {
				return true, nil
			}
			err := search.searchLive(ctx)
			if err == nil {
				err = search.searchSnapshots(ctx)
			}
			return true, errors.Join(err, failed)
		})
	})
	return list, err
}

func acksRemote(tx *Tx, f *AffectedFile) (bool, error) {
	if f.Trashed || f.Snapshot != "" {
		return false, nil
	}
	in, err := tx.Inode(f.Ino)
	if err != nil {
		return false, err
	}
	return tx.acksRemote(in)
}

func (tx *Tx) acksRemote(in *Inode) (bool, error) {
	p, err := tx.EffectivePolicy(in)
	return p.Ack == policy.AckRemote, err
}

// Shortfall is the data that an earlier state expects on the drives that are left, and that they do not have.
type Shortfall struct {
	Bytes int64
	// Deleted are the volumes with such data that the newest state does not need. Going back would lose files of these.
	Deleted map[fsapi.VolumeID]bool
}

// ShortfallOf returns what an earlier state lacks. expected reports whether a segment wants a copy on the drives that are left.
func (x *Incomplete) ShortfallOf(ctx context.Context, then kv.Reader, expected func(*fsapi.Segment) bool) (Shortfall, error) {
	lacks := Shortfall{Deleted: map[fsapi.VolumeID]bool{}}
	err := x.Store.engine.View(ctx, func(now kv.Reader) error {
		return scanAll(ctx, then, []byte{tabChunk}, func(k, v []byte) error {
			if ok, err := x.hasChunk(now, then, k); err != nil || ok {
				return err
			}
			c, err := decodeChunk(k, v)
			if err != nil {
				return err
			}
			seg, ok, err := getRecord(then, segmentKey(nil, tabSegment, c.Loc.Segment), decodeSegment)
			if err != nil || !ok || len(seg.Copies) == 0 || !expected(&seg) {
				return err
			}
			lacks.Bytes += int64(c.Loc.Length)
			_, stillNeeded, err := now.Get(k)
			if !stillNeeded {
				lacks.Deleted[keyVolume(k)] = true
			}
			return err
		})
	})
	return lacks, err
}

// HasVolume reports whether a state has a volume.
func HasVolume(r kv.Reader, id fsapi.VolumeID) bool {
	_, err := readVolume(r, id)
	return err == nil
}

// IsWhole reports whether a file of now, which is a snapshot of x.Store, can be read from the drives that are left.
func (x *Incomplete) IsWhole(ctx context.Context, now kv.Reader, f *RemainingFile) (bool, error) {
	whole := true
	err := f.Extents(ctx, now, func(e *fsapi.Extent, _ *fsapi.JournalFrame) error {
		if !whole || e.Kind != fsapi.ExtentData || x.Adoptable[e.Chunk] {
			return nil
		}
		c, known, err := getChunk(now, chunkKey(nil, tabChunk, f.Volume, &e.Chunk))
		if whole = known; known && err == nil {
			whole, err = x.readableAt(now, &c)
		}
		return err
	})
	return whole, err
}

// HasLaterRetention reports whether a file of a volume has come under retention, or under a longer one, since an earlier state.
func (x *Incomplete) HasLaterRetention(ctx context.Context, vol fsapi.VolumeID, then kv.Reader) (later bool, err error) {
	err = x.Store.engine.View(ctx, func(now kv.Reader) error {
		return scanPrefix(now, volKey(nil, tabRetention, vol), func(k, _ []byte) (bool, error) {
			_, had, err := then.Get(k)
			later = !had
			return had, err
		})
	})
	return later, err
}

// RevertVolume gives a volume the files, snapshots and trash of an earlier state. It keeps its name, and gives out no inode
// number again. now is a snapshot of x.Store.engine.
func (x *Incomplete) RevertVolume(ctx context.Context, vol fsapi.VolumeID, now, then kv.Reader) error {
	s := x.Store
	present, err := readVolume(now, vol)
	if err != nil {
		return err
	}
	name, err := Carry{From: then, To: s, newer: now}.WholeVolume(ctx, vol)
	if err != nil {
		return err
	}
	receiving := namedKey(tabSetting, receivingSetting(vol))
	err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		rec, err := readVolume(w, vol)
		if err != nil {
			return err
		}
		w.Delete(namedKey(tabVolName, name))
		rec.Name, rec.lastSnap = present.Name, max(rec.lastSnap, present.lastSnap)
		w.Put(volKey(nil, tabVolume, vol), appendVolume(nil, &rec))
		was, _, err := then.Get(receiving)
		putOrDelete(w, receiving, bytes.Clone(was))
		if err != nil {
			return err
		}
		return reserveVolumeName(w, rec.Name, vol)
	})
	if err != nil {
		return err
	}
	if err := (Carry{From: now, To: s}).Numbers(ctx); err != nil {
		return err
	}
	x.Store, err = Open(ctx, s.engine, Options{})
	return err
}

// ErrNoEarlierFile means that an earlier state does not have a file.
var ErrNoEarlierFile = errors.New("the file did not exist yet")

// revertStep bounds the extents of one transaction of RevertFile.
const revertStep = 1024

// RevertFile gives a file the content that it had in an earlier state, or else that of the file which then had its path. It changes
// nothing if it returns ErrNoEarlierFile, fsapi.Immutable, or fsapi.Lost: that content cannot be read either.
func (x *Incomplete) RevertFile(ctx context.Context, f *LateFile, then kv.Reader) error {
	old := newVolumeAt(f.VolumeID, then).tx()
	was, err := earlierFile(old, f)
	if err == nil {
		err = x.checkContent(ctx, old, was)
	}
	if err != nil {
		return err
	}
	return x.setContent(ctx, f.Ino, old, was)
}

// checkContent returns fsapi.Lost unless the drives that are left have a file of an earlier state.
func (x *Incomplete) checkContent(ctx context.Context, old *Tx, was *Inode) error {
	return x.Store.engine.View(ctx, func(now kv.Reader) error {
		return old.scanExtents(old.r, was.Ino, 0, math.MaxInt64, func(e *fsapi.Extent) (bool, error) {
			if ok, err := x.hasExtent(now, old.r, old.vol, e); err != nil || ok {
				return true, err
			}
			return false, fsapi.Errorf(fsapi.Lost, "its earlier content is not on these drives either")
		})
	})
}

// setContent gives a file the content of one that has passed checkContent.
func (x *Incomplete) setContent(ctx context.Context, ino fsapi.Ino, old *Tx, was *Inode) (err error) {
	change := func(fn func(*Tx, *Inode) error) {
		if err != nil {
			return
		}
		_, err = x.Store.Update(ctx, old.vol, kv.UpdateOptions{}, func(tx *Tx) error {
			tx.SkipQuotas()
			in, err := tx.Inode(ino)
			if err == nil {
				err = fn(tx, in)
			}
			if err != nil {
				return err
			}
			return tx.SetInode(in)
		})
	}
	for left := int64(fsapi.MaxFileSize); err == nil && left > 0; {
		ceiling := left
		change(func(tx *Tx, in *Inode) (err error) {
			in.Size, in.Mtime = max(in.Size, was.Size), was.Mtime
			left, err = ContinueTruncation(tx, in, 0, ceiling, revertStep)
			return err
		})
	}
	for off := int64(0); err == nil; {
		var list []fsapi.Extent
		if list, err = old.Extents(was.Ino, off, fsapi.MaxFileSize, revertStep); len(list) == 0 {
			break
		}
		off = list[len(list)-1].End()
		if err == nil {
			err = x.importExtents(ctx, old.r, old.vol, list)
		}
		change(func(tx *Tx, in *Inode) error { return tx.SetExtents(in, list[0].Off, off, list) })
	}
	change(func(_ *Tx, in *Inode) error {
		in.Size, in.Mtime = was.Size, was.Mtime
		return nil
	})
	return err
}

func (x *Incomplete) hasExtent(now, then kv.Reader, vol fsapi.VolumeID, e *fsapi.Extent) (bool, error) {
	if e.Kind != fsapi.ExtentData {
		return true, nil
	}
	return x.hasChunk(now, then, chunkKey(nil, tabChunk, vol, &e.Chunk))
}

func (x *Incomplete) importExtents(ctx context.Context, then kv.Reader, vol fsapi.VolumeID, list []fsapi.Extent) error {
	for i := range list {
		if list[i].Kind != fsapi.ExtentData {
			continue
		}
		key := chunkKey(nil, tabChunk, vol, &list[i].Chunk)
		if err := x.importChunk(ctx, then, key); err != nil {
			return err
		}
	}
	return nil
}

// earlierFile returns the inode of f in an earlier state. If that has none, or none with data, it prefers the regular file
// that had its path: a program saves under a temporary name first.
func earlierFile(old *Tx, f *LateFile) (*Inode, error) {
	absent := func(err error) bool {
		return errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir)
	}
	same, err := old.Inode(f.Ino)
	if err != nil && !absent(err) || err == nil && (same.Size > 0 || f.RemoteAck) {
		return same, err
	}
	in, err := old.Inode(fsapi.RootIno)
	for name := range strings.SplitSeq(strings.TrimPrefix(f.Path, "/"), "/") {
		if err == nil {
			in, err = old.Lookup(in.Ino, name)
		}
	}
	switch {
	case err != nil && !absent(err):
		return nil, err
	case err == nil && in.Type == fsapi.TypeRegular:
		return in, nil
	}
	return nil, ErrNoEarlierFile
}

// RemoveFile deletes a late file under all its names, or from the trash, or the snapshot that it is in. It returns
// fsapi.Immutable under retention.
func (x *Incomplete) RemoveFile(ctx context.Context, f *LateFile) error {
	s := x.Store
	if f.Snapshot != "" {
		snap, err := s.SnapshotByName(ctx, f.VolumeID, f.Snapshot)
		if err != nil {
			return err
		}
		return s.DeleteSnapshot(ctx, f.VolumeID, snap.ID)
	}
	var err error
	for gone := false; err == nil && !gone; {
		_, err = s.Update(ctx, f.VolumeID, kv.UpdateOptions{}, func(tx *Tx) error {
			in, err := tx.Inode(f.Ino)
			if err != nil {
				return err
			}
			if gone = in.Nlink <= 1; in.Nlink == 0 {
				return tx.TrashDrop(f.Ino)
			}
			dir, err := tx.Inode(in.Parent)
			if err != nil {
				return err
			}
			return tx.Unlink(dir, in.Name, in, UnlinkDelete)
		})
	}
	return err
}

// Release frees what only the removed files and replaced extents of a volume refer to, so that no check counts it as lost.
func (x *Incomplete) Release(ctx context.Context, vol fsapi.VolumeID) error {
	s := x.Store
	var err error
	for more := true; err == nil && more; {
		_, err = s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) (err error) {
			more, err = tx.Reclaim(revertStep)
			return err
		})
	}
	for more := true; err == nil && more; {
		more, err = s.ReclaimSnapshots(ctx, vol, revertStep)
	}
	for more := true; err == nil && more; {
		_, more, err = s.SweepChunks(ctx, sweepBatch<<8)
	}
	return err
}
