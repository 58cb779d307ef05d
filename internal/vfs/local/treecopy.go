package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// CopyProgress reports the progress of a restore or clone.
type CopyProgress struct {
	Visited int64 // source inodes visited
	Changed int64 // inodes created, moved or updated
	Removed int64 // names removed
	// RetainedPaths lists up to maxRetainedPaths paths that retention prevented from changing.
	RetainedPaths []string
}

const maxRetainedPaths = 100

// treeCopy makes a live subtree equal to a subtree of a snapshot, sharing its chunks. It skips whatever is already
// equal, so repeating an interrupted copy resumes it. Files under retention are reported and never changed.
//
// With inPlace, an inode that still exists anywhere below top is moved back instead of recreated, and keeps its number. That takes
// two passes: populateDir puts every entry of the snapshot in place, and only then pruneDir removes the other entries.
type treeCopy struct {
	fs         *FS
	c          *fsapi.Cred
	snapshot   fsapi.SnapshotID
	inPlace    bool
	top        fsapi.Ino // with inPlace, inodes are moved only from below this directory; 0: none is moved
	onProgress func(CopyProgress)

	lastComplete bool // the inode created last already has all its extents
	counts       CopyProgress
	hardLinks    map[fsapi.Ino]fsapi.Ino // maps each hard-linked source inode to its live counterpart
}

// copyPage is how many directory entries are read at a time.
const copyPage = 256

func (t *treeCopy) viewSnapshot(ctx context.Context, fn func(tx *meta.Tx) error) error {
	return t.fs.o.Meta.ViewAt(ctx, t.fs.vol, t.snapshot, fn)
}

// sourceInode reads an inode of the snapshot.
func (t *treeCopy) sourceInode(ctx context.Context, ino fsapi.Ino) (in *meta.Inode, err error) {
	err = t.viewSnapshot(ctx, func(tx *meta.Tx) error {
		in, err = tx.Inode(ino)
		return err
	})
	return in, err
}

func (t *treeCopy) countVisit() {
	if t.counts.Visited++; t.counts.Visited%64 == 0 && t.onProgress != nil {
		t.onProgress(t.counts)
	}
}

// skipIfRetained turns fsapi.Immutable into an entry of RetainedPaths, and returns any other error.
func (t *treeCopy) skipIfRetained(ctx context.Context, dir fsapi.Ino, name string, err error) error {
	if err == nil || fsapi.KindOf(err) != fsapi.Immutable {
		return err
	}
	if len(t.counts.RetainedPaths) < maxRetainedPaths {
		path, perr := vfs.PathOf(ctx, t.fs, dir)
		if perr != nil {
			path = fmt.Sprintf("#%d", dir)
		}
		t.counts.RetainedPaths = append(t.counts.RetainedPaths, strings.TrimSuffix(path, "/")+"/"+name)
	}
	return nil
}

// populateDir is the first pass. It recursively copies every entry of the snapshot's directory src into the live
// directory dir.
func (t *treeCopy) populateDir(ctx context.Context, src, dir fsapi.Ino) error {
	if err := t.restoreBucketFirst(ctx, src, dir); err != nil {
		return err
	}
	for last := ""; ; {
		if err := ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.Interrupted, err, "copy a tree")
		}
		var page []fsapi.Dirent
		err := t.viewSnapshot(ctx, func(tx *meta.Tx) (err error) {
			page, err = tx.ReadDir(src, last, copyPage)
			return err
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			last = page[i].Name
			if src == fsapi.RootIno && last == vfs.VirtualName {
				continue
			}
			if err := t.populateEntry(ctx, dir, &page[i]); err != nil {
				return err
			}
		}
	}
}

// copyEntry makes dir/name equal to the snapshot's inode src, recursively.
func (t *treeCopy) copyEntry(ctx context.Context, dir fsapi.Ino, name string, src fsapi.Ino) error {
	t.countVisit()
	in, err := t.sourceInode(ctx, src)
	if err != nil {
		return err
	}
	t.lastComplete = false
	ino, err := t.ensureEntry(ctx, dir, name, in)
	switch {
	case err != nil:
		return t.skipIfRetained(ctx, dir, name, err)
	case in.Type == fsapi.TypeDirectory:
		return t.populateDir(ctx, src, ino)
	case t.lastComplete:
		return nil
	}
	if err = t.updateFile(ctx, ino, in); err != nil && t.inPlace {
		if live, lookupErr := t.fs.Lookup(ctx, t.c, dir, name); lookupErr == nil && live.Ino != ino {
			return nil // another client has replaced the file, as if after the restore
		}
	}
	return t.skipIfRetained(ctx, dir, name, err)
}

