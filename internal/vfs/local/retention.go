package local

import (
	"context"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// checkMutable returns fsapi.ReadOnly if the volume is read-only, and fsapi.Immutable if n is under retention (WORM).
// Package meta checks again at commit; this check covers buffered changes.
func (v *volume) checkMutable(ctx context.Context, n *node) error {
	switch {
	case v.readOnly():
		return v.errReadOnly()
	case n.flags()&meta.HasRetention == 0:
		return nil
	}
	return v.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		return tx.CheckMutable(in)
	})
}

// Retention returns a file's retention and legal hold, or the zero value.
func (fs *FS) Retention(ctx context.Context, ino fsapi.Ino) (r policy.Retained, err error) {
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return r, err
	}
	defer n.unpin()
	err = fs.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		r, err = tx.Retention(in)
		return err
	})
	return r, err
}

// SetRetention sets a file's retention. The caller must own the file. Only the superuser sets a legal hold, and only an
// administrator uses override. Weakening an active protection that override does not name returns fsapi.Immutable.
func (fs *FS) SetRetention(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, r policy.Retained, override policy.Override) error {
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	return fs.setRetention(ctx, c, n, override, func(policy.Retained) (policy.Retained, error) { return r, nil })
}

// setRetention durably replaces n's retention with the result of fn. It flushes n first, because a retained file cannot
// be changed.
func (fs *FS) setRetention(ctx context.Context, c *fsapi.Cred, n *node, override policy.Override, fn func(old policy.Retained) (policy.Retained, error)) error {
	if err := fs.checkOwner(c, n); err != nil {
		return err
	}
	if override.Governance && !isAdmin(c) {
		return fsapi.Errorf(fsapi.NotPermitted, "only an administrator overrides retention")
	}
	err := fs.awaitStorage(ctx, writeCall, func(ctx context.Context) error {
		n.io.Lock()
		err := fs.syncOtherSessionLocked(ctx, n, c.Call.Session)
		if err == nil {
			err = flushInterruptibly(ctx, &fs.writeback, n)
		}
		if err != nil {
			n.io.Unlock()
		}
		return err
	})
	if err != nil {
		return err
	}
	defer n.io.Unlock()
	err = fs.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		old, err := tx.Retention(in)
		if err != nil {
			return err
		}
		r, err := fn(old)
		if err != nil {
			return err
		}
		switch {
		case old.Hold && !r.Hold && !isAdmin(c):
			return fsapi.Errorf(fsapi.NotPermitted, "inode %d is under legal hold: only an administrator releases it, with 'strake retention release'", n.ino)
		case old.Hold && !r.Hold && !override.Hold:
			return fsapi.Errorf(fsapi.Immutable, "inode %d was put under legal hold meanwhile: check its retention and try again", n.ino)
		case r.Hold && !old.Hold && c.Uid != 0:
			return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets a legal hold")
		}
		return tx.SetRetention(in, r, override.Governance)
	})
	if err != nil {
		return err
	}
	return syncMetadata(ctx, &fs.volume)
}

// defaultRetention returns the automatic retention that n's storage policy or S3 bucket prescribes.
func (fs *FS) defaultRetention(ctx context.Context, n *node) (policy.Retention, error) {
	e, err := fs.inherited.policyOf(ctx, n)
	if err != nil || n.typ != fsapi.TypeRegular {
		return policy.Retention{}, err
	}
	if e.Retention.On() {
		if part, err := fs.isUploadPart(ctx, n); part || err != nil {
			return policy.Retention{}, err
		}
		return e.Retention, nil
	}
	z, err := fs.inherited.zoneAt(ctx, n) // the default retention of a bucket
	return z.defaultRetention(fs.o.Meta.RetentionNow()), err
}

// applyDefaultRetention puts a file under its default retention, if any. It never shortens or weakens an existing one.
// An unfinished file is queued instead.
func (fs *FS) applyDefaultRetention(ctx context.Context, c *fsapi.Cred, n *node) error {
	want, err := fs.defaultRetention(ctx, n)
	if err != nil || !want.On() {
		return err
	}
	unfinished, err := fs.isUnfinished(ctx, n)
	if err != nil {
		return err
	}
	if unfinished {
		later := meta.AutoCommit{Ino: n.ino, Due: fs.o.Meta.Ages().Trusted.Add(max(want.Grace, time.Second))}
		err = fs.updateShared(func(tx *meta.Tx) error { return tx.AddAutoCommit(later) })
		return err
	}
	root := &fsapi.Cred{Door: c.Door, Client: c.Client, Call: fsapi.Call{Session: c.Call.Session, Record: c.Call.Record}}
	return fs.setRetention(ctx, root, n, policy.Override{}, func(old policy.Retained) (policy.Retained, error) {
		now := fs.o.Meta.Ages().Earliest()
		until := fs.o.Meta.RetentionNow().Add(want.Period).Truncate(time.Second)
		if old.Timed(now) && !until.After(old.Until) {
			old.SameEnd = true
			return old, nil
		}
		r := policy.Retained{Mode: want.Mode, Until: until, Hold: old.Hold, Period: want.Period}
		if old.Timed(now) && old.Mode == policy.Compliance {
			r.Mode = policy.Compliance
		}
		return r, nil
	})
}

// scheduleRetention queues a new or restored file for automatic retention after the grace period of its directory's policy.
func (x *txOp) scheduleRetention(dir, in *meta.Inode) error {
	if in.Type != fsapi.TypeRegular {
		return nil
	}
	p, err := x.tx.EffectivePolicy(dir)
	if err != nil || !p.Retention.On() {
		return err
	}
	return x.tx.AddAutoCommit(meta.AutoCommit{Ino: in.Ino, Due: x.m.fs.o.Meta.Ages().Trusted.Add(p.Retention.Grace)})
}

