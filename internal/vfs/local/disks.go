package local

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// sharingMemory is how long SharedDisks reports writers after they have left, so that a brief one becomes a notice too.
const sharingMemory = 15 * time.Minute

// diskTable knows which files are attached as disks. It combines the stored attachments (diskrecord.go) with the NBD
// door's flocks, which show the connected ones. diskguard.go enforces the result. Safe for concurrent use.
type diskTable struct {
	*volume
	locks *LockTable
	used  atomic.Bool // byIno has had an entry

	mu    sync.Mutex               // taken after node.ns, and before LockTable.mu
	byIno map[fsapi.Ino]*diskEntry // guarded by mu
}

// diskEntry is a disk that has attachments, or has had some recently.
type diskEntry struct {
	stored      []disk.Attachment
	absentSince map[disk.ID]time.Time // when an attachment was first found without its flock
	writers     []disk.Attachment     // one for each client, when several were last connected
	sharedAt    time.Time
}

// entryLocked returns the entry of a disk, which it adds if there is none. REQUIRES t.mu.
func (t *diskTable) entryLocked(ino fsapi.Ino) *diskEntry {
	if t.byIno[ino] == nil {
		t.byIno[ino] = &diskEntry{}
		t.used.Store(true)
	}
	return t.byIno[ino]
}

// add notes that the NBD door has locked a file.
func (t *diskTable) add(ino fsapi.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entryLocked(ino)
}

// install sets the stored attachments of a disk.
func (t *diskTable) install(ino fsapi.Ino, list []disk.Attachment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entryLocked(ino)
	e.stored = list
	t.noteWritersLocked(ino, e)
}

// inodes returns the disks that may be in use.
func (t *diskTable) inodes() []fsapi.Ino {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.byIno))
}

// connections returns the types of the flocks that NBD connections hold on a file.
func (t *LockTable) connections(ino fsapi.Ino) map[disk.ID]vfs.LockType {
	t.mu.Lock()
	defer t.mu.Unlock()
	held := map[disk.ID]vfs.LockType{}
	if il := t.inodes[ino]; il != nil {
		for _, l := range il.flock {
			if l.Owner.Owner != 0 && disk.IsDoor(&l.handle.cred) { // 0 is an administrative command
				held[disk.ID(l.Owner.Owner)] = l.Type
			}
		}
	}
	return held
}

// states returns the stored attachments of a disk.
func (t *diskTable) states(ino fsapi.Ino) []disk.State {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.statesLocked(ino)
}

// statesLocked is states. REQUIRES t.mu.
func (t *diskTable) statesLocked(ino fsapi.Ino) (list []disk.State) {
	e := t.byIno[ino]
	if e == nil {
		return nil
	}
	held, now := t.locks.connections(ino), t.now()
	absentSince := map[disk.ID]time.Time{}
	for _, a := range e.stored {
		s := disk.State{Attachment: a, Connected: held[a.ID] != vfs.LockNone}
		if !s.Connected && !a.Expired {
			since, known := e.absentSince[a.ID]
			if !known || t.reclaiming.Load() { // no client can attach before the sessions have reclaimed
				since = now
			}
			absentSince[a.ID] = since
			s.Reserved = now.Sub(since) < disk.Grace && !a.Client.HasExited()
		}
		list = append(list, s)
	}
	e.absentSince = absentSince
	return list
}

// users returns the attachments that protect a file. It is cheap for one that is no disk.
func (t *diskTable) users(ino fsapi.Ino) []disk.State {
	if !t.used.Load() {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byIno[ino] == nil {
		return nil
	}
	list := slices.DeleteFunc(t.statesLocked(ino), func(s disk.State) bool { return !s.InUse() })
	for id, typ := range t.locks.connections(ino) {
		if !slices.ContainsFunc(list, func(s disk.State) bool { return s.ID == id }) { // the door of an earlier release stores nothing
			list = append(list, disk.State{Attachment: disk.Attachment{ID: id, Exclusive: typ == vfs.LockWrite}, Connected: true})
		}
	}
	return list
}

// dropIfIdle removes an entry that has nothing to remember.
func (t *diskTable) dropIfIdle(ino fsapi.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entryLocked(ino)
	t.noteWritersLocked(ino, e)
	if len(e.stored) == 0 && e.writers == nil && !t.locks.inUse(ino) {
		delete(t.byIno, ino)
	}
}

// noteWritersLocked updates e.writers. REQUIRES t.mu.
func (t *diskTable) noteWritersLocked(ino fsapi.Ino, e *diskEntry) {
	var writers []disk.Attachment
	for _, s := range t.statesLocked(ino) {
		listed := slices.ContainsFunc(writers, func(a disk.Attachment) bool { return a.Client.Is(s.Client) })
		if s.Connected && !s.ReadOnly && !listed {
			writers = append(writers, s.Attachment)
		}
	}
	switch {
	case len(writers) > 1:
		e.writers, e.sharedAt = writers, t.now()
	case t.now().Sub(e.sharedAt) >= sharingMemory:
		e.writers = nil
	}
}

// SharedDisk is a disk that several clients have had attached for writing at the same time.
type SharedDisk struct {
	Ino     fsapi.Ino
	Writers []disk.Attachment // one for each client; read-only
}

// SharedDisks returns the disks that have had several writers in the last 15 minutes, by inode number. It does no I/O.
func (fs *FS) SharedDisks() (list []SharedDisk) {
	t := &fs.disks
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ino := range slices.Sorted(maps.Keys(t.byIno)) {
		e := t.byIno[ino]
		if t.noteWritersLocked(ino, e); e.writers != nil {
			list = append(list, SharedDisk{ino, e.writers})
		}
	}
	return list
}

// DiskLoss says that a client, which may still run, may have lost unflushed writes to a disk.
type DiskLoss struct {
	Ino    fsapi.Ino
	Client disk.Client
}

// DiskLosses returns one loss for each disk that has some, by inode number. It reads no storage.
func (fs *FS) DiskLosses() (list []DiskLoss) {
	if fs.reclaiming.Load() { // the connections at other nodes have not got their locks back yet
		return nil
	}
	for _, ino := range fs.disks.inodes() {
		for _, s := range fs.disks.states(ino) {
			if s.Unflushed && !s.Connected && !s.Client.IsGone() {
				list = append(list, DiskLoss{ino, s.Client})
				break
			}
		}
	}
	return list
}