// ensureEntry makes dir/name the live counterpart of in, and returns its number. That is the original inode if it still
// exists, or another of its type.
func (t *treeCopy) ensureEntry(ctx context.Context, dir fsapi.Ino, name string, in *meta.Inode) (fsapi.Ino, error) {
	counterpart := in.Ino
	if in.Nlink > 1 && in.Type != fsapi.TypeDirectory && t.hardLinks[in.Ino] != 0 {
		counterpart = t.hardLinks[in.Ino]
	}
	live, err := t.fs.Lookup(ctx, t.c, dir, name)
	if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
		return 0, err
	}
	occupied := err == nil
	if occupied && live.Ino == counterpart && (t.inPlace || counterpart != in.Ino) {
		return t.recordLink(in, counterpart), nil
	}
	if occupied && live.Type == in.Type {
		if stays, err := t.fs.containsRetained(ctx, &live); err != nil || stays { // it cannot be moved aside, so reuse it
			return live.Ino, err
		}
	}
	survivor, err := t.findSurvivor(ctx, dir, in, counterpart)
	if err != nil {
		return 0, err
	}
	if survivor == nil && occupied {
		ok, err := t.canReuse(ctx, &live, in)
		if err != nil {
			return 0, err
		}
		if ok {
			return t.recordLink(in, live.Ino), nil
		}
	}
	if occupied {
		if err := t.freeName(ctx, dir, name, &live); err != nil {
			return 0, err
		}
	}
	t.counts.Changed++
	ino, err := t.attachInode(ctx, dir, name, in, survivor)
	if err != nil {
		return 0, err
	}
	return t.recordLink(in, ino), nil
}

// recordLink records the live counterpart of a hard-linked inode, and returns ino.
func (t *treeCopy) recordLink(in *meta.Inode, ino fsapi.Ino) fsapi.Ino {
	if in.Nlink > 1 && in.Type != fsapi.TypeDirectory {
		t.hardLinks[in.Ino] = ino
	}
	return ino
}

// findSurvivor returns the live inode that can be moved or linked into dir for in: the counterpart of an earlier hard
// link, or the original inode. It returns nil if there is none.
func (t *treeCopy) findSurvivor(ctx context.Context, dir fsapi.Ino, in *meta.Inode, counterpart fsapi.Ino) (found *meta.Inode, err error) {
	if counterpart == in.Ino && !t.inPlace {
		return nil, nil
	}
	err = t.fs.view(ctx, func(tx *meta.Tx) error {
		live, err := tx.Inode(counterpart)
		if err != nil {
			if fsapi.KindOf(err) == fsapi.Stale {
				return nil
			}
			return err
		}
		if live.Nlink == 0 || live.Type != in.Type {
			return nil
		}
		if counterpart != in.Ino {
			found = live
			return nil
		}
		if t.top == 0 {
			return nil
		}
		below, err := tx.IsAncestor(t.top, live.Parent)
		if err != nil || !below {
			return err
		}
		if live.Type == fsapi.TypeDirectory {
			// A directory cannot move below itself.
			if above, err := tx.IsAncestor(live.Ino, dir); err != nil || above {
				return err
			}
			// A directory with a retained file cannot move, so it is recreated.
			if errors.Is(tx.CheckMutableBelow(live.Ino), fsapi.Immutable) {
				return nil
			}
		}
		found = live
		return nil
	})
	if err != nil {
		return nil, err
	}
	return t.outsideHistory(ctx, found)
}

// canReuse reports whether the inode that now has the name can become the counterpart of in. It must have the same
// type, have no unrelated hard link, and not be needed elsewhere in the snapshot.
func (t *treeCopy) canReuse(ctx context.Context, live *fsapi.Attr, in *meta.Inode) (bool, error) {
	isDir := live.Type == fsapi.TypeDirectory
	if live.Type != in.Type || !isDir && live.Type != fsapi.TypeRegular {
		return false, nil
	}
	if !isDir && (live.Nlink > 1 && in.Nlink == 1 || in.Nlink > 1 && t.hardLinks[in.Ino] != 0) {
		return false, nil
	}
	// Files of one batch share a content stamp. Versioning, ETags and stable handles would all miss the overwrite.
	if !isDir && live.HasContent(in.ContentStamp()) {
		if isCopy, err := t.isEarlierCopy(ctx, live, in); err != nil || !isCopy {
			return false, err
		}
	}
	if !t.inPlace || t.top == 0 {
		return true, nil
	}
	needed, err := t.linkedInSnapshot(ctx, live.Ino)
	return !needed, err
}

