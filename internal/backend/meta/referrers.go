package meta

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file maps files to chunks and back, so that upkeep can give a shared chunk the copies that all its files want.

// FileChunks is a consistent page of a file's data extents, their chunk records and the copies that the file wants.
type FileChunks struct {
	Ino     fsapi.Ino
	Copies  []fsapi.CopySpec // must not be changed
	Extents []fsapi.Extent   // of kind data, ascending
	Chunks  map[fsapi.ChunkID]ChunkRefs
}

// FileChunks calls fn for each page of a file in order, and returns fn's first error. A deleted or unlinked file has no pages.
func (s *Store) FileChunks(ctx context.Context, vol fsapi.VolumeID, ino fsapi.Ino, fn func(*FileChunks) error) error {
	for off, all := int64(0), false; !all; {
		page := &FileChunks{Ino: ino, Chunks: map[fsapi.ChunkID]ChunkRefs{}}
		err := s.View(ctx, vol, func(tx *Tx) error {
			in, err := tx.Inode(ino)
			if all = err != nil || in.Nlink == 0; all {
				return err
			}
			if page.Copies, err = tx.WantedCopies(in); err != nil {
				return err
			}
			var list []fsapi.Extent
			if list, all, err = tx.extentsAfter(ino, off, extentPage); err != nil || len(list) == 0 {
				return err
			}
			off = list[len(list)-1].End()
			return page.add(tx, list)
		})
		if err == nil && len(page.Extents) > 0 {
			err = fn(page)
		} else if errors.Is(err, fsapi.Stale) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *FileChunks) add(tx *Tx, list []fsapi.Extent) (err error) {
	for i := range list {
		e := &list[i]
		if e.Kind != fsapi.ExtentData {
			continue
		}
		c.Extents = append(c.Extents, *e)
		if _, ok := c.Chunks[e.Chunk]; !ok {
			if c.Chunks[e.Chunk], err = chunkRefs(tx.r, tx.vol, &e.Chunk); err != nil {
				return err
			}
		}
	}
	return nil
}

// Referrers describes the references to a chunk.
type Referrers struct {
	ChunkRefs
	Files      []FileReferrer // linked files: one per distinct list of wanted copies
	LinkedRefs int64          // references from linked files; unlinked files and snapshots hold the rest
	// InSnapshots covers CopyGuard.SnapshotCopies of all linked files.
	InSnapshots []fsapi.CopySpec
}

// FileReferrer is a file that references a chunk, with the copies that it wants.
type FileReferrer struct {
	Ino    fsapi.Ino
	Copies []fsapi.CopySpec // must not be changed
}

// ChunkReferrers returns the referrers of the given chunks, from one consistent view. There is no reverse index, so it scans
// all extents of the volume. It omits chunks without a record.
func (s *Store) ChunkReferrers(ctx context.Context, vol fsapi.VolumeID, ids []fsapi.ChunkID) (found map[fsapi.ChunkID]*Referrers, err error) {
	epoch := s.inheritEpoch.Load()
	snap, err := s.engine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	found = make(map[fsapi.ChunkID]*Referrers, len(ids))
	for i := range ids {
		c, err := chunkRefs(snap, vol, &ids[i])
		if err != nil {
			return nil, err
		}
		if !c.Loc.Segment.IsZero() {
			found[c.ID] = &Referrers{ChunkRefs: c}
		}
	}
	tx := newTx(s)
	var file FileReferrer
	var paths snapshotPaths
	var inSnapshots []fsapi.CopySpec // of file
	err = scanAll(ctx, snap, volKey(nil, tabExtent, vol), func(k, v []byte) error {
		e, err := decodeExtent(k, v)
		h := found[e.Chunk]
		if err != nil || e.Kind != fsapi.ExtentData || h == nil {
			return err
		}
		if ino := keyIno(k); ino != file.Ino {
			tx.begin(vol, snap, nil) // forgets the inodes read so far
			tx.inheritEpoch, file = epoch, FileReferrer{Ino: ino}
			in, err := linkedInode(tx, ino)
			if in != nil {
				file.Copies, err = tx.WantedCopies(in)
			}
			if in != nil && err == nil {
				inSnapshots, err = paths.wantedCopies(tx, ino)
			}
			if err != nil {
				return err
			}
		}
		if file.Copies != nil {
			h.add(file)
			h.InSnapshots = fsapi.CoverCopies(h.InSnapshots, inSnapshots)
		}
		return nil
	})
	return found, err
}

func (r *Referrers) add(file FileReferrer) {
	r.LinkedRefs++
	if !slices.ContainsFunc(r.Files, func(f FileReferrer) bool { return slices.Equal(f.Copies, file.Copies) }) {
		r.Files = append(r.Files, file)
	}
}
