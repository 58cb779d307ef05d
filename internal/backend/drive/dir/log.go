package dir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

var _ drive.LogCreator = (*Drive)(nil)

// logFile implements drive.Log. Its descriptor is among the session's handles, so that releasing the drive closes it.
type logFile struct {
	d       *Drive
	session *session
	name    string
	size    int64
}

// writeHandleKey is the key in handles of the descriptor that writes a log. No blob has such a name.
func writeHandleKey(name string) string { return name + " (write)" }

// CreateLog implements drive.LogCreator.
func (d *Drive) CreateLog(ctx context.Context, name string) (drive.Log, error) {
	if err := d.enterBlob(ctx, writing, "create", name); err != nil {
		return nil, err
	}
	defer d.leave()
	if err := d.verifyOwner(ctx, 0, "create", name); err != nil {
		return nil, err
	}
	l := &logFile{d: d, session: d.session.Load(), name: name}
	if l.session == nil {
		return nil, d.describe(errInterrupted, "create", name)
	}
	if err := l.create(); err != nil {
		return nil, d.wrapError(missingDirAsIO(err), "create", name)
	}
	return l, nil
}

func (l *logFile) create() error {
	d := l.d
	if err := d.markDirty(); err != nil {
		return err
	}
	if err := d.ensureDurableDir(path.Dir(l.name)); err != nil {
		return err
	}
	f, err := d.fs.OpenFile(d.file(l.name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	switch {
	case errors.Is(err, fs.ErrExist):
		return fsapi.Errorf(fsapi.Exist, "there is a blob of that name")
	case errors.Is(err, fs.ErrNotExist): // the next attempt makes the directory again
		d.mu.Lock()
		defer d.mu.Unlock()
		clear(d.synced)
		return err
	case err != nil:
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	return d.syncName(l.name)
}

// WriteAt implements drive.Log.
func (l *logFile) WriteAt(ctx context.Context, p []byte, off int64) error {
	d := l.d
	if l.session != d.session.Load() {
		return d.describe(errInterrupted, "write", l.name)
	}
	if err := d.enter(ctx, reading, "write", l.name); err != nil { // checkUnbroken follows, and one check of the mount is enough
		return err
	}
	defer d.leave()
	if err := d.verifyOwner(ctx, commitOwnerAge, "write", l.name); err != nil {
		return err
	}
	growth := max(off+int64(len(p))-l.size, 0)
	if growth > 0 {
		c, err := d.capacity(d.limits(ctx))
		if err != nil {
			return err
		}
		if c.Avail < growth {
			return d.describe(fsapi.Errorf(fsapi.NoSpace, "no room: %d bytes are left", c.Avail), "write", l.name)
		}
	}
	if err := l.writeSynced(p, off); err != nil {
		l.session.handles.invalidate(writeHandleKey(l.name))
		return d.wrapError(missingDirAsIO(err), "write", l.name)
	}
	if growth > 0 {
		l.size += growth
		d.addUsage(l.name, growth)
	}
	return d.describe(d.checkUnbroken(l.session), "write", l.name)
}

func (l *logFile) writeSynced(p []byte, off int64) error {
	d := l.d
	h, err := l.session.handles.acquire(writeHandleKey(l.name),
		func() (osfs.File, error) { return d.fs.OpenFile(d.file(l.name), os.O_WRONLY, 0) },
		func() bool { return d.session.Load() == l.session })
	if err != nil {
		return err
	}
	defer h.release()
	if _, err := h.file.WriteAt(p, off); err != nil {
		return err
	}
	return h.file.SyncData()
}