// isEarlierCopy reports whether a live file has the extents that createCopy gives to a copy of in.
func (t *treeCopy) isEarlierCopy(ctx context.Context, live *fsapi.Attr, in *meta.Inode) (is bool, err error) {
	err = t.fs.view(ctx, func(tx *meta.Tx) error {
		snap, err := tx.AtSnapshot(t.snapshot)
		if err != nil {
			return err
		}
		wanted, errWanted := snap.Extents(in.Ino, 0, fsapi.MaxFileSize, extentsPerTx)
		current, errCurrent := tx.Extents(live.Ino, 0, fsapi.MaxFileSize, extentsPerTx)
		is = slices.EqualFunc(wanted, current, sameExtent) && (live.Size == in.Size || len(wanted) == extentsPerTx)
		return cmp.Or(errWanted, errCurrent)
	})
	return is, err
}

// linkedInSnapshot reports whether a live inode has a name in the snapshot.
func (t *treeCopy) linkedInSnapshot(ctx context.Context, ino fsapi.Ino) (bool, error) {
	in, err := t.sourceInode(ctx, ino)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Stale {
			return false, nil
		}
		return false, err
	}
	return in.Nlink > 0, nil
}

// freeName makes a name available. An inode that the snapshot needs elsewhere, or a directory that may contain one,
// gets a temporary name. Anything else is removed.
func (t *treeCopy) freeName(ctx context.Context, dir fsapi.Ino, name string, live *fsapi.Attr) error {
	needed := t.inPlace && t.top != 0
	if needed && live.Type != fsapi.TypeDirectory {
		var err error
		if needed, err = t.linkedInSnapshot(ctx, live.Ino); err != nil {
			return err
		}
	}
	if !needed {
		return t.removeTree(ctx, dir, name, live)
	}
	aside := fmt.Sprintf(fsapi.TempPrefix+"restore-%d-%d", live.Ino, t.counts.Visited)
	return t.fs.Rename(ctx, t.c, dir, name, dir, aside, vfs.RenameNoReplace)
}

// removeTree removes a name with everything below it.
func (t *treeCopy) removeTree(ctx context.Context, dir fsapi.Ino, name string, live *fsapi.Attr) error {
	if history, err := t.isHistory(ctx, dir, &fsapi.Dirent{Name: name, Attr: *live}); err != nil || history {
		return err
	}
	if live.Type != fsapi.TypeDirectory {
		t.counts.Removed++
		return t.fs.Unlink(ctx, t.c, dir, name)
	}
	for last := ""; ; {
		page, err := t.readLiveDir(ctx, live.Ino, last)
		if err != nil {
			return err
		}
		if len(page) == 0 {
			t.counts.Removed++
			return t.rmdir(ctx, dir, name, live.Ino)
		}
		for i := range page {
			last = page[i].Name
			if err := t.removeTree(ctx, live.Ino, last, &page[i].Attr); err != nil {
				return err
			}
		}
	}
}

// readLiveDir returns a page of the entries after last.
func (t *treeCopy) readLiveDir(ctx context.Context, dir fsapi.Ino, last string) (page []fsapi.Dirent, err error) {
	if err := ctx.Err(); err != nil {
		return nil, fsapi.Wrap(fsapi.Interrupted, err, "copy a tree")
	}
	err = t.fs.view(ctx, func(tx *meta.Tx) error {
		page, err = tx.ReadDir(dir, last, copyPage)
		return err
	})
	return page, err
}

