package meta

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// WalkedFile is a regular file with data that FilesBelow visits.
type WalkedFile struct {
	Ino        fsapi.Ino
	HardLinked bool  // it has several names: the walk may meet it again
	Bytes      int64 // of data
	// Cursor is the cursor that resumes FilesBelow after this file.
	Cursor []byte
}

// UniformCopies returns the copies that the volume's policy wants. ok is false if any inode has its own policy, even a
// deleted one that a snapshot has.
func (s *Store) UniformCopies(ctx context.Context, vol fsapi.VolumeID) (copies []fsapi.CopySpec, ok bool, err error) {
	err = s.View(ctx, vol, func(tx *Tx) error {
		if err := tx.readVolume(); err != nil {
			return err
		}
		if copies = tx.volume.Policy.Or(policy.Default()).Copies; tx.volume.policyCount > 0 {
			return nil
		}
		deleted, err := hasDeletedPolicy(tx)
		ok = err == nil && !deleted
		return err
	})
	return copies, ok, err
}

// maxAckPolicies limits the policies that AcksRemote reads.
const maxAckPolicies = 1 << 16

// AcksRemote reports whether an fsync in a volume may wait for a bucket: some policy has ack=remote, or there are too
// many policies to check.
func (s *Store) AcksRemote(ctx context.Context, vol fsapi.VolumeID) (remote bool, err error) {
	err = s.View(ctx, vol, func(tx *Tx) error {
		if err := tx.readVolume(); err != nil {
			return err
		}
		remote = tx.volume.Policy.Or(policy.Default()).Ack == policy.AckRemote || tx.volume.policyCount > maxAckPolicies
		if remote || tx.volume.policyCount == 0 {
			return nil
		}
		return scanPrefix(tx.r, volKey(nil, tabPolicy, vol), func(k, v []byte) (bool, error) {
			p, err := decodePolicy(k, v)
			remote = p.Ack == policy.AckRemote
			return !remote && err == nil, err
		})
	})
	return remote, err
}

// filesPage is how many entries of a directory FilesBelow reads at once, so that
// fn may take its time without holding a snapshot.
const filesPage = 256

// FilesBelow calls fn for each regular file with data at or below top, and returns fn's first error. after is a
// WalkedFile.Cursor to resume from, or nil. Files that move during the walk may be visited twice or missed. A directory
// more than 1024 levels below top is skipped and gets a Recheck. It returns fsapi.Stale if top does not exist.
func (s *Store) FilesBelow(ctx context.Context, vol fsapi.VolumeID, top fsapi.Ino, after []byte, fn func(WalkedFile) error) error {
	w := &fileWalk{s: s, vol: vol, fn: fn}
	if len(after) > 0 {
		if err := w.decodeCursor(after); err != nil {
			return err
		}
	} else if done, err := w.begin(ctx, top); done || err != nil {
		return err
	}
	for len(w.stack) > 0 {
		if err := w.visitFiles(ctx); err != nil {
			return err
		}
		if err := w.nextDir(ctx); err != nil {
			return err
		}
	}
	return nil
}

// fileWalk is the position of FilesBelow: after name, in the last directory of stack. It visits a directory's files
// before its subdirectories.
type fileWalk struct {
	s     *Store
	vol   fsapi.VolumeID
	fn    func(WalkedFile) error
	stack []walkLevel
	name  string
}

// walkLevel is a directory and its most recently entered subdirectory.
type walkLevel struct{ dir, last fsapi.Ino }

// begin pushes top on the stack. If top is a file, it visits it and returns done.
func (w *fileWalk) begin(ctx context.Context, top fsapi.Ino) (done bool, err error) {
	var in *Inode
	err = w.s.View(ctx, w.vol, func(tx *Tx) (err error) {
		in, err = tx.Inode(top)
		return err
	})
	if err == nil && in.Type != fsapi.TypeDirectory {
		return true, w.fn(WalkedFile{Ino: top, HardLinked: in.Nlink > 1, Bytes: in.Used})
	}
	w.stack = []walkLevel{{dir: top}}
	return false, err
}