// retentionPage is how many queued files are read at a time.
const retentionPage = 256

// applyDueRetention processes the queued files whose grace period has ended.
func (fs *FS) applyDueRetention(ctx context.Context) error {
	now := fs.o.Meta.Ages().Trusted
	var since time.Time
	for {
		var due []meta.AutoCommit
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			due, err = tx.DueAutoCommits(since, now, retentionPage)
			return err
		})
		if err != nil {
			return err
		}
		for _, d := range due {
			if err := fs.retainIfIdle(ctx, d, now); err != nil {
				return err
			}
		}
		if len(due) < retentionPage {
			return fs.indexRetained(ctx)
		}
		since = due[len(due)-1].Due
	}
}

// maxIndexSteps bounds one call of indexRetained, to about a million files.
const maxIndexSteps = 4096

// indexRetained finds the directories above retained files in the background, so that the first
// rename of a large directory after a start does not have to.
func (fs *FS) indexRetained(ctx context.Context) (err error) {
	complete := false
	for i := 0; i < maxIndexSteps && !complete && err == nil; i++ {
		err = fs.view(ctx, func(tx *meta.Tx) (err error) {
			complete, err = tx.IndexRetained()
			return err
		})
	}
	return err
}

// containsRetained reports whether a is a directory with a retained file below it. Such a directory cannot be renamed.
func (fs *FS) containsRetained(ctx context.Context, a *fsapi.Attr) (bool, error) {
	if a.Type != fsapi.TypeDirectory {
		return false, nil
	}
	err := fs.view(ctx, func(tx *meta.Tx) error { return tx.CheckMutableBelow(a.Ino) })
	if err != nil && fsapi.KindOf(err) == fsapi.Immutable {
		return true, nil
	}
	return false, err
}

// retainIfIdle applies the default retention to a queued file, or requeues one that was written within the grace period.
func (fs *FS) retainIfIdle(ctx context.Context, d meta.AutoCommit, now time.Time) error {
	n, err := fs.names.pinNode(ctx, d.Ino)
	if err != nil {
		if fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
		return fs.dequeueRetention(d, nil)
	}
	defer n.unpin()
	want, err := fs.defaultRetention(ctx, n)
	if err != nil {
		return err
	}
	unfinished, err := fs.isUnfinished(ctx, n)
	if err != nil {
		return err
	}
	n.mu.RLock()
	idle := fs.now().Sub(n.in.Mtime)
	busy := unfinished || n.writers > 0 || n.data != nil || len(n.staged) > 0 || n.dirtyAttrs&^attrAtime != 0
	named := n.in.Nlink > 0
	n.mu.RUnlock()
	switch {
	case !want.On() || !named || n.flags()&meta.HasRetention != 0:
		return fs.dequeueRetention(d, nil)
	case busy || idle < want.Grace:
		wait := want.Grace
		if !busy && idle > 0 {
			wait -= idle
		}
		return fs.dequeueRetention(d, &meta.AutoCommit{Ino: d.Ino, Due: now.Add(max(wait, time.Second))})
	}
	if err := fs.applyDefaultRetention(ctx, fsapi.Root, n); err != nil && fsapi.KindOf(err) != fsapi.Stale {
		return err
	}
	return fs.dequeueRetention(d, nil)
}

// isUnfinished reports whether a file, or a directory above it, has the temporary name of an upload or copy. Retention
// would keep that from getting its final name, and from being removed.
func (fs *FS) isUnfinished(ctx context.Context, n *node) (temp bool, err error) {
	n.mu.RLock()
	temp = n.in.Nlink == 1 && vfs.IsUploadTemp(n.in.Name)
	n.mu.RUnlock()
	if temp {
		return true, nil
	}
	err = fs.view(ctx, func(tx *meta.Tx) error {
		temp = false
		for dir, level := n.parent(), 0; dir > fsapi.RootIno && !temp && level < fsapi.MaxDepth; level++ {
			in, err := tx.Inode(dir)
			if err != nil {
				return err
			}
			dir, temp = in.Parent, strings.HasPrefix(in.Name, fsapi.TempPrefix)
		}
		return nil
	})
	if fsapi.KindOf(err) == fsapi.Stale { // the file has left it meanwhile
		return true, nil
	}
	return temp, err
}

// dequeueRetention removes d from the queue, and adds later unless it is nil.
func (fs *FS) dequeueRetention(d meta.AutoCommit, later *meta.AutoCommit) error {
	err := fs.updateShared(func(tx *meta.Tx) error {
		if err := tx.DropAutoCommit(d); err != nil || later == nil {
			return err
		}
		return tx.AddAutoCommit(*later)
	})
	return err
}

// isUploadPart reports whether a file is a part of an S3 multipart upload. Parts are stored below the directory whose
// quota they use, and must stay removable despite its retention policy.
func (v *volume) isUploadPart(ctx context.Context, n *node) (is bool, err error) {
	n.mu.RLock()
	dir := n.in.Parent
	n.mu.RUnlock()
	if dir <= fsapi.RootIno {
		return false, nil
	}
	err = v.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(dir)
		if err == nil {
			in, err = tx.Inode(in.Parent)
		}
		is = err == nil && isUploadsDir(in) && in.Mode&0o077 == 0 // as only the server makes it
		return err
	})
	if fsapi.KindOf(err) == fsapi.Stale {
		return false, nil
	}
	return is, err
}