// attachInode gives the unused name dir/name to the counterpart of in: the survivor if there is one, else the original
// from the trash, else a new inode.
func (t *treeCopy) attachInode(ctx context.Context, dir fsapi.Ino, name string, in, survivor *meta.Inode) (fsapi.Ino, error) {
	switch {
	case survivor != nil && (survivor.Ino != in.Ino || in.Nlink > 1 && in.Type != fsapi.TypeDirectory):
		_, err := t.fs.Link(ctx, t.c, survivor.Ino, dir, name)
		return survivor.Ino, err
	case survivor != nil:
		return survivor.Ino, t.fs.Rename(ctx, t.c, survivor.Parent, survivor.Name, dir, name, vfs.RenameNoReplace)
	}
	if t.inPlace {
		restored, err := t.restoreFromTrash(ctx, dir, name, in)
		if err != nil || restored {
			return in.Ino, err
		}
	}
	return t.createCopy(ctx, dir, name, in)
}

// restoreFromTrash brings an inode back from the trash, if it is there.
func (t *treeCopy) restoreFromTrash(ctx context.Context, dir fsapi.Ino, name string, in *meta.Inode) (bool, error) {
	n, err := t.fs.names.pinNode(ctx, in.Ino)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Stale {
			return false, nil
		}
		return false, err
	}
	defer n.unpin()
	if n.flags()&meta.Trashed == 0 || n.typ != in.Type {
		return false, nil
	}
	err = t.fs.relinkInode(ctx, t.c, n, dir, name)
	if fsapi.KindOf(err) == fsapi.NotExist && err != nil {
		return false, nil // it has just expired
	}
	return err == nil, err
}

// createCopy creates an inode like in, with as many of its extents as one transaction takes.
func (t *treeCopy) createCopy(ctx context.Context, dir fsapi.Ino, name string, in *meta.Inode) (fsapi.Ino, error) {
	fs := t.fs
	d, err := fs.dirForChange(ctx, t.c, dir, name)
	if err != nil {
		return 0, err
	}
	defer d.unpin()
	if hasDeletedDir(ctx, fs, t.c, d, name) {
		a, err := fs.Mknod(ctx, t.c, dir, name, vfs.NewNode{Type: in.Type, Mode: in.Mode, Target: in.Target})
		return a.Ino, err
	}
	m := fs.newMutation(ctx, t.c, vfs.OpMknod)
	defer m.close()
	m.willChange(d)
	var ino fsapi.Ino
	err = m.run(func(x *txOp) error {
		parent, err := x.loadDir(dir)
		if err != nil {
			return err
		}
		x.tx.AllowAnyDepth()
		created, err := x.createInode(parent, name, meta.NewInode{
			Type: in.Type, Mode: in.Mode, Uid: in.Uid, Gid: in.Gid, Rdev: in.Rdev, Target: in.Target,
		})
		if err != nil {
			return err
		}
		ino = created.Ino
		if x.notifyCreate(parent, name, created); in.Type == fsapi.TypeDirectory {
			return nil
		}
		snap, err := x.tx.AtSnapshot(t.snapshot)
		if err != nil {
			return err
		}
		if _, err := t.copyAttrs(x.tx, snap, created, in); err != nil {
			return err
		}
		end, err := cloneExtents(x.tx, snap, created, in, 0)
		t.lastComplete = end == fsapi.MaxFileSize
		if err == nil && (t.lastComplete || !isPartialCopy(&created.Attr, &in.Attr)) { // else see pendingRetention
			if err = x.scheduleRetention(parent, created); err == nil && t.inPlace {
				err = x.versions.scheduleRetention(parent, name, created)
			}
		}
		if err != nil {
			return err
		}
		return x.tx.SetInode(created)
	})
	return ino, err
}

// cloneExtents replaces a bounded number of the live file's extents, starting at from, with those of the source, and
// adjusts its size. It returns the offset reached, or fsapi.MaxFileSize when done.
func cloneExtents(tx, snap *meta.Tx, live, source *meta.Inode, from int64) (end int64, err error) {
	if source.Type != fsapi.TypeRegular {
		return fsapi.MaxFileSize, nil
	}
	wanted, err := snap.Extents(source.Ino, from, fsapi.MaxFileSize, extentsPerTx)
	if err != nil {
		return from, err
	}
	current, err := tx.Extents(live.Ino, from, fsapi.MaxFileSize, extentsPerTx)
	if err != nil {
		return from, err
	}
	end = fsapi.MaxFileSize
	for _, list := range [][]fsapi.Extent{wanted, current} {
		if len(list) == extentsPerTx {
			end = min(end, list[extentsPerTx-1].End())
		}
	}
	wanted, current = clipAndShift(wanted, from, end, 0), clipAndShift(current, from, end, 0)
	if !slices.EqualFunc(wanted, current, sameExtent) {
		if err := tx.SetExtents(live, from, end, wanted); err != nil {
			return from, err
		}
	}
	live.Size = source.Size
	if end < fsapi.MaxFileSize {
		live.Size = min(source.Size, end)
	}
	return end, nil
}

