package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// PiecePrefix returns the name prefix of the files in lost+found that hold an inode's content. The segment's id follows it,
// so that two versions of a file are never mixed.
func PiecePrefix(ino fsapi.Ino) string { return fmt.Sprintf("inode-%d-", ino) }

// addLostFiles puts the unknown chunks of a recorded segment into lost+found.
func (a *Adopter) addLostFiles(ctx context.Context, c *Candidate) error {
	byInode := map[fsapi.Ino][]fsapi.Extent{}
	for _, e := range c.fresh {
		byInode[e.Ino] = append(byInode[e.Ino], extentOf(e, c.reader.Location(e)))
	}
	for _, ino := range slices.Sorted(maps.Keys(byInode)) {
		for _, extents := range splitOverlaps(byInode[ino]) {
			if err := a.addLostFile(ctx, c.record.Volume, PiecePrefix(ino)+c.record.ID.String(), extents); err != nil {
				return err
			}
		}
	}
	return nil
}

func extentOf(e blob.DirEntry, at fsapi.Location) fsapi.Extent {
	return fsapi.Extent{Off: e.FileOff, Len: int64(e.Len), Kind: fsapi.ExtentData, Chunk: e.Chunk, ChunkLen: e.Len, Loc: at}
}

// splitOverlaps distributes extents over files in which none overlap. A segment can hold several versions of a range, and
// the chunks of many files whose inodes are unknown.
func splitOverlaps(extents []fsapi.Extent) (files [][]fsapi.Extent) {
	const maxSearched = 64 // keeps the work linear
	slices.SortStableFunc(extents, func(a, b fsapi.Extent) int { return cmp.Compare(a.Off, b.Off) })
	for _, e := range extents {
		i := slices.IndexFunc(files[:min(len(files), maxSearched)], func(f []fsapi.Extent) bool { return f[len(f)-1].End() <= e.Off })
		if i < 0 {
			i, files = len(files), append(files, nil)
		}
		files[i] = append(files[i], e)
	}
	return files
}

// addLostFile creates a file. If its name is taken, it appends the id of the first chunk.
func (a *Adopter) addLostFile(ctx context.Context, vol fsapi.VolumeID, name string, extents []fsapi.Extent) error {
	err := a.o.AddLostFile(ctx, vol, meta.LostFile{Name: name, Extents: extents})
	if errors.Is(err, fsapi.Exist) {
		err = a.o.AddLostFile(ctx, vol, meta.LostFile{Name: fmt.Sprintf("%s-%x", name, extents[0].Chunk[:8]), Extents: extents})
	}
	return err
}
