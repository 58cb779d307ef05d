package meta

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// LostAndFoundName is the directory at a volume's root that receives content whose name is lost.
const LostAndFoundName = "lost+found"

// LostFile is content for lost+found.
type LostFile struct {
	Name string
	// Extents is not empty. They are whole chunks in recorded segments, in order and without overlaps.
	Extents []fsapi.Extent
}

// LostAndFound finds or creates /lost+found, or a path of directories below it.
func (tx *Tx) LostAndFound(below ...string) (*Inode, error) {
	in, err := tx.Inode(fsapi.RootIno)
	for _, name := range append([]string{LostAndFoundName}, below...) {
		if err != nil {
			break
		}
		parent := in
		if in, err = tx.Lookup(parent.Ino, name); errors.Is(err, fsapi.NotExist) {
			in, err = tx.Create(parent, name, NewInode{Type: fsapi.TypeDirectory, Mode: 0o700})
		}
	}
	return in, err
}

// IgnoreVolumeQuota lets the rest of the transaction exceed the volume's quota, for content that is stored already.
func (tx *Tx) IgnoreVolumeQuota() { SetOverdraft(tx, fsapi.Usage{Bytes: 1 << 60, Inodes: 1 << 60}) }

// FillLostFile gives the new, empty file in the content of f. It returns fsapi.NotExist if a segment has no record.
func (tx *Tx) FillLostFile(in *Inode, f LostFile) error {
	var stored fsapi.StoredData
	for i, e := range f.Extents {
		stored.Chunks = append(stored.Chunks, fsapi.Chunk{ID: e.Chunk, Len: e.ChunkLen, Loc: e.Loc})
		if i > 0 && e.Loc.Segment == f.Extents[i-1].Loc.Segment {
			continue
		}
		// Nothing may be live in the segment yet. The tracked read conflicts with DropSegment.
		if _, err := getSegment(tx.r, e.Loc.Segment); err != nil {
			return err
		}
	}
	if err := tx.RecordStored(&stored); err != nil {
		return err
	}
	in.Size = f.Extents[len(f.Extents)-1].End()
	if err := tx.SetExtents(in, 0, in.Size, f.Extents); err != nil {
		return err
	}
	return tx.SetInode(in)
}

// AddLostFile creates a file in the lost+found of a volume that no file system has open. It returns fsapi.Exist if the
// name is taken. The change is durable after Sync.
func (s *Store) AddLostFile(ctx context.Context, vol fsapi.VolumeID, f LostFile) error {
	_, err := s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		tx.IgnoreVolumeQuota()
		dir, err := tx.LostAndFound()
		if err != nil {
			return err
		}
		in, err := tx.Create(dir, f.Name, NewInode{Type: fsapi.TypeRegular, Mode: 0o600})
		if err != nil {
			return err
		}
		return tx.FillLostFile(in, f)
	})
	return err
}
