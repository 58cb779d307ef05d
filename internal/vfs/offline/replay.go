package offline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// replay is one attempt to apply a batch to the server, which may already have any part of it. It changes or removes
// a file only if that is the version against which the changes were made, and otherwise writes a conflict copy.
// Replaying a batch twice is harmless.
type replay struct {
	ctx     context.Context
	session *remote.FS
	host    string
	batch   *batch

	onBegin    func(*entry)                              // after a directory, symlink or special file is created
	onUpdate   func(e *entry, r updateRecord, save bool) // before a file is changed in place
	onProgress func()
	// onEnd is called at most once for each entry, with nil if the server durably has all that can be applied.
	onEnd func(*delivery, error)

	byIno       map[fsapi.Ino]*delivery
	byNewName   map[vfs.HardLink]*delivery // what the batch creates or renames
	interrupted atomic.Pointer[error]      // the server was lost, so later steps would build on unknown results

	stagingMu sync.Mutex
	staging   map[fsapi.Ino]*stagingDir // guarded by stagingMu
}

// delivery is the state of one entry during a replay.
type delivery struct {
	*replay
	*entry
	cred  *fsapi.Cred
	begun bool // entry.Begun before this attempt

	existing  *fsapi.Attr // the inode at the server; nil: it has none
	keepsName bool
	moving    bool // see rename
	alone     bool // see errNeedsTurn
	ended     bool
	failure   error // with which it has ended

	// For a removed file: see removal.go.
	removeLast bool
	successor  *delivery // that takes its name
	replaced   bool      // it has

	// The outcome.
	lacksWrites bool      // the inode has not got the entry's content
	holder      fsapi.Ino // the inode or its copy, if that has the content and no later writes; otherwise 0
	conflict    string    // the path of a conflict copy, or ""
	dropped     string    // lines for the loss report
}

// parallelDeliveries is how many files are sent at a time, so that they share round trips and log syncs.
const parallelDeliveries = 16

// run takes the entries through the steps in which names become free before they are used again. It fails if it was
// interrupted; the entries that have not ended then need another attempt.
func (r *replay) run() error {
	var all []*delivery
	r.byIno, r.staging = map[fsapi.Ino]*delivery{}, map[fsapi.Ino]*stagingDir{}
	for _, e := range r.batch.Entries {
		d := &delivery{replay: r, entry: e, cred: e.Writer.cred(), begun: e.Begun}
		all, r.byIno[e.Ino] = append(all, d), d
	}
	r.byNewName = newNames(all)
	childrenFirst := slices.Clone(all)
	slices.Reverse(childrenFirst)

	r.step(all, parallelDeliveries, (*delivery).updateExisting)
	r.step(all, 1, (*delivery).updateAlone)
	r.removeDirs(childrenFirst)
	r.step(all, 1, (*delivery).finishRename)
	r.removeDirs(childrenFirst) // renames have emptied more
	r.step(all, 1, (*delivery).makeDir)
	r.step(all, parallelDeliveries, (*delivery).makeFile)
	for _, d := range all { // also after an interruption: the next attempt would not know what has failed
		d.finishReplaced()
	}
	r.removeLast(all, childrenFirst)
	r.step(childrenFirst, 1, (*delivery).finishDir)
	if err := r.interrupted.Load(); err != nil {
		return *err
	}
	return nil
}

// removeDirs removes the directories that are empty, until that empties no more. One that was moved may be older than its parent.
func (r *replay) removeDirs(all []*delivery) {
	for again := true; again; {
		again = false
		r.step(all, 1, func(d *delivery) (done bool, err error) {
			done, err = d.removeDirIfEmpty()
			again = again || done
			return done, err
		})
	}
}

// step calls do for the entries that have not ended, in order, with at most parallel calls at a time.
func (r *replay) step(all []*delivery, parallel int, do func(*delivery) (done bool, err error)) {
	var workers sync.WaitGroup
	var taken atomic.Int64
	for range parallel {
		workers.Go(func() {
			for n := taken.Add(1); n <= int64(len(all)) && r.interrupted.Load() == nil; n = taken.Add(1) {
				if d := all[n-1]; !d.ended && d.successor == nil && !d.removeLast {
					d.endStep(do(d))
				}
			}
		})
	}
	workers.Wait()
}

