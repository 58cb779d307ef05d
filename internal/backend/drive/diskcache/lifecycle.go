package diskcache

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file lets go of a disk that has failed or gone, and uses it again when it returns.

// defaultWatch is how soon an idle cache notices either.
const defaultWatch = 5 * time.Second

// session is the time from one opening of the directory to its release.
type session struct{ lock io.Closer }

var errDiskGone = errors.New("its disk has failed or was unmounted")

// start opens the directory and starts the watchdog. An unmounted disk is no error, since it may come later.
func (d *Drive) start() error {
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	if err := d.checkMounted(); err != nil {
		d.logOutage(err)
	} else if err := d.beginSession(); err != nil {
		return err
	}
	d.watchdog = time.AfterFunc(d.o.Watch, d.watch)
	return nil
}

// stop ends the watchdog and unlocks the directory.
func (d *Drive) stop() error {
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	d.watchdog.Stop()
	if s := d.session.Swap(nil); s != nil {
		return s.lock.Close()
	}
	return nil
}

// checkMounted fails if the directory would lie in an empty mount point, and so fill another disk.
// REQUIRES d.sessionMu.
func (d *Drive) checkMounted() error {
	at := device.Missing(d.o.Dir)
	if d.mount != "" && !device.Mounted(d.mount) { // fstab need not list it
		at = d.mount
	}
	if at != "" {
		return fmt.Errorf("%s is not mounted", at)
	}
	return nil
}

// makePages creates the directory of pages if it is absent. It looks at the mount only after that, since an unmount may
// be the reason. REQUIRES d.sessionMu.
func (d *Drive) makePages() error {
	if _, err := d.o.FS.Stat(d.pages()); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := d.checkMounted(); err != nil {
		return err
	}
	return d.o.FS.MkdirAll(d.pages(), 0o700)
}

// beginSession creates the directory, locks it and loads its pages. REQUIRES d.sessionMu.
func (d *Drive) beginSession() error {
	if err := d.makePages(); err != nil {
		return d.failed("make it", err)
	}
	lock, err := d.o.FS.Lock(d.lockFile())
	if err != nil {
		return fsapi.Errorf(fsapi.Busy, "disk cache %s of drive %s is in use by another process: %w", d.o.Dir, d.Info().Name, err)
	}
	mount := device.Of(d.o.Dir).Mount
	if osfs.LockIsStale(lock) { // a dead disk that is still mounted may answer from memory
		err = d.failed("lock it", errDiskGone)
	} else {
		err = d.load()
	}
	if err != nil {
		return errors.Join(err, lock.Close())
	}
	d.mount = mount
	d.session.Store(&session{lock})
	return nil
}

// watch notices the loss of an idle cache's disk, and its return.
func (d *Drive) watch() {
	if d.checkDisk() {
		// After errors ext4 turns read-only, and its locks stay valid. Opening for writing tells, and wakes no disk.
		f, err := d.o.FS.OpenFile(d.lockFile(), os.O_WRONLY, 0)
		if err == nil {
			_ = f.Close() // nothing was written
		}
		d.releaseIfReadOnly(err)
	}
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	if d.closed.Load() {
		return
	}
	if d.session.Load() == nil && d.checkMounted() == nil {
		if err := d.beginSession(); err != nil {
			d.o.Log.Debug("a disk cache is still offline", "drive", d.Info().Name, "err", err)
		} else {
			d.o.Log.Info("a disk cache is online again", "drive", d.Info().Name, "dir", d.o.Dir, "pages", d.Stats().Pages)
		}
	}
	d.watchdog.Reset(d.o.Watch)
}

// checkDisk reports whether the cache is online. It first releases a disk that has failed or gone.
func (d *Drive) checkDisk() bool {
	s := d.session.Load()
	if s != nil && osfs.LockIsStale(s.lock) {
		d.endSession(s, errDiskGone)
		return false
	}
	return s != nil
}

// releaseIfReadOnly lets go of a file system that err shows to be read-only, since its repair needs an unmount.
func (d *Drive) releaseIfReadOnly(err error) {
	if errors.Is(err, syscall.EROFS) {
		d.endSession(d.session.Load(), err)
	}
}

// endSession closes the only descriptor that outlasts a call, so that the disk can be unmounted. It does nothing if
// s is nil or over.
func (d *Drive) endSession(s *session, why error) {
	d.mu.Lock()
	ended := s != nil && d.session.CompareAndSwap(s, nil)
	if ended {
		d.parked, d.index = d.index, newIndex(d.o.Bytes, d.o.Page)
	}
	d.mu.Unlock()
	if ended {
		d.logOutage(why)
		_ = s.lock.Close() // nothing was written; it fails on a dead disk
	}
}

func (d *Drive) logOutage(why error) {
	d.o.Log.Warn("a disk cache is offline; reads go to its drive until the disk is back", "drive", d.Info().Name, "dir", d.o.Dir, "err", why)
}
