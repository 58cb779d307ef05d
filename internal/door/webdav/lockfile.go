package webdav

import (
	"context"
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// fileLock is what the locks of one path hold in the volume's lock service, where every other door meets them.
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

// lockFile makes the lock service agree with the locks of a path: it locks the file that is there now, and unlocks
// any other. isNew says that the lock is asked for now, and must wait for a grace period to end.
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
		if next, err = t.follow(ctx, l, old, isNew); err != nil || next == old {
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

// view is the volume of a lock as its holder may use it.
func (t *lockTable) view(l *lock) (*access.View, error) {
	if t.o.OpenLocal != nil {
		if fs, err := t.o.OpenLocal(l.principal, l.key.volume); err == nil {
			return fs, nil
		}
	}
	return t.o.Access.Open(l.principal, l.key.volume)
}

// follow returns the fileLock that l needs, which may be old; nil: no regular file has its path.
func (t *lockTable) follow(ctx context.Context, l *lock, old *fileLock, isNew bool) (*fileLock, error) {
	fs, err := t.view(l)
	if err != nil {
		return nil, err
	}
	a, err := vfs.Walk(ctx, fs, cred, l.key.path, false)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) || err == nil && a.Type != fsapi.TypeRegular {
		return nil, nil //nolint:nilnil // as said above
	}
	if err != nil {
		return nil, err
	}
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
		return nil, elsewhere(err)
	}
	return next, nil
}

// elsewhere is the error of a file that a client of another door has locked, or may still reclaim.
func elsewhere(err error) error {
	switch {
	case errors.Is(err, vfs.ErrGrace):
		return refuse(http.StatusServiceUnavailable, "NFS clients may still reclaim their locks after a restart: try again in a minute")
	case fsapi.KindOf(err) == fsapi.WouldBlock:
		return refuse(http.StatusLocked, "a program on another mount has locked the file: try again when it is done")
	}
	return err
}

// free says whether a file has no lock of another door that keeps it from being written.
func (t *lockTable) free(ctx context.Context, k key, f vfs.File) error {
	l := wholeFile(0, false)
	t.mu.Lock()
	if h := t.held[k]; h != nil {
		l.Owner.Owner = h.owner
	}
	t.mu.Unlock()
	found, err := f.GetLock(ctx, l)
	if err == nil && found.Type != vfs.LockNone {
		err = elsewhere(fsapi.WouldBlock)
	}
	return err
}

// relock has the locks of a place follow when another file has taken it. The request has succeeded by then: if a
// program was faster to lock that file, maintain tries again.
func (q *request) relock(p *place) {
	_ = q.d.locks.lockFile(context.WithoutCancel(q.ctx), p.key(), false)
}