// sameExtent reports whether two extents map the same range of the same chunk, wherever that is stored.
func sameExtent(a, b fsapi.Extent) bool {
	return a.Off == b.Off && a.Len == b.Len && a.Kind == b.Kind && a.Chunk == b.Chunk && a.ChunkOff == b.ChunkOff && a.ChunkLen == b.ChunkLen
}

// updateFile gives a live non-directory the content and attributes of an inode of the snapshot.
func (t *treeCopy) updateFile(ctx context.Context, ino fsapi.Ino, source *meta.Inode) error {
	n, err := t.fs.names.pinNode(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	if n.unchangedSince(source) {
		return t.fs.endLossByRestore(ctx, n, t.snapshot)
	}
	if err := t.fs.claims.beginUse(ctx, t.c, n, fileUse{changes: true}); err != nil { // no share reservation keeps an administrator from restoring
		return err
	}
	defer n.endUse()
	n.addWriter()
	defer n.removeWriter()
	var version versionGuard
	return t.fs.retryWrite(ctx, t.c, n, &version, func(ctx context.Context) error { return t.tryUpdateFile(ctx, n, &version, source) })
}

// isPartialCopy reports whether live looks like a copy of source that createCopy has begun and nobody has finished.
func isPartialCopy(live, source *fsapi.Attr) bool {
	return live.Type == fsapi.TypeRegular && live.Ino != source.Ino && live.HasContent(source.ContentStamp()) &&
		(live.Size < source.Size || live.Used < source.Used)
}

// pendingRetention returns the automatic retention that n is to be queued for once it is complete. Queued earlier,
// a file that was interrupted would be locked as it is.
func (t *treeCopy) pendingRetention(ctx context.Context, n *node, source *meta.Inode) (policy.Retention, error) {
	if t.inPlace && isPartialCopy(new(n.attr()), &source.Attr) {
		return t.fs.defaultRetention(ctx, n)
	}
	if t.inPlace || n.typ != fsapi.TypeRegular {
		return policy.Retention{}, nil
	}
	p, err := t.fs.inherited.policyOf(ctx, n) // a bucket's default retention begins in renameIntoPlace
	if err != nil {
		return policy.Retention{}, err
	}
	return p.Retention, nil
}

func (t *treeCopy) tryUpdateFile(ctx context.Context, n *node, g *versionGuard, source *meta.Inode) error {
	n.io.Lock()
	defer n.io.Unlock()
	if a := n.attr(); !a.HasContent(source.ContentStamp()) { // else it is the snapshot's version, or a partial restore of it
		if err := g.check(ctx, t.fs, t.c, n); err != nil {
			return err
		}
	}
	retention, err := t.pendingRetention(ctx, n, source)
	if err != nil {
		return err
	}
	if err := t.fs.syncOtherSessionLocked(ctx, n, t.c.Call.Session); err != nil {
		return err
	}
	if err := flushInterruptibly(ctx, &t.fs.writeback, n); err != nil {
		return err
	}
	changed := false
	for from := int64(0); from < fsapi.MaxFileSize; {
		end := from
		did, err := t.updateInode(ctx, n, func(tx, snap *meta.Tx, in *meta.Inode) (bool, error) {
			before, size := in.Change, in.Size
			var err error
			if end, err = cloneExtents(tx, snap, in, source, from); err != nil {
				return false, err
			}
			attrsChanged := false
			if end == fsapi.MaxFileSize {
				if attrsChanged, err = t.copyAttrs(tx, snap, in, source); err == nil && retention.On() {
					return true, tx.AddAutoCommit(meta.AutoCommit{Ino: in.Ino, Due: t.fs.o.Meta.Ages().Trusted.Add(retention.Grace)})
				}
			}
			return attrsChanged || in.Change != before || in.Size != size, err
		})
		if err != nil {
			return err
		}
		changed, from = changed || did, end
	}
	if changed {
		t.counts.Changed++
		t.fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: source.Type, Len: -1, Door: t.c.Door.Name})
	}
	return t.fs.endLossByRestore(ctx, n, t.snapshot)
}

