package meta

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file reads the remains of a log: what a gapless run of batches leaves in an empty engine. The state before the
// run is unknown, so any record may be missing, but those that are there were all current at its end.

// RemainingFile is a regular file or symlink that a run of batches has changed.
type RemainingFile struct {
	*Inode
	Volume fsapi.VolumeID
	// Dirs are the names of the directories above it, from the top. An unknown one is "#INODE", and comes first.
	Dirs []string
}

// RemainingFiles calls fn for each file in remains that has a name. Directories that remains lack are looked up in
// earlier, a state before the run.
func RemainingFiles(ctx context.Context, remains, earlier kv.Reader, fn func(*RemainingFile) error) error {
	found := func(vol fsapi.VolumeID, in *Inode) error {
		if in == nil || in.Nlink == 0 || in.Type != fsapi.TypeRegular && in.Type != fsapi.TypeSymlink {
			return nil
		}
		f := &RemainingFile{Inode: in, Volume: vol}
		for dir := in.Parent; dir != fsapi.RootIno; {
			parent, name := nameOfDir(vol, dir, remains, earlier)
			if name == "" || len(f.Dirs) == maxRemainingDepth {
				parent, name = fsapi.RootIno, "#"+utoa(uint64(dir))
			}
			f.Dirs, dir = append(f.Dirs, name), parent
		}
		slices.Reverse(f.Dirs)
		return fn(f)
	}
	err := scanAll(ctx, remains, []byte{tabDentry}, func(k, v []byte) error {
		e, err := decodeDentry(k, v)
		if err != nil || !e.embedded {
			return err
		}
		return found(keyVolume(k), e.inode(keyIno(k), string(k[inoKeyLen:])))
	})
	if err != nil {
		return err
	}
	return scanAll(ctx, remains, []byte{tabInode}, func(k, v []byte) error {
		p, err := decodeInode(k, v, keyIno(k))
		if err != nil {
			return err
		}
		return found(keyVolume(k), p.in)
	})
}

// maxRemainingDepth ends the cycles that directories of two states can form.
const maxRemainingDepth = 100

// nameOfDir returns the parent and name of a directory in the first state that has it; zero if none does.
func nameOfDir(vol fsapi.VolumeID, dir fsapi.Ino, states ...kv.Reader) (fsapi.Ino, string) {
	for _, r := range states {
		p, ok, err := getRecord(r, inoKey(nil, tabInode, vol, dir), func(k, v []byte) (inodeValue, error) { return decodeInode(k, v, dir) })
		switch {
		case err != nil || !ok:
		case p.in != nil:
			return p.in.Parent, p.in.Name
		default:
			return p.dir, string(p.name)
		}
	}
	return 0, ""
}

// Extents calls fn for the file's extents in remains, ascending. They are all of them if their lengths add up to Used.
// frame is nil unless remains have the extent's chunk in the journal. The arguments are valid only during the call.
func (f *RemainingFile) Extents(ctx context.Context, remains kv.Reader, fn func(e *fsapi.Extent, frame *fsapi.JournalFrame) error) error {
	return scanAll(ctx, remains, inoKey(nil, tabExtent, f.Volume, f.Ino), func(k, v []byte) error {
		e, err := decodeExtent(k, v)
		if err != nil {
			return err
		}
		j, ok, err := getRecord(remains, journalKey(nil, f.Volume, e.Loc), decodeJournal)
		if err != nil {
			return err
		}
		if !ok {
			return fn(&e, nil)
		}
		return fn(&e, &j.JournalFrame)
	})
}

// SegmentOf returns the segment in which remains have last seen the chunk of a data extent.
func (f *RemainingFile) SegmentOf(remains kv.Reader, e *fsapi.Extent) (fsapi.SegmentID, error) {
	c, ok, err := getChunk(remains, chunkKey(nil, tabChunk, f.Volume, &e.Chunk))
	if !ok {
		return e.Loc.Segment, err
	}
	return c.Loc.Segment, err
}

// Xattrs calls fn for the file's extended attributes in remains. value is valid only during the call.
func (f *RemainingFile) Xattrs(remains kv.Reader, fn func(name string, value []byte) error) error {
	return scanPrefix(remains, inoKey(nil, tabXattr, f.Volume, f.Ino), func(k, v []byte) (bool, error) {
		return true, fn(string(k[inoKeyLen:]), v)
	})
}

// NextVolumeID returns the id that the next new volume will get.
func NextVolumeID(ctx context.Context, s *Store) (id fsapi.VolumeID, err error) {
	abort := errors.New("the id is not taken")
	err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) (err error) {
		id, err = nextVolumeID(w)
		return cmp.Or(err, abort)
	})
	if errors.Is(err, abort) {
		return id, nil
	}
	return 0, err
}
