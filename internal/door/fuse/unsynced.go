//go:build linux

package fuse

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// unsyncedFiles lists in the mount's state the inodes whose changes a crash of this process may lose (D6). A server's own
// mount also logs small changes there, so that the next process can make them again: see redo.go. Safe for concurrent use.
type unsyncedFiles struct {
	r       *raw
	anyLost atomic.Bool // lost is not empty

	mu       sync.Mutex                  // also guards mountstate.State.Writes
	files    map[fsapi.Ino]*unsyncedFile // guarded by mu
	lost     map[fsapi.Ino]*unsyncedSlot // guarded by mu
	polling  bool                        // poll is running; guarded by mu
	stop     context.CancelFunc          // ends poll for good
	stopping context.Context
	poller   sync.WaitGroup
}

type unsyncedSlot = mountstate.Slot[mountstate.Unsynced]

// unsyncedFile is guarded by unsyncedFiles.mu.
type unsyncedFile struct {
	slot      *unsyncedSlot
	changes   uint64      // how many there have been
	polls     int         // since it was listed or committed
	isDurable func() bool // from Backend.Committed, after the last change; nil: not asked
}

// writeKind is the call of vfs.File that a write stands for. The numbers are in mountstate.State.Writes.
type writeKind uint32

const (
	writeData     writeKind = iota + 1
	writeTruncate           // Off is the size
	writeAllocate
	// These are not logged. writeTimes needs no record, and writeOther cannot have one.
	writeTimes
	writeOther
)

// write is a change of a file's content, as it is logged before its data.
type write struct {
	Ino      fsapi.Ino
	Off, Len int64 // Off is atEnd for an append
	Kind     writeKind
	Mode     vfs.AllocMode
}

const (
	atEnd = -1
	// maxLoggedWrite is the size of the largest write that is logged, in bytes. Copying those of a stream would slow it.
	maxLoggedWrite = 128 << 10

	unsyncedPoll = time.Second
	// commitAfterPolls is when a file that is never at rest is committed, if its log is about to be overrun.
	commitAfterPolls = 10
	// freeAfterPolls is when the memory of an empty log is returned.
	freeAfterPolls = 30
)

func (u *unsyncedFiles) init(r *raw) {
	u.r, u.files, u.lost = r, map[fsapi.Ino]*unsyncedFile{}, map[fsapi.Ino]*unsyncedSlot{}
	u.stopping, u.stop = context.WithCancel(context.Background())
}

// note records a change that has been made, before its reply.
func (u *unsyncedFiles) note(w write, uid uint32, data []byte) {
	r := u.r
	if !r.restartable || w.Ino >= fsapi.FirstVirtualIno {
		return
	}
	var after fsapi.Attr
	if !r.o.Shared {
		after, _ = r.o.Restart.Backend.Getattr(r.uninterruptible(nil), w.Ino) // without it the change is not logged
	}
	if w.Kind == writeData && w.Off == atEnd {
		w.Off = after.Size - int64(len(data))
	}
	if !u.add(&w, uid, data, &after) { // the state is full
		_ = r.o.Restart.Backend.Commit(r.uninterruptible(nil), w.Ino) // fsync and close report an error
	}
}

func (u *unsyncedFiles) add(w *write, uid uint32, data []byte, after *fsapi.Attr) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	ring, f := &u.r.state.Writes, u.files[w.Ino]
	if f == nil {
		slot := u.r.state.Unsynced.Add(func(s *mountstate.Unsynced) {
			s.Ino, s.Since, s.Uid = w.Ino, ring.Head(), uid
			s.Traits.Store(mountstate.UnsyncedLogged)
		})
		if slot == nil {
			return false
		}
		f = u.listLocked(slot)
	}
	f.changes, f.isDurable = f.changes+1, nil
	s := &f.slot.Value
	switch {
	case s.Traits.Load()&mountstate.UnsyncedLogged == 0:
	case after.Ino == 0 || w.Kind == writeOther || len(data) > maxLoggedWrite || !ring.Has(s.Since):
		s.Traits.And(^uint32(mountstate.UnsyncedLogged))
	case w.Kind != writeTimes:
		ring.Append(0, bytesOf(w), data)
	}
	describe(s, after)
	return true
}

// describe records the attributes of a file after a change, unless those of a later one are there. a may be zero.
func describe(s *mountstate.Unsynced, a *fsapi.Attr) {
	if a.Ino == 0 || a.Change >= s.Change {
		s.Change, s.Size, s.Mtime, s.Content = a.Change, a.Size, a.Mtime.UnixNano(), a.ContentVersion()
	}
}

// listLocked tracks the file of a slot. REQUIRES u.mu.
func (u *unsyncedFiles) listLocked(slot *unsyncedSlot) *unsyncedFile {
	f := &unsyncedFile{slot: slot}
	if u.files[slot.Value.Ino] = f; !u.polling && u.stopping.Err() == nil {
		u.polling = true
		u.poller.Go(u.poll)
	}
	return f
}