// unchangedSince reports whether n is certainly equal to its state in the snapshot. Times alone do not prove that:
// clocks are coarse and can be set back.
func (n *node) unchangedSince(source *meta.Inode) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	a, b := &n.in.Attr, &source.Attr
	return a.Ino == b.Ino && a.Change == b.Change && n.data == nil && len(n.staged) == 0 && n.dirtyAttrs&^attrAtime == 0 && len(n.flushes) == 0 && n.in.Flags == source.Flags &&
		a.Ctime.Equal(b.Ctime) && a.Mtime.Equal(b.Mtime) && a.Size == b.Size && a.Used == b.Used && a.Mode == b.Mode && a.Nlink == b.Nlink
}

// updateInode commits fn's changes to a live inode, and reports whether there were any.
func (t *treeCopy) updateInode(ctx context.Context, n *node, fn func(tx, snap *meta.Tx, in *meta.Inode) (bool, error)) (bool, error) {
	fs := t.fs
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	n.ns.Lock()
	defer n.ns.Unlock()
	if n.isGone() {
		return false, errGone(n.ino)
	}
	if err := fs.checkContentChange(ctx, t.c, n, diskReplace); err != nil {
		return false, err
	}
	var stored *meta.Inode
	event := fsapi.Change{Kind: fsapi.ChangeAttr, Ino: n.ino, Type: n.typ, Door: t.c.Door.Name}
	logged := event
	if n.typ == fsapi.TypeRegular { // readers of the log must know that its bytes may differ
		logged.Kind, logged.Len = fsapi.ChangeContent, -1
	}
	seq, err := fs.update(func(tx *meta.Tx) error {
		tx.SetCaller(t.c)
		in, err := n.loadForUpdate(tx)
		if err != nil {
			return err
		}
		snap, err := tx.AtSnapshot(t.snapshot)
		if err != nil {
			return err
		}
		changed, err := fn(tx, snap, in)
		if err != nil {
			return err
		}
		if !changed {
			return errRollback
		}
		stored = in
		fs.logChange(tx, logged)
		return tx.SetInode(in)
	})
	if errors.Is(err, errRollback) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	n.mu.Lock()
	n.dirtyAttrs &^= attrAtime
	n.installLocked(stored, seq)
	n.versionSeq.Add(1)
	n.extents.clear()
	n.acl = nil
	n.noCapability.Store(false)
	n.mu.Unlock()
	fs.inherited.policies.gen.Add(1)
	fs.notify(event)
	return true, nil
}

// copyAttrs gives an inode the attributes, extended attributes and policy of one
// of the snapshot, and reports whether it differed.
func (t *treeCopy) copyAttrs(tx, snap *meta.Tx, in, source *meta.Inode) (changed bool, err error) {
	if in.Mode != source.Mode || in.Uid != source.Uid || in.Gid != source.Gid || in.Rdev != source.Rdev || in.Skew != source.Skew || !in.Mtime.Equal(source.Mtime) {
		changed = true
	}
	xattrsChanged, err := t.copyXattrs(tx, snap, in, source)
	if err != nil {
		return false, err
	}
	own, err := snap.Policy(source.Ino)
	if err != nil {
		return false, err
	}
	have, err := tx.Policy(in.Ino)
	if err != nil {
		return false, err
	}
	if t.inPlace && !own.Equal(have) && (in.Ino == source.Ino || !have.Equal(policy.Policy{})) { // one that was recreated has nothing to lose
		if own, err = keepProtection(tx, in, have, own); err != nil {
			return false, err
		}
	}
	if !own.Equal(have) {
		changed = true
		set := (*meta.Tx).SetPolicy
		if len(have.Copies) > 0 { // this may end a grace period; a new inode has none
			set = meta.ChangePolicy
		}
		if err := set(tx, in, own); err != nil {
			return false, err
		}
	}
	in.Mode, in.Uid, in.Gid, in.Rdev = source.Mode, source.Uid, source.Gid, source.Rdev
	in.Atime, in.Mtime, in.Skew, in.Ctime = source.Atime, source.Mtime, source.Skew, tx.Now()
	return changed || xattrsChanged, nil
}

