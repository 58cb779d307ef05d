package datadir

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Deleting a file and opening the metadata both write before they free anything. So a
// data directory holds disk space in reserve, which it releases when the disk is full,
// whoever filled it. The reserve is a directory of empty files, each with one
// osfs.Capacity.Unit allocated beyond its end: a backup copies none of it.

// Sizes in units.
const (
	reserveUnits = 8 // the whole reserve
	startUnits   = 3 // the part that only a start releases
	startNeeds   = 4 // free space that a start should have: the logs become tables
	runNeeds     = 2 // free space that a running server should have: a new log, a table
	// A disk with more free units than this cannot fill up between two checks, so it reserves only startUnits.
	plentyUnits = 128
)

// reserveTick is the interval at which free space is checked.
const reserveTick = 500 * time.Millisecond

// reserve is the reserve of a data directory whose lock is held.
type reserve struct {
	fs   osfs.FS
	dir  Layout
	held int // files 0 to held-1 exist

	lock io.Closer
	stop chan struct{}
	done chan struct{}
}

// keepReserve releases what a start needs, and then adjusts the reserve until Close,
// which also releases lock. Failures are ignored: a store works without its reserve.
func keepReserve(fs osfs.FS, dir Layout, lock io.Closer) *reserve {
	r := openReserve(fs, dir)
	r.lock, r.stop, r.done = lock, make(chan struct{}), make(chan struct{})
	go func() {
		defer close(r.done)
		for {
			select {
			case <-r.stop:
				r.adjust() // for the next start
				return
			case <-clock.Aligned(clock.Real).After(reserveTick):
				r.adjust()
			}
		}
	}()
	return r
}

// openReserve finds the reserve, and releases what a start needs.
func openReserve(fs osfs.FS, dir Layout) *reserve {
	r := &reserve{fs: fs, dir: dir}
	for r.held < reserveUnits && osfs.Exists(fs, r.file(r.held)) {
		r.held++
	}
	// In a copy of the data directory the files have no blocks, so all are allocated again.
	unit := osfs.UnitOf(fs, dir.Path)
	for i := 0; i < r.held; i++ {
		if r.allocate(i, unit) != nil {
			break
		}
	}
	r.release(startNeeds, 0)
	return r
}

// Close implements io.Closer. The reserve stays on the disk.
func (r *reserve) Close() error {
	select {
	case <-r.done:
	default:
		close(r.stop)
		<-r.done
	}
	return r.lock.Close()
}

func (r *reserve) file(i int) string { return filepath.Join(r.dir.Reserve(), strconv.Itoa(i)) }

// adjust releases space on a disk that is full, and takes it back when there is room.
func (r *reserve) adjust() {
	if r.held > startUnits {
		r.release(runNeeds, startUnits)
	}
	for r.held < reserveUnits {
		c, err := r.fs.StatFS(r.dir.Path)
		if err != nil {
			return
		}
		unit, leave := c.Unit(), c.Floor()
		if r.held < startUnits {
			leave = startNeeds * unit
		} else if c.Avail > plentyUnits*unit {
			return
		}
		// A directory in which no store was made must stay empty.
		if c.Avail < leave+unit || !osfs.Exists(r.fs, r.dir.Meta()) && !osfs.Exists(r.fs, r.dir.Raft()) && !osfs.Exists(r.fs, r.dir.bucket()) {
			return
		}
		if r.fs.MkdirAll(r.dir.Reserve(), 0o700) != nil {
			return
		}
		if r.allocate(r.held, unit) != nil {
			_ = r.fs.Remove(r.file(r.held)) // it may be partly allocated
			return
		}
		r.held++
	}
}

// release removes files until want units are free, but leaves keep of them.
func (r *reserve) release(want int64, keep int) {
	c, err := r.fs.StatFS(r.dir.Path)
	if err != nil {
		return
	}
	for ; r.held > keep && c.Avail < want*c.Unit(); r.held-- {
		if err := r.fs.Remove(r.file(r.held - 1)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return
		}
		_ = r.fs.SyncDir(r.dir.Reserve()) // a journaling file system reuses the blocks after a commit
		if c, err = r.fs.StatFS(r.dir.Path); err != nil {
			c.Avail = want * c.Unit()
		}
	}
}

func (r *reserve) allocate(i int, size int64) error {
	f, err := r.fs.OpenFile(r.file(i), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Preallocate(0, size), f.Close())
}