// noteIfBuffered lists an inode if the FS has not passed its changes on.
func (u *unsyncedFiles) noteIfBuffered(ino fsapi.Ino, uid uint32) {
	if u.r.o.Restart.Backend.Committed(ino) == nil {
		u.note(write{Ino: ino, Kind: writeOther}, uid, nil)
	}
}

// changed follows a change by any door, as vfs.FS.Watch reports it. The log must not be replayed over another's data.
func (u *unsyncedFiles) changed(c *fsapi.Change) {
	if c.Kind != fsapi.ChangeContent && c.Kind != fsapi.ChangeUnknown || c.Door == u.r.o.Door || u.r.o.Shared {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if f := u.files[c.Ino]; f != nil {
		f.slot.Value.Traits.And(^uint32(mountstate.UnsyncedLogged))
	} else if c.Kind == fsapi.ChangeUnknown {
		u.r.state.Writes.Reset()
	}
}

// syncPoint is the state of a file before a sync.
type syncPoint struct {
	ino      fsapi.Ino
	f        *unsyncedFile
	changes  uint64
	position uint64 // in the log
}

func (u *unsyncedFiles) beforeSync(ino fsapi.Ino) syncPoint {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.pointLocked(ino)
}

// pointLocked is beforeSync. REQUIRES u.mu.
func (u *unsyncedFiles) pointLocked(ino fsapi.Ino) syncPoint {
	p := syncPoint{ino: ino, f: u.files[ino], position: u.r.state.Writes.Head()}
	if p.f != nil {
		p.changes = p.f.changes
	}
	return p
}

// fsynced follows an fsync that began at p and has succeeded.
func (u *unsyncedFiles) fsynced(p syncPoint) {
	if p.f != nil && u.r.o.Restart.Backend.NeedsReplay(u.r.uninterruptible(nil), p.ino) {
		u.synced(p)
	}
}

// synced records that the changes up to p are durable.
func (u *unsyncedFiles) synced(p syncPoint) {
	if p.f == nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.files[p.ino] != p.f:
	case p.f.changes == p.changes:
		u.forgetLocked(p.ino)
	case u.r.state.Writes.Has(p.f.slot.Value.Since): // else a later change may have gone unlogged
		p.f.slot.Value.Since, p.f.polls = max(p.f.slot.Value.Since, p.position), 0
	}
}

// forgetLocked removes a file from the list. REQUIRES u.mu.
func (u *unsyncedFiles) forgetLocked(ino fsapi.Ino) {
	u.r.state.Unsynced.Remove(u.files[ino].slot)
	if delete(u.files, ino); len(u.files) == 0 {
		u.r.state.Writes.Reset()
	}
}

// forgetAll empties the list, after everything has been synced.
func (u *unsyncedFiles) forgetAll() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for ino := range u.files {
		u.forgetLocked(ino)
	}
	u.r.state.Writes.Free()
}

// poll removes the files that write-back has made durable. It returns when there have been none for a while.
func (u *unsyncedFiles) poll() {
	ticker := time.NewTicker(unsyncedPoll)
	defer ticker.Stop()
	for idle := 0; idle < freeAfterPolls || !u.rest(); {
		select {
		case <-u.stopping.Done():
			return
		case <-ticker.C:
		}
		points := u.points()
		if idle++; len(points) > 0 {
			idle = 0
		}
		for _, p := range points {
			u.check(p)
		}
	}
}

func (u *unsyncedFiles) points() (list []syncPoint) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for ino := range u.files {
		list = append(list, u.pointLocked(ino))
	}
	return list
}

// check removes a file from the list if it has become durable.
func (u *unsyncedFiles) check(p syncPoint) {
	backend := u.r.o.Restart.Backend
	u.mu.Lock()
	isDurable, s := p.f.isDurable, &p.f.slot.Value
	p.f.polls++
	endangered := u.files[p.ino] == p.f && p.f.polls >= commitAfterPolls && s.Traits.Load()&mountstate.UnsyncedLogged != 0 &&
		u.r.state.Writes.Has(s.Since) && p.position-s.Since > uint64(u.r.o.writeLogBytes()/2)
	u.mu.Unlock()
	if isDurable == nil {
		isDurable = backend.Committed(p.ino)
	}
	switch {
	case isDurable != nil && isDurable():
		u.synced(p)
	case isDurable != nil:
		u.mu.Lock()
		defer u.mu.Unlock()
		if p.f.changes == p.changes {
			p.f.isDurable = isDurable
		}
	case endangered:
		ctx, cancel := context.WithTimeout(u.stopping, unsyncedPoll)
		defer cancel()
		if backend.Commit(ctx, p.ino) == nil {
			u.synced(p)
		}
	}
}

// rest reports whether poll may end, and then frees the log.
func (u *unsyncedFiles) rest() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.polling = len(u.files) > 0; !u.polling {
		u.r.state.Writes.Free()
	}
	return !u.polling
}

func (u *unsyncedFiles) stopPolling() {
	u.mu.Lock()
	u.stop()
	u.mu.Unlock()
	u.poller.Wait()
}
