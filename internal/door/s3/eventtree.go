package s3

import (
	"context"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The rename of a directory is one change in the feed, but removes and creates every key below it. Copies and clones of
// a tree also end with such a rename. This file finds those keys by reading the tree as it is now. A file that has left it
// since is found by its own, later change. A bucket is such a directory too, and takes its notification rules along.

// recentMove is a renamed directory whose tree was read after later changes.
type recentMove struct {
	dir    fsapi.Ino // its old path is names, from here
	names  []string
	bucket *bucket // if the old path is in a bucket that was renamed
	readAt uint64  // the feed's last batch once the tree had been read
}

// addMovedTree adds the events of one side of a directory's rename. base has its bucket and path.
func (t *eventTranslator) addMovedTree(ctx context.Context, change *pathChange, base objectEvent) error {
	if slices.Contains(base.movedDir, vfs.VersionsName) { // history stays at its keys
		return nil
	}
	keys, err := t.door.eventKeysOf(ctx, base.bucket)
	if err != nil {
		return ifTransient(err)
	}
	w := movedTree{t: t, keys: keys, kind: change.Kind, base: base}
	if err := w.walk(ctx, change.Ino, base.movedDir); err != nil || change.Kind != fsapi.ChangeRemove {
		return err
	}
	last, err := t.feed.Last(ctx)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "read the feed")
	}
	if t.moves == nil {
		t.moves = map[volumeInode][]recentMove{}
	}
	moved := volumeInode{change.Volume, change.Ino}
	t.moves[moved] = append(t.moves[moved], recentMove{change.dir, change.names, change.renamedBucket, last})
	return nil
}

// sweepMoves forgets the moves whose trees can have lost no further file before they were read.
func (t *eventTranslator) sweepMoves(seq uint64) {
	if t.deferredCount == 0 {
		maps.DeleteFunc(t.moves, func(_ volumeInode, list []recentMove) bool { return list[len(list)-1].readAt <= seq })
	}
}

// formerPaths returns a removal at the paths that its file had before the recent moves of the directories above it.
func (t *eventTranslator) formerPaths(ctx context.Context, change *pathChange) (list []pathChange, err error) {
	if len(t.moves) == 0 || change.Kind != fsapi.ChangeRemove || change.isFormer {
		return nil, nil
	}
	fs, _, err := t.door.opts.Volumes.Volume(t.door.opts.Feed.VolumeName(change.Volume))
	for below := *change; err == nil && below.dir != fsapi.RootIno && len(below.names) <= fsapi.MaxDepth; {
		list = append(list, t.pathsBefore(volumeInode{below.Volume, below.dir}, below)...)
		var name string
		below.dir, name, err = fs.Parent(ctx, below.dir)
		below.names = append([]string{name}, below.names...)
	}
	return list, ifTransient(err)
}

// pathsBefore returns a removal, whose names begin at dir, at the paths that it had before the recent moves of dir.
func (t *eventTranslator) pathsBefore(dir volumeInode, below pathChange) (list []pathChange) {
	if below.isFormer {
		return nil
	}
	for _, m := range t.moves[dir] {
		former := below
		former.dir, former.names, former.isFormer = m.dir, slices.Concat(m.names, below.names), true
		former.removedDirs, former.renamedBucket = len(former.names)-1, m.bucket
		list = append(list, former)
	}
	return list
}

// movedTree reads the objects below a renamed directory.
type movedTree struct {
	t       *eventTranslator
	keys    eventKeys
	kind    fsapi.ChangeKind
	base    objectEvent
	entries int // read so far
}

func (w *movedTree) walk(ctx context.Context, dir fsapi.Ino, names []string) error {
	for after := ""; ; {
		page, err := w.readDir(ctx, dir, after)
		if err != nil {
			return ifTransient(err)
		}
		if w.entries += len(page); w.entries > w.t.limit && w.t.overflow == nil {
			return errBehind
		}
		for _, e := range page {
			after = e.Name
			below := append(slices.Clip(names), e.Name)
			if e.Type == fsapi.TypeDirectory && e.Name != vfs.VersionsName {
				err = w.walk(ctx, e.Ino, below)
			} else if e.Type == fsapi.TypeRegular {
				err = w.add(ctx, dir, e.Ino, below)
			}
			if err != nil {
				return err
			}
		}
		if len(page) < eventsPerCall {
			return nil
		}
	}
}

// readDir returns up to eventsPerCall entries that follow after.
func (w *movedTree) readDir(ctx context.Context, dir fsapi.Ino, after string) (page []fsapi.Dirent, err error) {
	h, err := w.keys.FS.OpenDir(ctx, &fsapi.Cred{Door: fsapi.ParseDoor(doorName), NoAtime: true}, dir)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(ctx, after, "", func(e fsapi.Dirent, _ []byte) bool {
		page = append(page, e)
		return len(page) < eventsPerCall
	})
	return page, err
}

func (w *movedTree) add(ctx context.Context, dir, file fsapi.Ino, names []string) (err error) {
	h := w.base
	if w.kind == fsapi.ChangeRemove {
		h.modeUnknown = true
	} else {
		h.dir = dir
	}
	if h.name, h.object, err = classifyChange(ctx, w.keys, &fsapi.Change{Kind: w.kind, Ino: file}, names); err != nil || h.object == nil {
		return ifTransient(err)
	}
	return w.t.add(h)
}
