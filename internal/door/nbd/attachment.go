package nbd

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// attachment keeps the volume's record of one connection (disk.Attachment) true: see "Durability" in the package comment.
// Safe for concurrent use.
type attachment struct {
	ctx   context.Context
	fs    vfs.FS
	file  vfs.File
	key   string // of the device
	table *attachmentTable
	id    disk.ID

	leaving atomic.Bool   // the client has disconnected
	left    chan struct{} // closed when the device is free of this connection

	// syncing is held shared by the client's syncs, and exclusively by the door's own. The latter may consume the
	// handle's report of a write-back error, which no flush must pass before it is in failure.
	syncing     sync.RWMutex
	failure     atomic.Pointer[error] // fails the next flush; nil: none
	unconfirmed atomic.Bool           // a sync has failed, and the client may not know yet
	written     atomic.Uint64         // counts the changes that were acknowledged without a sync; grows under mu

	mu        sync.Mutex      // held while the record is stored; taken after syncing
	record    disk.Attachment // Unflushed is true only if that is known to be durable
	supported bool            // the volume stores attachments
	losses    []disk.ID       // earlier attachments that may have lost this client's writes
	flushed   uint64          // the value of written up to which all changes are durable
	clearDebt time.Time       // see mayClearNowLocked
	idle      *time.Timer     // calls settle
	closed    bool
}

var errLostWrites = fsapi.Errorf(fsapi.IO,
	"writes that were not flushed may have been lost when a server failed: restart the guest, or check the disk's file system")

// register stores the attachment, and finds the losses that its client must learn of. The device must be locked. It returns
// fsapi.Busy if the device is exclusive to another client. A client that asks for durable writes has lost none.
func (a *attachment) register(durable bool) error {
	others, err := disk.States(a.ctx, a.fs, a.file.Ino())
	if errors.Is(err, fsapi.NoAttr) { // noteWrite fails, so each write is synced
		return nil
	}
	if err != nil {
		return err
	}
	if !durable && !a.record.ReadOnly {
		if err := a.findLosses(others); err != nil {
			return err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.supported = true
	if err := a.applyLocked(disk.OpAttach); errors.Is(err, fsapi.Busy) || errors.Is(err, fsapi.Lost) {
		return err
	}
	return nil // a full volume cannot store the record, but its disks must stay readable
}

// findLosses makes the next flush fail if another attachment may have lost writes of this client.
func (a *attachment) findLosses(others []disk.State) (err error) {
	atRisk := func(s disk.State) bool {
		here := a.table.find(a.key, s.ID)
		coveredByFlush := s.Connected && here != nil && !here.unconfirmed.Load() // it shares this connection's fate
		return s.HasUnflushedWritesOf(a.record.Client) && !coveredByFlush
	}
	// A connection at another node is now syncing, or losing its lock with its session. One that does neither in time
	// counts as lost, because nothing would notice its failure later.
	undecided := func(s disk.State) bool { return s.Connected && a.table.find(a.key, s.ID) == nil && atRisk(s) }
	wait, cancel := context.WithTimeout(a.ctx, leaveTimeout)
	defer cancel()
	for slices.ContainsFunc(others, undecided) && clock.Sleep(wait, clock.Real, registerInterval) == nil {
		if others, err = disk.States(a.ctx, a.fs, a.file.Ino()); err != nil {
			return err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range others {
		if atRisk(s) {
			a.losses = append(a.losses, s.ID)
			a.failure.Store(new(errLostWrites))
		}
	}
	return nil
}

// applyLocked sends an update to the volume. REQUIRES a.mu.
func (a *attachment) applyLocked(op disk.Op) error {
	if !a.supported { // the leader may have been upgraded meanwhile
		if _, err := disk.States(a.ctx, a.fs, a.file.Ino()); err != nil {
			return err
		}
		a.supported = true
	}
	return disk.Apply(a.ctx, a.fs, a.file.Ino(), disk.Update{Op: op, Attachment: a.record, Losses: a.losses})
}

// acknowledgeLosses lets the volume forget the losses that a flush has reported. Call it when the client's next flush or
// its disconnect shows that the reply has arrived: a client repeats a flush whose reply was lost.
func (a *attachment) acknowledgeLosses() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure.Load() != nil {
		return
	}
	if a.unconfirmed.Swap(false) && a.markIsStaleLocked() {
		a.clearLocked()
	}
	if a.losses != nil && a.applyLocked(disk.OpAcknowledge) == nil { // otherwise they are reported once more
		a.losses = nil
	}
}

// close syncs and closes the device. With mayReturn, the disk stays reserved for the client. It returns an error if writes
// may be lost; the record then stays, for the client's next connection.
func (a *attachment) close(mayReturn bool) error {
	a.leaving.Store(true)
	defer a.table.remove(a)
	a.settle()
	_, handleErr := a.file.Attr(a.ctx)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	if a.idle != nil {
		a.idle.Stop()
	}
	_ = a.file.Close() // it fails only if the session, and so the handle, has ended
	switch {
	case a.record.Unflushed:
		return fsapi.Errorf(fsapi.IO, "its last writes could not be stored")
	case mayReturn || handleErr != nil: // the client has not ended the connection itself
	case a.supported:
		_ = a.applyLocked(disk.OpDetach) // otherwise the record expires
	}
	return nil
}

// attachmentTable lists the attachments of a Door. The zero value is empty. Safe for concurrent use.
type attachmentTable struct {
	mu    sync.Mutex
	byKey map[string][]*attachment // guarded by mu; the slices are never modified
}

// of returns the attachments of a device.
func (t *attachmentTable) of(key string) []*attachment {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byKey[key]
}

// find returns an attachment whose client is connected, or nil.
func (t *attachmentTable) find(key string, id disk.ID) *attachment {
	for _, a := range t.of(key) {
		if a.id == id && !a.leaving.Load() {
			return a
		}
	}
	return nil
}

func (t *attachmentTable) add(a *attachment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byKey == nil {
		t.byKey = map[string][]*attachment{}
	}
	t.byKey[a.key] = append(slices.Clip(t.byKey[a.key]), a)
}

func (t *attachmentTable) remove(a *attachment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byKey[a.key] = slices.DeleteFunc(slices.Clone(t.byKey[a.key]), func(other *attachment) bool { return other == a })
	if len(t.byKey[a.key]) == 0 {
		delete(t.byKey, a.key)
	}
	close(a.left)
}

// leaveTimeout is how long a new connection waits for the last sync of one that has ended.
const leaveTimeout = 20 * time.Second

// awaitLeaving waits for a device's disconnected clients, so that the next one is not taken for a second writer.
func (t *attachmentTable) awaitLeaving(ctx context.Context, key string) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	for _, a := range t.of(key) {
		if a.leaving.Load() {
			select {
			case <-a.left:
			case <-ctx.Done():
			}
		}
	}
}
