package meta

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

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

func (p *FileChunks) add(tx *Tx, list []fsapi.Extent) (err error) {
	for i := range list {
		e := &list[i]
		if e.Kind != fsapi.ExtentData {
			continue
		}
		p.Extents = append(p.Extents, *e)
		if _, ok := p.Chunks[e.Chunk]; !ok {
			if p.Chunks[e.Chunk], err = chunkRefs(tx.r, tx.vol, &e.Chunk); err != nil {
				return err
			}
		}
	}
	return nil
}

// Referrers describes the references to a chunk.
type Referrers struct {
	ChunkRefs
	Files   []FileReferrer // linked files: one per distinct list of wanted copies
	Trashed fsapi.Ino      // a file in the trash; 0: none
	Named   int64          // references from linked files
	Removed int64          // references from unlinked files; snapshots hold the rest
}

// FileReferrer is a file that references a chunk, with the copies that it wants.
type FileReferrer struct {
	Ino    fsapi.Ino
	Copies []fsapi.CopySpec // must not be changed
}

// Holders returns the referrers of the given chunks, from one consistent view. There is no reverse index, so it scans
// all extents of the volume. It omits chunks without a record.
func (s *Store) Holders(ctx context.Context, vol fsapi.VolumeID, ids []fsapi.ChunkID) (found map[fsapi.ChunkID]*Referrers, err error) {
	movedAt := s.inheritEpoch.Load()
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
	tx := &Tx{s: s}
	var file chunkUser
	n, from := 0, volKey(nil, tabExtent, vol)
	err = snap.Scan(from, prefixEnd(nil, from), func(k, v []byte) (bool, error) {
		if n++; n%1024 == 0 && ctx.Err() != nil {
			return false, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "look for the files that share chunks")
		}
		e, err := decodeExtent(k, v)
		h := found[e.Chunk]
		if err != nil || e.Kind != fsapi.ExtentData || h == nil {
			return true, err
		}
		if ino := keyIno(k); ino != file.Ino {
			tx.begin(vol, snap, nil) // forgets the inodes read so far
			tx.inheritEpoch = movedAt
			if file, err = tx.readChunkUser(ino); err != nil {
				return false, err
			}
		}
		h.add(&file)
		return true, nil
	})
	return found, err
}

// chunkUser is a file that references a chunk. Copies is nil if it is unlinked.
type chunkUser struct {
	FileReferrer
	trashed bool
}

func (tx *Tx) readChunkUser(ino fsapi.Ino) (chunkUser, error) {
	file := chunkUser{FileReferrer: FileReferrer{Ino: ino}}
	in, err := tx.Inode(ino)
	switch {
	case errors.Is(err, fsapi.Stale): // its extents wait to be reclaimed
		return file, nil
	case err != nil:
	case in.Nlink == 0:
		file.trashed = in.Flags&Trashed != 0
	default:
		file.Copies, err = tx.WantedCopies(in)
	}
	return file, err
}

func (h *Referrers) add(file *chunkUser) {
	if file.Copies == nil {
		if h.Removed++; file.trashed {
			h.Trashed = file.Ino
		}
		return
	}
	h.Named++
	if !slices.ContainsFunc(h.Files, func(f FileReferrer) bool { return slices.Equal(f.Copies, file.Copies) }) {
		h.Files = append(h.Files, file.FileReferrer)
	}
}
