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

	// syncing is held shared by each sync until its error is recorded: see awaitOtherSyncs.
	syncing sync.RWMutex
	// reporting is held from taking failure until its reply is sent, so that no successful flush overtakes that.
	reporting sync.Mutex
	failure   atomic.Pointer[error] // fails the next flush; nil: none
	lost      atomic.Bool           // writes of this connection may be lost, so its mark stays set
	written   atomic.Uint64         // counts the changes that were acknowledged without a sync; grows under mu
	flushed   atomic.Uint64         // the value of written up to which all changes are durable; grows under mu

	mu        sync.Mutex      // held while the record is stored; taken after syncing
	record    disk.Attachment // Unflushed is true only if that is known to be durable
	supported bool            // the volume stores attachments
	clearDebt time.Time       // see mayClearNowLocked
	idle      *time.Timer     // calls settle
	closed    bool
}

var errLostWrites = fsapi.Errorf(fsapi.IO,
	"writes that were not flushed may have been lost when a server failed: stop the guest, run 'strake nbd release' for the disk, and start the guest again")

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
		coveredByFlush := s.Connected && here != nil && !here.lost.Load() // it shares this connection's fate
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
	if slices.ContainsFunc(others, atRisk) {
		a.failure.Store(new(errLostWrites))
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
	return disk.Apply(a.ctx, a.fs, a.file.Ino(), disk.Update{Op: op, Attachment: a.record})
}

// noteDisconnect handles CmdDisc. After an error on the very connection that has lost writes, that proves that the right
// client has been told. It proves nothing about the losses of other connections.
func (a *attachment) noteDisconnect() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure.Load() == nil {
		a.lost.Store(false)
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
