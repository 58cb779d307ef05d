package meta

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// AffectedFile is one path of a file that has data in the segments given to FilesInSegments.
type AffectedFile struct {
	Volume string
	Ino    fsapi.Ino
	// Path starts at the root of the volume. A file in the trash has the path it was deleted
	// from, and one in a snapshot its path below /.strake/snapshots.
	Path     string
	Snapshot string // empty if the file is in the live tree or in the trash
	Trashed  bool
	Retained bool              // under retention, or in a snapshot that is kept until a later date
	Bytes    int64             // bytes of the file that are stored in the segments
	Segments []fsapi.SegmentID // the segments that hold those bytes, in file order
}

// String describes the file for messages.
func (f AffectedFile) String() string {
	if f.Trashed {
		return fmt.Sprintf("%s (volume %s, in the trash)", f.Path, f.Volume)
	}
	return fmt.Sprintf("%s (volume %s)", f.Path, f.Volume)
}

// FilesInSegments calls fn for every path of every file that has data in one of the segments, until fn returns false. It covers
// hard links, clones, the trash and snapshots; live files of all volumes come before any snapshot's. It reads one
// consistent view of the metadata only, so the segments may be lost.
//
// It scans all chunk records and the extents of each affected volume, and uses 8 bytes of memory per matching chunk. It
// returns fsapi.Interrupted or TimedOut if ctx ends.
func (s *Store) FilesInSegments(ctx context.Context, segments map[fsapi.SegmentID]bool, fn func(AffectedFile) bool) error {
	if len(segments) == 0 {
		return nil
	}
	return s.FilesWithChunks(ctx, func(_ fsapi.ChunkID, in fsapi.SegmentID) bool { return segments[in] }, fn)
}

// FilesWithChunks is FilesInSegments for single chunks: those for which match returns true.
func (s *Store) FilesWithChunks(ctx context.Context, match func(chunk fsapi.ChunkID, in fsapi.SegmentID) bool, fn func(AffectedFile) bool) (err error) {
	snap, err := s.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	var searches []*fileSearch
	err = scanVolumes(snap, func(rec volumeRecord) (bool, error) {
		if !rec.Deleting {
			searches = append(searches, &fileSearch{s: s, r: snap, volume: rec, match: match, fn: fn})
		}
		return true, nil
	})
	for _, step := range []func(*fileSearch, context.Context) error{(*fileSearch).searchLive, (*fileSearch).searchSnapshots} {
		for _, f := range searches {
			if err == nil {
				err = step(f, ctx)
			}
		}
	}
	if errors.Is(err, errSearchStopped) {
		return nil
	}
	return err
}

var errSearchStopped = errors.New("the caller wants no more files")

// fileSearch holds the state of FilesWithChunks for one volume.
type fileSearch struct {
	s      *Store
	r      kv.Reader
	volume volumeRecord
	match  func(fsapi.ChunkID, fsapi.SegmentID) bool
	fn     func(AffectedFile) bool

	chunks []uint64           // the first 8 bytes of the ids of the matching chunks, sorted
	inodes map[fsapi.Ino]bool // inodes that reference such a chunk, now or in a snapshot
	// sums has the Bytes and Segments of inodes in the snapshot that is being reported, as far as they are known.
	sums map[fsapi.Ino]AffectedFile
}

// searchLive reports the affected files in the live tree and the trash.
func (f *fileSearch) searchLive(ctx context.Context) error {
	err := scanAll(ctx, f.r, volKey(nil, tabChunk, f.volume.ID), func(k, v []byte) error {
		c, err := decodeChunk(k, v)
		if err == nil && f.match(c.ID, c.Loc.Segment) {
			f.chunks = append(f.chunks, binary.BigEndian.Uint64(c.ID[:]))
		}
		return err
	})
	if err != nil || len(f.chunks) == 0 {
		return err
	}
	f.inodes = map[fsapi.Ino]bool{}
	err = scanAll(ctx, f.r, volKey(nil, tabExtent, f.volume.ID), func(k, v []byte) error {
		e, err := decodeExtent(k, v)
		if err == nil && f.mayMatch(&e) {
			f.inodes[keyIno(k)] = true
		}
		return err
	})
	if err != nil {
		return err
	}
	return f.reportFiles(ctx, Snapshot{})
}

