package local

import (
	"cmp"
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// This file decides which content that a mount wrote is a version (V1 in versionzone.go). A mount does not say when a
// file is complete, so a save is all that it writes from one open for writing, or one truncation to zero, to the next.
//
// A save whose id S3 has shown to a client (objectmeta.Record.Shown) is always preserved. Any other is not if it is empty,
// temporary or one of too many, or if its clone does not fit a quota or one transaction.

const (
	// temporaryFor is how long after its last change a file without history counts as a program's temporary file.
	temporaryFor = time.Minute
	// maxTemporaryAge keeps a chmod, or the removal of another link, from making an old file count as one.
	maxTemporaryAge = 24 * time.Hour

	// A key that has got burstSaves versions within burstPeriod keeps one save per throttledInterval. Otherwise a log
	// that is opened for each line would be kept once for each line.
	burstSaves        = 30
	burstPeriod       = time.Hour
	throttledInterval = time.Minute

	// savePause ends a shown save of a file that stays open, such as a database.
	savePause = time.Minute
)

// keepsSave reports whether z preserves content with the record rec that a mount wrote.
func (z zone) keepsSave(rec *objectmeta.Record) bool {
	return z.hasKeys() && !z.inTemp && (!z.bucket.suspended() || rec.Version != "")
}

// isSavedVersion reports whether a mount must preserve what a mount wrote at k. leaves means that the file is removed
// or renamed away, rather than replaced. k.dir may be nil if k has no history.
func (v *versionTx) isSavedVersion(k objectKey, in *meta.Inode, leaves bool) (bool, error) {
	if v.role != fsapi.RoleMount || !k.hasKeys() || in.Type != fsapi.TypeRegular {
		return false, nil
	}
	rec, err := readObjectRecord(v.txOp.tx, in)
	if err != nil || !k.keepsSave(&rec) {
		return false, err
	}
	if rec.Shown || leaves && v.txOp.m.dropsSave {
		return rec.Shown, nil
	}
	a := v.txOp.visibleAttr(v.txOp.trackInode(in))
	if a.Size == 0 {
		return false, nil
	}
	var history *meta.Inode
	if k.dir != nil {
		if history, err = v.historyDir(k, false, nil); err != nil {
			return false, err
		}
	}
	isRecent := func(t time.Time, d time.Duration) bool { return v.txOp.tx.Now().Sub(t).Abs() < d }
	if history == nil {
		return !leaves || !isRecent(a.Ctime, temporaryFor) || !isRecent(a.Btime, maxTemporaryAge), nil
	}
	recent, within := 0, throttledInterval
	err = v.forEachEntry(history, "", func(e *fsapi.Dirent) (bool, error) {
		if !isRecent(e.Attr.Ctime, within) { // when it entered history
			return false, nil
		}
		recent, within = recent+1, burstPeriod
		return recent < burstSaves, nil
	})
	return recent < burstSaves, err
}

// needsNewVersion reports whether c must call versionGuard.preserve before it changes n, whose
// primary name is in z. midSave means that a mount has begun its save.
func (i *inheritance) needsNewVersion(ctx context.Context, z zone, n *node, c *fsapi.Cred, midSave bool) (needs bool, err error) {
	a, r := n.attr(), c.Door.Role
	if a.Nlink > 1 && !midSave {
		return i.hasLinkIn(ctx, n, zone.hasKeys)
	}
	if !z.hasKeys() && a.Nlink <= 1 {
		return false, nil
	}
	paused := i.now().Sub(a.Mtime).Abs() >= savePause
	if !z.hasKeys() && !paused {
		return false, nil
	}
	var rec objectmeta.Record
	err = i.view(ctx, func(tx *meta.Tx) error {
		in, err := n.loadStored(tx)
		if err != nil {
			return err
		}
		if needs, err = z.isVersion(tx, in, r); err != nil || needs || r != fsapi.RoleMount {
			return err
		}
		rec, err = readObjectRecord(tx, in)
		ended := !midSave && a.Size > 0
		if rec.Shown {
			ended = !midSave || paused
		}
		needs = z.keepsSave(&rec) && (!rec.IsEditedInPlace() || ended && !replaysSave(&c.Call.Write, &rec))
		return err
	})
	if fsapi.KindOf(err) == fsapi.Stale { // removed meanwhile
		return false, nil
	}
	if err == nil && !z.hasKeys() && rec.Shown { // under another name
		return i.hasLinkIn(ctx, n, func(z zone) bool { return z.keepsSave(&rec) })
	}
	return needs, err
}

// beforeExchange preserves the saves of two files that are about to exchange their names.
func (v *versionTx) beforeExchange(files ...keyFile) error {
	for _, f := range files {
		k, err := v.keyOf(f.dir, f.name)
		if err != nil {
			return err
		}
		saved, err := v.isSavedVersion(k, f.in, true)
		if err == nil && saved {
			err = v.beforeOverwrite(linkName{f.dir.Ino, f.name}, f.in)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// markShown stores objectmeta.Record.Shown, and nothing else, in the record of a save. A client's read causes that, so
// retention does not prevent it, and backup programs see no new ctime.
func markShown(x *txOp, in *meta.Inode, rec objectmeta.Record) error {
	rec.Shown = true
	value, err := rec.Encode()
	if err != nil {
		return err
	}
	x.requestQuiesce(in)
	ctime := in.Ctime
	if err := x.tx.SetXattrRetained(in, vfs.ObjectXattr, value); err != nil {
		return err
	}
	in.Ctime = ctime
	return x.storeInode(in, fsapi.ChangeAttr)
}

// onlyShows returns the stored record of a file if S3's change of it does nothing but set Shown.
func onlyShows(x *txOp, in *meta.Inode, ch *xattrChange) (rec objectmeta.Record, ok bool) {
	if ch.name != vfs.ObjectXattr || x.versions.role != fsapi.RoleVersionOwner || x.c.Uid != 0 {
		return rec, false
	}
	next := objectmeta.Parse(ch.value)
	if !next.Shown {
		return rec, false
	}
	rec, err := readObjectRecord(x.tx, in)
	next.Shown, rec.Stamp = false, cmp.Or(rec.Stamp, objectmeta.NoContent)
	return rec, err == nil && rec.Equal(&next)
}

// replaysSave reports whether w is the replay of a change that began the version with the record rec, or preceded it. Otherwise
// the failover may have lost the transaction that preserved the previous save.
func replaysSave(w *fsapi.WriteSeq, rec *objectmeta.Record) bool {
	return w.IsReplay() && w.AckedAt.Before(rec.CurrentSince.Add(time.Second))
}

// hasLinkIn reports whether any name of a hard-linked file is in a zone that matches.
func (i *inheritance) hasLinkIn(ctx context.Context, n *node, matches func(zone) bool) (bool, error) {
	var names []linkName
	err := i.view(ctx, func(tx *meta.Tx) (err error) {
		names, err = linkNames(tx, n.ino)
		return err
	})
	if err != nil {
		return false, err
	}
	for _, at := range names {
		d, err := i.names.pinNode(ctx, at.dir)
		if fsapi.KindOf(err) == fsapi.Stale { // the file has left it meanwhile
			continue
		}
		if err != nil {
			return false, err
		}
		z, err := i.zoneOf(ctx, d)
		if d.unpin(); err != nil || matches(z.child(at.name)) {
			return err == nil, err
		}
	}
	return false, nil
}

// linkNames returns all names of a hard-linked file.
func linkNames(tx *meta.Tx, ino fsapi.Ino) (names []linkName, err error) {
	err = tx.Links(ino, func(dir fsapi.Ino, name string) bool {
		names = append(names, linkName{dir, name})
		return true
	})
	return names, err
}

// checkNotEncrypted refuses a change of a part of an SSE-C object, which could then never be decrypted again.
func checkNotEncrypted(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	if !isHistoryProtected(c.Door.Role) || n.flags()&meta.HasXattr == 0 {
		return nil
	}
	return fs.view(ctx, func(tx *meta.Tx) error {
		value, err := tx.CachedXattr(n.ino, vfs.ObjectXattr)
		if fsapi.KindOf(err) == fsapi.NoAttr {
			return nil
		}
		if rec := objectmeta.Parse(value); rec.IsSSEC() && rec.Describes(new(n.attr())) {
			return fsapi.Errorf(fsapi.NotPermitted, "the file is an S3 object encrypted with a client's key, which this write would destroy: replace it as a whole")
		}
		return err
	})
}