// keepProtection returns next, which is to replace the own policy have of an inode, with the keys of have wherever next
// would protect less (D25). Whoever goes back to older files must not lose the bucket that was added since.
func keepProtection(tx *meta.Tx, in *meta.Inode, have, next policy.Policy) (policy.Policy, error) {
	above, err := meta.PolicyAbove(tx, in)
	if err != nil {
		return next, err
	}
	above = above.Or(policy.Default())
	from, to := have.Or(above), next.Or(above)
	if len(policy.Uncovered(from.Copies, to.Copies)) > 0 {
		next.Copies = have.Copies
	}
	if len(policy.Weakened(from, to)) > 0 {
		next.Trash, next.Retention, next.Ack = have.Trash, have.Retention, have.Ack
	}
	return next, nil
}

// copyXattrs makes the extended attributes equal, except retention and S3 versioning.
func (t *treeCopy) copyXattrs(tx, snap *meta.Tx, in, source *meta.Inode) (changed bool, err error) {
	wanted, err := snap.Xattrs(source.Ino)
	if err != nil {
		return false, err
	}
	current, err := tx.Xattrs(in.Ino)
	if err != nil {
		return false, err
	}
	for _, name := range current {
		protects := name == disk.ExclusiveXattr // a restore lowers no protection (D25)
		if slices.Contains(wanted, name) || protects || !isRestorableXattr(tx, in, name) {
			continue
		}
		changed = true
		if err := tx.RemoveXattr(in, name); err != nil {
			return false, err
		}
	}
	for _, name := range wanted {
		if !isRestorableXattr(tx, in, name) {
			continue
		}
		value, err := snap.Xattr(source.Ino, name)
		if err != nil {
			return false, err
		}
		if slices.Contains(current, name) {
			have, err := tx.Xattr(in.Ino, name)
			if err != nil {
				return false, err
			}
			if bytes.Equal(have, value) {
				continue
			}
		}
		changed = true
		if err := tx.CopyXattr(in, name, value); err != nil {
			return false, err
		}
	}
	return changed, nil
}

// pruneDir is the second pass. It recursively removes the entries that the snapshot lacks, and sets the attributes of
// directories.
func (t *treeCopy) pruneDir(ctx context.Context, src, dir fsapi.Ino) error {
	for last := ""; ; {
		page, err := t.readLiveDir(ctx, dir, last)
		if err != nil {
			return err
		}
		if len(page) == 0 {
			return t.copyDirAttrs(ctx, src, dir)
		}
		for i := range page {
			e := &page[i]
			if last = e.Name; dir == fsapi.RootIno && last == vfs.VirtualName {
				continue
			}
			if err := t.pruneEntry(ctx, src, dir, e); err != nil {
				return err
			}
		}
	}
}

func (t *treeCopy) pruneEntry(ctx context.Context, src, dir fsapi.Ino, e *fsapi.Dirent) error {
	if history, err := t.isHistory(ctx, dir, e); err != nil || history {
		return err
	}
	source, err := t.lookupInSnapshot(ctx, src, dir, e.Name)
	switch {
	case err != nil && fsapi.KindOf(err) == fsapi.NotExist: // or left by an interrupted copy of another snapshot
		return t.skipIfRetained(ctx, dir, e.Name, t.removeTree(ctx, dir, e.Name, &e.Attr))
	case err != nil:
		return err
	case source.Type == fsapi.TypeDirectory && e.Type == fsapi.TypeDirectory:
		return t.pruneDir(ctx, source.Ino, e.Ino)
	}
	return nil
}

func (t *treeCopy) copyDirAttrs(ctx context.Context, src, dir fsapi.Ino) error {
	source, err := t.sourceInode(ctx, src)
	if err != nil {
		return err
	}
	n, err := t.fs.names.pinDir(ctx, dir)
	if err != nil {
		return err
	}
	defer n.unpin()
	_, err = t.updateInode(ctx, n, func(tx, snap *meta.Tx, in *meta.Inode) (bool, error) { return t.copyAttrs(tx, snap, in, source) })
	return err
}

// copyDir runs both passes.
func (t *treeCopy) copyDir(ctx context.Context, src, dir fsapi.Ino) error {
	if t.hardLinks == nil {
		t.hardLinks = map[fsapi.Ino]fsapi.Ino{}
	}
	if err := t.populateDir(ctx, src, dir); err != nil {
		return err
	}
	return t.pruneDir(ctx, src, dir)
}