// searchSnapshots reports the affected files in each snapshot. Call it after searchLive.
func (f *fileSearch) searchSnapshots(ctx context.Context) error {
	if len(f.chunks) == 0 {
		return nil
	}
	err := scanAll(ctx, f.r, volKey(nil, tabHistory, f.volume.ID), func(k, v []byte) error {
		if len(k) <= snapKeyLen {
			return corrupt(k, "bad key")
		}
		key := liveKey(k)
		e, err := historyExtent(k, key, v)
		if err == nil && e != nil && f.mayMatch(e) {
			f.inodes[keyIno(key)] = true
		}
		return err
	})
	if err != nil {
		return err
	}
	list, err := readSnapshots(f.r, f.volume.ID, f.s.Ages())
	f.sums = map[fsapi.Ino]AffectedFile{}
	for _, s := range list {
		if err == nil && !s.Deleting {
			err = f.reportFiles(ctx, s)
		}
		if err == nil { // the next snapshot differs in the extents that this one's history has
			err = scanAll(ctx, f.r, append(snapKey(nil, tabHistory, f.volume.ID, s.ID), tabExtent), func(k, _ []byte) error {
				if key := liveKey(k); len(key) >= inoKeyLen {
					delete(f.sums, keyIno(key))
				}
				return nil
			})
		}
	}
	return err
}

// mayMatch reports whether an extent's chunk may match. It ignores the extent's location hint, which compaction does
// not update.
func (f *fileSearch) mayMatch(e *fsapi.Extent) bool {
	_, found := slices.BinarySearch(f.chunks, binary.BigEndian.Uint64(e.Chunk[:]))
	return found && e.Kind == fsapi.ExtentData
}

// reportFiles calls fn for the affected files of a snapshot. The zero Snapshot selects the live tree.
func (f *fileSearch) reportFiles(ctx context.Context, at Snapshot) error {
	for _, ino := range slices.Sorted(maps.Keys(f.inodes)) {
		if ctx.Err() != nil {
			return interrupted(ctx)
		}
		tx, err := f.s.newReadTx(f.volume.ID, f.r).AtSnapshot(at.ID)
		if err == nil {
			err = f.reportFile(tx, ino, &at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *fileSearch) reportFile(tx *Tx, ino fsapi.Ino, at *Snapshot) error {
	snapshot := at.Name
	in, err := tx.Inode(ino)
	if errors.Is(err, fsapi.Stale) { // deleted, or younger than the snapshot
		return nil
	}
	if err != nil {
		return err
	}
	file := AffectedFile{Volume: f.volume.Name, Ino: ino, Snapshot: snapshot, Trashed: in.Flags&Trashed != 0}
	if in.Nlink == 0 && (!file.Trashed || snapshot != "") { // snapshots do not keep the trash
		return nil
	}
	if sum, ok := f.sums[ino]; ok {
		file.Bytes, file.Segments = sum.Bytes, slices.Clone(sum.Segments)
	} else if err := f.sumAffectedBytes(tx, &file); err != nil {
		return err
	} else if snapshot != "" {
		f.sums[ino] = AffectedFile{Bytes: file.Bytes, Segments: slices.Clone(file.Segments)}
	}
	if file.Bytes == 0 {
		return nil
	}
	file.Retained = f.s.Ages().Earliest().Before(at.Until) || snapshot == "" && errors.Is(tx.CheckMutable(in), fsapi.Immutable)
	paths, err := tx.pathsOf(in)
	for _, path := range paths {
		if file.Path = path; snapshot != "" {
			file.Path = "/.strake/snapshots/" + snapshot + path
		}
		if !f.fn(file) {
			return errSearchStopped
		}
	}
	return err
}

// sumAffectedBytes fills in file.Bytes and file.Segments.
func (f *fileSearch) sumAffectedBytes(tx *Tx, file *AffectedFile) error {
	seen := map[fsapi.SegmentID]bool{}
	return tx.scanExtents(tx.r, file.Ino, 0, math.MaxInt64, func(e *fsapi.Extent) (bool, error) {
		if !f.mayMatch(e) {
			return true, nil
		}
		c, ok, err := getChunk(f.r, chunkKey(nil, tabChunk, f.volume.ID, &e.Chunk))
		if id := c.Loc.Segment; ok && f.match(c.ID, id) {
			file.Bytes += e.Len
			if !seen[id] {
				seen[id], file.Segments = true, append(file.Segments, id)
			}
		}
		return true, err
	})
}

// pathsOf returns the path of each name of an inode; for one in the trash, its former path.
func (tx *Tx) pathsOf(in *Inode) (paths []string, err error) {
	add := func(dir fsapi.Ino, name string) error {
		path, err := tx.pathOf(dir, name)
		if err == nil {
			paths = append(paths, path)
		}
		return err
	}
	if in.Nlink <= 1 {
		err = add(in.Parent, in.Name)
		return paths, err
	}
	err = scanPrefix(tx.peek, inoKey(nil, tabLink, tx.vol, in.Ino), func(k, _ []byte) (bool, error) {
		if len(k) <= inoKeyLen+8 {
			return false, corrupt(k, "bad key")
		}
		return true, add(fsapi.Ino(keyU64(k, inoKeyLen)), string(k[inoKeyLen+8:]))
	})
	return paths, err
}
