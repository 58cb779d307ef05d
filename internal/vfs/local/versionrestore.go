package local

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A snapshot restore in a versioned bucket is an ordinary write: it preserves the versions that it replaces and never
// removes history. Noncurrent versions that only the snapshot has are added back. A copy into such a bucket has
// different keys, so it brings no history.

// liveZone returns the zone of an inode in the live volume.
func (t *treeCopy) liveZone(ctx context.Context, ino fsapi.Ino) (zone, error) {
	n, err := t.fs.names.pinNode(ctx, ino)
	if err != nil {
		return zone{}, err
	}
	defer n.unpin()
	return t.fs.inherited.zoneAt(ctx, n)
}

// isHistory reports whether an entry, live or of the snapshot, is history in a live directory.
func (t *treeCopy) isHistory(ctx context.Context, dir fsapi.Ino, e *fsapi.Dirent) (bool, error) {
	if e.Attr.Rdev == 0 && e.Name != vfs.VersionsName {
		return false, nil
	}
	z, err := t.liveZone(ctx, dir)
	return z.isHistoryEntry(e), err
}

// restoreBucketFirst restores the settings of a bucket with a default retention before its objects, so that they get it.
// Other directories get their attributes last.
func (t *treeCopy) restoreBucketFirst(ctx context.Context, src, dir fsapi.Ino) error {
	if !t.inPlace {
		return nil
	}
	var then zone
	err := t.viewSnapshot(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(src)
		if err == nil {
			then, err = readBucket(tx, in)
		}
		return err
	})
	if err != nil || !then.hasDefaultRetention() {
		return err
	}
	if now, err := t.liveZone(ctx, dir); err != nil || now.bucket != nil {
		return err
	}
	return t.copyDirAttrs(ctx, src, dir)
}

// populateEntry restores or copies one entry of the snapshot, in the first pass.
func (t *treeCopy) populateEntry(ctx context.Context, dir fsapi.Ino, e *fsapi.Dirent) error {
	history, err := t.isHistory(ctx, dir, e)
	switch {
	case err != nil || history && !t.inPlace:
		return err
	case history:
		return t.addHistory(ctx, dir, e)
	}
	return t.copyEntry(ctx, dir, e.Name, e.Ino)
}

// withoutVersioning returns credentials with which the server copies files as they are, and creates no versions. Other callers
// keep their role.
func withoutVersioning(c *fsapi.Cred) *fsapi.Cred {
	cred := *c
	if c.Door.Role == fsapi.RoleServer {
		cred.Door.Role = fsapi.RoleVersionOwner
	}
	return &cred
}

// addHistory recursively copies the parts of a snapshot's history entry that the live directory lacks.
func (t *treeCopy) addHistory(ctx context.Context, dir fsapi.Ino, e *fsapi.Dirent) error {
	live, err := t.fs.Lookup(ctx, withoutVersioning(t.c), dir, e.Name)
	missing := fsapi.KindOf(err) == fsapi.NotExist
	if err == nil && isPartialCopy(&live, &e.Attr) { // of an interrupted restore
		missing, err = t.isEarlierCopy(ctx, &live, &meta.Inode{Attr: e.Attr})
	}
	if missing {
		plain := &treeCopy{fs: t.fs, c: withoutVersioning(t.c), snapshot: t.snapshot, inPlace: true, hardLinks: map[fsapi.Ino]fsapi.Ino{}}
		err = plain.copyEntry(ctx, dir, e.Name, e.Ino)
		t.counts.Changed += plain.counts.Changed
		return err
	}
	for last := ""; err == nil && live.Type == fsapi.TypeDirectory && e.Type == fsapi.TypeDirectory; {
		var page []fsapi.Dirent
		err = t.viewSnapshot(ctx, func(tx *meta.Tx) (err error) {
			page, err = tx.ReadDir(e.Ino, last, copyPage)
			return err
		})
		if len(page) == 0 {
			break
		}
		for i := 0; err == nil && i < len(page); i++ {
			last, err = page[i].Name, t.addHistory(ctx, live.Ino, &page[i])
		}
	}
	return err
}

// outsideHistory returns in, or nil if it is now a noncurrent version, so that the restore copies it instead of moving
// it back.
func (t *treeCopy) outsideHistory(ctx context.Context, in *meta.Inode) (*meta.Inode, error) {
	if in == nil {
		return in, nil
	}
	z, err := t.liveZone(ctx, in.Ino)
	if z.inHistory {
		in = nil
	}
	return in, err
}

// rmdir removes a directory. A bucket that holds old versions stays, and is reported as retained files are.
func (t *treeCopy) rmdir(ctx context.Context, dir fsapi.Ino, name string, ino fsapi.Ino) error {
	err := t.fs.Rmdir(ctx, t.c, dir, name)
	if fsapi.KindOf(err) == fsapi.NotEmpty {
		if z, zerr := t.liveZone(ctx, ino); zerr == nil && z.bucket != nil {
			return fsapi.Errorf(fsapi.Immutable, "%q holds old versions: delete them through S3", name)
		}
	}
	return err
}

// isRestorableXattr reports whether a restore sets an extended attribute of a live inode as the snapshot
// has it. Retention and versioning outlast it.
func isRestorableXattr(tx *meta.Tx, in *meta.Inode, name string) bool {
	if name != vfs.BucketXattr {
		return name != fsapi.RetentionXattr && !isDiskRecord(name)
	}
	z, err := readBucket(tx, in)
	return err == nil && z.bucket == nil
}

// lookupInSnapshot looks up name in src, the snapshot's counterpart of the live directory dir. It returns fsapi.NotExist for
// history and deleted directories too.
func (t *treeCopy) lookupInSnapshot(ctx context.Context, src, dir fsapi.Ino, name string) (old *meta.Inode, err error) {
	err = t.viewSnapshot(ctx, func(tx *meta.Tx) (err error) {
		old, err = tx.Lookup(src, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	if history, err := t.isHistory(ctx, dir, &fsapi.Dirent{Name: name, Attr: old.Attr}); err != nil || history {
		return nil, cmp.Or(err, meta.ErrMissing(src, name))
	}
	return old, nil
}

// renameIntoPlace renames a finished copy from its temporary name part. Its files become versions only now.
func (t *treeCopy) renameIntoPlace(ctx context.Context, dir fsapi.Ino, part, name string) error {
	z, err := t.liveZone(ctx, dir)
	if err != nil {
		return err
	}
	// Retention may have begun for the first files of a slow copy. It is meant for their final paths.
	m := t.fs.newMutation(ctx, t.c, vfs.OpRename)
	defer m.close()
	m.op.MayMoveRetained = true
	return m.run(func(x *txOp) error {
		d, in, err := x.lookupExisting(dir, part)
		if err != nil {
			return err
		}
		if old, err := x.lookup(d, name); err != nil || old != nil {
			return cmp.Or(err, errExist(name))
		}
		if z.bucket == nil {
			return x.renameEntry(d, part, in, d, name, nil)
		}
		return x.versions.renameFrom(objectKey{}, d, part, in, d, name, nil)
	})
}
