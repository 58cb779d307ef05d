package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/workload"
)

// Scripts write named files into the root, beside the clients' directories. Each is written once, with random content
// of its own, so that it can be recognized in lost+found.

// createFile writes a new file, and returns it open and unsynced.
func (s *sim) createFile(name string, size int) (vfs.File, []byte, error) {
	var seed [32]byte
	copy(seed[:], name)
	data := make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(data) // never fails
	_, f, err := s.store.Local.Create(s.ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	if err != nil {
		return nil, nil, err
	}
	if _, err := f.WriteAt(s.ctx, data, 0); err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, data, nil
}

// writeFile writes and syncs the named file. If that succeeds, its content must never be lost.
func (s *sim) writeFile() error { return s.writeNamed(s.args["file"]) }

func (s *sim) writeNamed(name string) error {
	f, data, err := s.createFile(name, s.args.number("size"))
	if err != nil {
		return s.unexcused(err)
	}
	err = f.Sync(s.ctx, false)
	if err == nil && !s.proc.dead.Load() {
		s.files[name] = data
	}
	return s.unexcused(errors.Join(err, f.Close()))
}

// writePair stores the named file together with a larger one, and deletes that. Their segment is then mostly dead, so
// compaction will move a file that nobody has touched.
func (s *sim) writePair() error {
	name, size := s.args["file"], min(s.args.number("size"), 8<<10)
	filler := name + ".filler"
	f, _, err := s.createFile(filler, 20<<10)
	if err != nil {
		return s.unexcused(err)
	}
	kept, data, err := s.createFile(name, size)
	if err != nil {
		return s.unexcused(errors.Join(err, f.Close()))
	}
	err = s.syncfs()
	if err := errors.Join(err, f.Close(), kept.Close()); err != nil || s.proc.dead.Load() {
		return s.unexcused(err)
	}
	s.files[name] = data
	if err := s.pack(); err != nil {
		return err
	}
	return s.unexcused(s.store.Local.Unlink(s.ctx, fsapi.Root, fsapi.RootIno, filler))
}

func (s *sim) deleteFile() error { return s.deleteNamed(s.args["file"]) }

// deleteAll deletes the named files that are at their paths, and empties the trash.
func (s *sim) deleteAll() error {
	if err := s.beginRewind(); err != nil { // the clients' model includes the trash
		return err
	}
	for _, name := range s.placedFiles() {
		if err := s.deleteNamed(name); err != nil {
			return err
		}
	}
	_, err := s.store.Local.EmptyTrash(s.ctx, 0, time.Time{})
	return s.unexcused(err)
}

func (s *sim) deleteNamed(name string) error {
	if _, err := s.lookup(name); err != nil {
		return volumes.IgnoreNotExist(err)
	}
	delete(s.files, name)
	return s.unexcused(s.store.Local.Unlink(s.ctx, fsapi.Root, fsapi.RootIno, name))
}

// checkContent checks the file at a path. While a rewind has left a drive out, it may be unreadable, but not missing or wrong.
func (s *sim) checkContent(name string, want []byte) error {
	ino, err := s.lookup(name)
	if err != nil {
		return fmt.Errorf("file %s: %w", name, err)
	}
	got, err := workload.ReadAll(s.ctx, s.store.Local, ino)
	if err != nil && s.operator.rewound && s.lacksDrive() && s.excused(err) {
		s.logf("tolerated without a drive: file %s: %v", name, err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("file %s: %w", name, err)
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("file %s has wrong content: %d bytes, and %d were written", name, len(got), len(want))
	}
	return nil
}

// checkFiles checks the named files that the operator has not displaced.
func (s *sim) checkFiles() error {
	for _, name := range s.placedFiles() {
		if err := s.checkContent(name, s.files[name]); err != nil {
			return err
		}
	}
	return nil
}

// walkFiles calls fn for each regular file at or below a path, which need not exist.
func (s *sim) walkFiles(name string, fn func(fsapi.Ino) error) error {
	a, err := vfs.Walk(s.ctx, s.store.Local, fsapi.Root, path.Join("/", name), false)
	switch {
	case err != nil:
		return volumes.IgnoreNotExist(err)
	case a.Type == fsapi.TypeRegular:
		return fn(a.Ino)
	case a.Type != fsapi.TypeDirectory:
		return nil
	}
	entries, err := workload.List(s.ctx, s.store.Local, a.Ino)
	for _, e := range entries {
		if err := s.walkFiles(path.Join(name, e.Name), fn); err != nil {
			return err
		}
	}
	return err
}

// eachExtent calls fn for the extents of the files at or below a path. seg is nil if the content is in the metadata.
func (s *sim) eachExtent(name string, fn func(seg *fsapi.Segment)) error {
	m := s.store.Meta
	return s.walkFiles(name, func(ino fsapi.Ino) error {
		var extents []fsapi.Extent
		err := m.View(s.ctx, s.store.Volume, func(tx *meta.Tx) (err error) {
			extents, err = tx.Extents(ino, 0, 1<<62, 1000)
			return err
		})
		for _, e := range extents {
			var seg fsapi.Segment
			chunk, err := m.Chunk(s.ctx, s.store.Volume, e.Chunk)
			if err == nil {
				seg, err = m.Segment(s.ctx, chunk.Loc.Segment)
			}
			switch {
			case errors.Is(err, fsapi.NotExist):
				fn(nil)
			case err != nil:
				return err
			default:
				fn(&seg)
			}
		}
		return err
	})
}

// segmentsOfFile returns the segments of the files at or below a path, in the order of their content.
func (s *sim) segmentsOfFile(name string) (list []fsapi.Segment, err error) {
	seen := map[fsapi.SegmentID]bool{}
	err = s.eachExtent(name, func(seg *fsapi.Segment) {
		if seg != nil && !seen[seg.ID] {
			seen[seg.ID] = true
			list = append(list, *seg)
		}
	})
	return list, err
}
