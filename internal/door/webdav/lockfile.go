package webdav

import (
	"context"
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// fileLock represents all WebDAV locks on one path in the volume's lock service, so that they conflict with the
// locks of other doors. WebDAV locks paths and the lock service locks inodes, so the fileLock has to move when
// the file is replaced.
type fileLock struct {
	file   vfs.File
	owner  uint64
	shared bool
}

func wholeFile(owner uint64, shared bool) vfs.Lock {
	l := vfs.Lock{Owner: vfs.LockOwner{Door: doorName, Owner: owner}, Flock: true, Start: vfs.BothKinds, Type: vfs.LockWrite}
	if shared {
		l.Type = vfs.LockRead
	}
	return l
}

// lockFile reconciles the lock service with the WebDAV locks on k: it locks the file now at that path, and
// unlocks the previous one. isNew marks a new LOCK request, which is refused during a grace period. All other
// calls count as reclaims.
func (t *lockTable) lockFile(ctx context.Context, k key, isNew bool) error {
	unlock, err := t.paths.LockContext(ctx, k.volume+"\x00"+k.path)
	if err != nil {
		return err
	}
	defer unlock()
	var l *lock
	t.mu.Lock()
	old := t.held[k]
	if list := t.byKey[k]; len(list) > 0 {
		l = list[len(list)-1]
	}
	t.mu.Unlock()
	var next *fileLock
	if l != nil {
		if next, err = t.lockCurrentFile(ctx, l, old, isNew); err != nil || next == old {
			return err
		}
	}
	t.mu.Lock()
	if t.held[k] = next; next == nil {
		delete(t.held, k)
	}
	t.mu.Unlock()
	if old != nil {
		release(old.file)
	}
	return nil
}

// view opens the lock's volume with the permissions of its holder.
func (t *lockTable) view(l *lock) (*access.View, error) {
	if t.o.OpenLocal != nil {
		if fs, err := t.o.OpenLocal(l.principal, l.key.volume); err == nil {
			return fs, nil
		}
	}
	return t.o.Access.Open(l.principal, l.key.volume)
}

// lockCurrentFile locks the file now at l's path. It returns old if that is still the right lock, and nil if
// there is no regular file at the path.
func (t *lockTable) lockCurrentFile(ctx context.Context, l *lock, old *fileLock, isNew bool) (*fileLock, error) {
	fs, err := t.view(l)
	if err != nil {
		return nil, err
	}
	a, err := vfs.Walk(ctx, fs, cred, l.key.path, false)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) || err == nil && a.Type != fsapi.TypeRegular {
		return nil, nil // there is nothing to lock
	}
	if err != nil {
		return nil, err
	}
	t.watch.add(fs, l.key, a.Ino)
	next := &fileLock{owner: t.owners.Add(1), shared: l.shared}
	if old != nil {
		// A handle fails when its session with another metadata group has ended, or its volume has moved.
		if was, err := old.file.Attr(ctx); err == nil && was.Ino == a.Ino && old.shared == l.shared {
			return old, nil
		}
		next.owner = old.owner
	}
	if next.file, err = fs.OpenToLock(ctx, cred, a.Ino); err != nil {
		return nil, err
	}
	want := wholeFile(next.owner, l.shared)
	want.Reclaim = !isNew
	if err := next.file.SetLock(ctx, want, false); err != nil {
		release(next.file)
		return nil, lockServiceError(err)
	}
	return next, nil
}

// lockServiceError maps a lock conflict to 423 and a grace period to 503. Other errors are unchanged.
func lockServiceError(err error) error {
	switch {
	case errors.Is(err, vfs.ErrGrace):
		return refuse(http.StatusServiceUnavailable, "NFS clients may still reclaim their locks after a restart: try again in a minute")
	case fsapi.KindOf(err) == fsapi.WouldBlock:
		return refuse(http.StatusLocked, "a program on another mount has locked the file: try again when it is done")
	}
	return err
}

// checkForeignLocks fails with 423 if f is locked by any owner other than the WebDAV locks on k.
func (t *lockTable) checkForeignLocks(ctx context.Context, k key, f vfs.File) error {
	l := wholeFile(0, false)
	t.mu.Lock()
	if h := t.held[k]; h != nil {
		l.Owner.Owner = h.owner
	}
	t.mu.Unlock()
	found, err := f.GetLock(ctx, l)
	if err == nil && found.Type != vfs.LockNone {
		err = lockServiceError(fsapi.WouldBlock)
	}
	return err
}

// checkForeignLocksInTree fails with 423 if a client of another door has locked p, or a file below it.
func (q *request) checkForeignLocksInTree(p *resource) error {
	switch locked, err := p.fs.LockedByOtherDoor(q.ctx, cred, p.attr.Ino); {
	case errors.Is(err, fsapi.Stale): // another client has just deleted it, which the request will find
		return nil
	case err != nil || !locked:
		return err
	case p.isDir():
		return refuse(http.StatusLocked, "a program on another mount has locked a file in %s: try again when it is done", q.displayPath(p))
	}
	return lockServiceError(fsapi.WouldBlock)
}

// relock moves the locks on p's path to the file that has just replaced the old one. The request has already
// succeeded, so errors are ignored: if another client locked the new file first, maintain retries.
func (q *request) relock(p *resource) {
	_ = q.d.locks.lockFile(context.WithoutCancel(q.ctx), p.key(), false)
}