func (d *delivery) endStep(done bool, err error) {
	d.onProgress()
	if err != nil && d.isInterruption(err) {
		d.interrupted.Store(&err)
	} else if err != nil || done {
		d.end(err)
	}
}

func (d *delivery) end(err error) {
	d.ended, d.failure = true, err
	d.onEnd(d, err)
}

// isInterruption reports whether err is about the whole session, whose refusal may be lifted, and not about one entry.
func (r *replay) isInterruption(err error) bool {
	if unreachable(err) || errors.Is(err, fsapi.Lost) {
		return true
	}
	_, err = r.session.Statfs(r.ctx, fsapi.RootIno)
	return err != nil
}

// isRefusal reports whether err is permanent: a retry would fail in the same way.
func isRefusal(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Access, fsapi.NotPermitted, fsapi.Immutable, fsapi.NotDir, fsapi.NameTooLong, fsapi.FileTooBig, fsapi.Invalid:
		return err != nil
	}
	return false
}

func gone(err error) bool { return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) }

// drop notes an acknowledged change that can neither be applied nor be kept as a conflict copy. The text continues
// a sentence that starts with the entry's path.
func (d *delivery) drop(format string, args ...any) {
	d.dropped += fmt.Sprintf("%q %s.\n", d.path(), fmt.Sprintf(format, args...))
}

const changedOrRefused = "it was changed on the server meanwhile, a lock was lost, or the server refused"

// updateExisting finds the entry's inode at the server, and delivers all but a rename unless it is a directory.
func (d *delivery) updateExisting() (done bool, err error) {
	if d.Update != nil && d.Update.TempDir != 0 {
		if err := d.removeTemp(d.Update.TempDir); err != nil && d.isInterruption(err) { // else the server removes it later
			return false, err
		}
	}
	a, err := d.session.Getattr(d.ctx, d.Ino)
	switch {
	case err != nil && !gone(err) && (!isRefusal(err) || d.isInterruption(err)):
		return false, err
	case err != nil || a.Nlink == 0 || !d.isOwnInode(&a):
		d.lacksWrites = d.Made == nil && d.changesContent()
		return d.Deleted || d.Removed && (d.Made != nil || len(d.Ranges) == 0), nil
	}
	d.existing = &a
	switch {
	case a.Type == fsapi.TypeDirectory:
		return false, nil
	case d.Removed && a.Nlink == 1:
		at, err := d.currentName(d.Names)
		if err != nil {
			return false, err
		}
		if at != nil { // else the server has made the removal, and the file lives on under another name
			return d.beginRemoval()
		}
	}
	if err := d.applyContent(); errors.Is(err, errNeedsTurn) {
		d.alone = true
		return false, nil
	} else if err != nil {
		return false, err
	}
	if d.Removed {
		return d.beginRemoval()
	}
	return !d.renames(), nil
}

// updateAlone repeats an updateExisting that has met errNeedsTurn.
func (d *delivery) updateAlone() (done bool, err error) {
	if !d.alone {
		return false, nil
	}
	d.existing = nil
	return d.updateExisting()
}

// isOwnInode reports whether a is the entry's inode, and not another that has got its number after a recovery. The server
// may have corrected the birth time of a deferred creation, so there a match of type and name also counts.
func (d *delivery) isOwnInode(a *fsapi.Attr) bool {
	if d.Btime.IsZero() || a.Btime.Equal(d.Btime) {
		return true
	}
	if d.Made == nil || a.Type != d.Made.Type {
		return false
	}
	dir, name, err := d.session.Parent(d.ctx, d.Ino)
	return err == nil && (name == d.name() || slices.Contains(d.Names, vfs.HardLink{Dir: dir, Name: name}))
}

// isDir reports whether the entry is known to be that of a directory.
func (d *delivery) isDir() bool {
	return d.existing != nil && d.existing.Type == fsapi.TypeDirectory || d.Made != nil && d.Made.Type == fsapi.TypeDirectory
}