// visitFiles calls fn for the files in the current directory.
func (w *fileWalk) visitFiles(ctx context.Context) error {
	for {
		page, more, err := w.readPage(ctx)
		if err != nil {
			return err
		}
		for _, f := range page {
			if err := w.fn(f); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
	}
}

// readPage reads the next entries of the current directory.
func (w *fileWalk) readPage(ctx context.Context) (page []WalkedFile, more bool, err error) {
	at := w.name
	err = w.s.View(ctx, w.vol, func(tx *Tx) error {
		page, w.name = nil, at
		list, err := tx.ReadDir(w.stack[len(w.stack)-1].dir, at, filesPage)
		if err != nil {
			return err
		}
		for _, e := range list {
			w.name = e.Name
			if e.Type != fsapi.TypeRegular || e.Attr.Used == 0 {
				continue
			}
			page = append(page, WalkedFile{Ino: e.Ino, HardLinked: e.Attr.Nlink > 1, Bytes: e.Attr.Used, Cursor: w.encodeCursor()})
		}
		more = len(list) == filesPage
		return nil
	})
	return page, more, err
}

// nextDir advances to the next directory in depth-first order.
func (w *fileWalk) nextDir(ctx context.Context) error {
	var deep []fsapi.Ino
	err := w.s.View(ctx, w.vol, func(tx *Tx) error {
		for len(w.stack) > 0 {
			top := &w.stack[len(w.stack)-1]
			child, err := nextSubdir(tx.peek, tx.vol, top.dir, top.last)
			if err != nil {
				return err
			}
			if child != 0 {
				top.last = child
				if len(w.stack) == maxWalkDepth {
					deep = append(deep, child)
					continue
				}
				w.stack, w.name = append(w.stack, walkLevel{dir: child}), ""
				return nil
			}
			w.stack = w.stack[:len(w.stack)-1]
		}
		return nil
	})
	for part := range slices.Chunk(deep, filesPage) {
		if err == nil {
			err = w.s.QueueRechecks(ctx, w.vol, part...)
		}
	}
	return err
}

// maxWalkDepth keeps the cursor of a walk small.
const maxWalkDepth = 1024

// encodeCursor encodes the position: the stack's length (uvarint), dir and last of each level (big-endian, 8 bytes
// each), and the last file's name.
func (w *fileWalk) encodeCursor() []byte {
	b := binary.AppendUvarint(nil, uint64(len(w.stack)))
	for _, l := range w.stack {
		b = be64(be64(b, uint64(l.dir)), uint64(l.last))
	}
	return append(b, w.name...)
}

func (w *fileWalk) decodeCursor(b []byte) error {
	n, size := binary.Uvarint(b)
	if size <= 0 || n == 0 || n > maxWalkDepth || uint64(len(b)-size) < 16*n {
		return fsapi.Errorf(fsapi.Corrupt, "%d bytes are not a valid walk cursor", len(b))
	}
	b = b[size:]
	for range n {
		w.stack = append(w.stack, walkLevel{fsapi.Ino(binary.BigEndian.Uint64(b)), fsapi.Ino(binary.BigEndian.Uint64(b[8:]))})
		b = b[16:]
	}
	w.name = string(b)
	return nil
}

// ChunkRefs is a chunk's record and its reference count.
type ChunkRefs struct {
	fsapi.Chunk
	Refs int64
}

// ChunkRefs reads chunk records. A missing chunk has the zero Loc.
func (s *Store) ChunkRefs(ctx context.Context, vol fsapi.VolumeID, ids []fsapi.ChunkID) ([]ChunkRefs, error) {
	list := make([]ChunkRefs, len(ids))
	err := s.engine.View(ctx, func(r kv.Reader) (err error) {
		for i := 0; i < len(ids) && err == nil; i++ {
			list[i], err = chunkRefs(r, vol, &ids[i])
		}
		return err
	})
	return list, err
}

func chunkRefs(r kv.Reader, vol fsapi.VolumeID, id *fsapi.ChunkID) (ChunkRefs, error) {
	key := chunkKey(make([]byte, 0, chunkKeyLen), tabChunk, vol, id)
	c, ok, err := getChunk(r, key)
	if err != nil || !ok {
		return ChunkRefs{Chunk: fsapi.Chunk{ID: *id}}, err
	}
	refs, err := r.Counter(chunkKey(key, tabRefs, vol, id))
	return ChunkRefs{Chunk: c, Refs: refs}, err
}

// extentPage is how many extents of a file are read at once.
const extentPage = 4096

// walkDirs calls fn for dir and every directory below it. Its memory use depends only on the depth.
func walkDirs(r kv.Reader, vol fsapi.VolumeID, dir fsapi.Ino, fn func(fsapi.Ino) error) error {
	stack := []walkLevel{{dir: dir}}
	if err := fn(dir); err != nil {
		return err
	}
	for len(stack) > 0 {
		top := &stack[len(stack)-1]
		child, err := nextSubdir(r, vol, top.dir, top.last)
		if err != nil {
			return err
		}
		if child == 0 {
			stack = stack[:len(stack)-1]
			continue
		}
		top.last = child
		if len(stack) == maxDepth {
			return errDepth(child)
		}
		if err := fn(child); err != nil {
			return err
		}
		stack = append(stack, walkLevel{dir: child})
	}
	return nil
}

// nextSubdir returns the subdirectory of dir with the lowest number above last, or 0.
func nextSubdir(r kv.Reader, vol fsapi.VolumeID, dir, last fsapi.Ino) (child fsapi.Ino, err error) {
	from := subdirKey(make([]byte, 0, inoKeyLen+8), vol, dir, last+1)
	err = r.Scan(from, prefixEnd(nil, from[:inoKeyLen]), func(k, _ []byte) (bool, error) {
		if len(k) != inoKeyLen+8 {
			return false, corrupt(k, "bad key")
		}
		child = fsapi.Ino(keyU64(k, inoKeyLen))
		return false, nil
	})
	return child, err
}
