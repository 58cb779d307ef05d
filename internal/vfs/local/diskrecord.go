package local

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

const (
	// attachmentsXattr holds a diskRecord. As an attribute it follows its file to another metadata group, and ends with it.
	// It is neither listed, cloned nor restored.
	attachmentsXattr = "trusted.strake.disk.attachments"
	// maxExpiredAttachments bounds the clients with lost writes that a disk tells apart.
	maxExpiredAttachments = 64
	// attachSyncTimeout bounds the wait for the log, so that a disk can be attached and read during an outage.
	attachSyncTimeout = 2 * time.Second
)

// isDiskRecord reports whether an extended attribute is one that only the volume itself maintains for disks.
func isDiskRecord(name string) bool { return name == attachmentsXattr || name == vacatedXattr }

// diskRecord is the stored attachments of a disk, as JSON.
type diskRecord struct {
	Ino         fsapi.Ino         `json:"ino"` // the record means nothing on a copy of the file
	Attachments []disk.Attachment `json:"attachments"`
}

// loadDisks reads the attachments that the volume's previous server has left. Their grace period begins. No update
// of them may run meanwhile.
func (fs *FS) loadDisks(ctx context.Context) {
	err := fs.view(ctx, func(tx *meta.Tx) error {
		dir, err := tx.Lookup(fsapi.RootIno, disk.Dir)
		if errors.Is(err, fsapi.NotExist) || err == nil && dir.Type != fsapi.TypeDirectory {
			return nil
		}
		if err != nil {
			return err
		}
		for last := ""; ; {
			page, err := tx.ReadDir(dir.Ino, last, copyPage)
			if err != nil || len(page) == 0 {
				return err
			}
			for i := range page {
				last = page[i].Name
				if err := fs.loadDisk(tx, page[i].Ino); err != nil {
					return err
				}
			}
		}
	})
	if err != nil { // the other files must stay available, and diskStates reads a disk's record again
		fs.o.Log.Warn("cannot read which disks were attached: they are not protected until their clients reconnect", "volume", fs.vol, "err", err)
	}
}

// loadDisk installs the stored attachments of a file. No update of them may run meanwhile.
func (fs *FS) loadDisk(tx *meta.Tx, ino fsapi.Ino) error {
	value, err := tx.Xattr(ino, attachmentsXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return nil
	}
	if err != nil {
		return err
	}
	var r diskRecord
	if json.Unmarshal(value, &r) == nil && r.Ino == ino {
		fs.disks.install(ino, r.Attachments)
	}
	return nil
}

// diskStates implements disk.StateXattr. It rereads the record, since the file may have been outside disk.Dir at the start.
func (fs *FS) diskStates(ctx context.Context, n *node) ([]byte, error) {
	if fs.o.ReadOnly || fs.servedSnapshot.Load() != 0 { // the clients are those of another server
		return nil, errNoAttr(n.ino, disk.StateXattr)
	}
	n.ns.RLock()
	defer n.ns.RUnlock()
	if err := fs.view(ctx, func(tx *meta.Tx) error { return fs.loadDisk(tx, n.ino) }); err != nil {
		return nil, err
	}
	return json.Marshal(fs.disks.states(n.ino))
}

// updateDisk implements disk.UpdateXattr.
func (fs *FS) updateDisk(ctx context.Context, c *fsapi.Cred, n *node, ch xattrChange) error {
	if ch.name != disk.UpdateXattr || !disk.IsDoor(c) {
		return fsapi.Errorf(fsapi.NotPermitted, "only the NBD server sets %s", ch.name)
	}
	var u disk.Update
	if err := json.Unmarshal(ch.value, &u); err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, ch.name)
	}
	err := fs.editAttachments(ctx, c, n, func(list []disk.State) ([]disk.State, error) {
		connected := fs.locks.connections(n.ino)[u.Attachment.ID] != vfs.LockNone
		return applyDiskUpdate(list, &u, connected)
	})
	if err == nil && u.Op == disk.OpRelease {
		fs.releaseDiskLoss(n)
	}
	switch {
	case err != nil:
		return err
	case !fs.NeedsReplay(ctx, n.ino): // with ack=async, a flush promises nothing
		return nil
	case u.Op == disk.OpSet:
		return syncMetadata(ctx, &fs.volume)
	}
	ctx, cancel := context.WithTimeout(ctx, attachSyncTimeout)
	defer cancel()
	_ = fs.o.Meta.Sync(ctx) // no write depends on this update, and the next OpSet syncs it
	return nil
}

// releaseDiskLoss keeps the writes that a disk's earlier clients have lost from failing the flush of a new one.
func (fs *FS) releaseDiskLoss(n *node) {
	connected := len(fs.locks.connections(n.ino)) > 0
	n.mu.Lock()
	defer n.mu.Unlock()
	switch l := n.lossLocked(); {
	case l == nil || l.byMount: // a mount's loss is in the status, and stays
	case connected: // the handles that were open at the loss must keep their write-back error
		l.reported = true
	default:
		fs.writeback.supersedeLossLocked(n, 0, fsapi.MaxFileSize)
	}
}

// applyDiskUpdate returns list after u. connected says whether the flock of u.Attachment is held.
func applyDiskUpdate(list []disk.State, u *disk.Update, connected bool) ([]disk.State, error) {
	own := u.Attachment
	isOwn := func(s disk.State) bool { return s.ID == own.ID }
	switch u.Op {
	case disk.OpAttach, disk.OpSet:
		if !connected { // its node has lost its session, and perhaps writes with it
			return nil, fsapi.Errorf(fsapi.Lost, "the connection has lost its lock of the disk: attach it again")
		}
		list = slices.DeleteFunc(list, isOwn)
		if u.Op == disk.OpAttach {
			if err := admitAttachment(list, &own); err != nil {
				return nil, err
			}
		}
		return append(list, disk.State{Attachment: own, Connected: true}), nil
	case disk.OpDetach:
		return slices.DeleteFunc(list, isOwn), nil
	case disk.OpRelease:
		return slices.DeleteFunc(list, func(s disk.State) bool { return !s.Connected }), nil
	}
	return nil, fsapi.Errorf(fsapi.NotSupported, "%q is not an operation on a disk", u.Op)
}

// admitAttachment checks a new attachment against the others, and ends the reservations that it takes up.
func admitAttachment(others []disk.State, a *disk.Attachment) error {
	for i := range others {
		s := &others[i]
		// A client that expects others was exclusive only by the disk's mark, whose present state is in a.
		conflicts := (s.Exclusive && !s.Shared || a.Exclusive) && !s.ReadOnly && !a.ReadOnly
		switch {
		case a.ReadOnly && s.Reserved && s.Exclusive && !s.Shared: // the reader's flock would keep the returning client out
			return fsapi.Errorf(fsapi.Busy, "the disk %s", describeUse(s))
		case s.Client.Is(a.Client): // among the connections of one client, the flocks decide
			if s.ReadOnly == a.ReadOnly {
				s.Reserved = false
			}
		case conflicts && s.InUse():
			return fsapi.Errorf(fsapi.Busy, "the disk %s", describeUse(s))
		}
	}
	return nil
}

// editAttachments commits a change of a disk's attachments, and expires those that are no longer in use. It does not
// sync. edit may be called several times.
func (fs *FS) editAttachments(ctx context.Context, c *fsapi.Cred, n *node, edit func([]disk.State) ([]disk.State, error)) error {
	r := diskRecord{Ino: n.ino}
	m := fs.newMutation(ctx, c, vfs.OpSetattr)
	defer m.close()
	m.willChange(n) // n.ns orders the updates among themselves, and against removals
	m.afterInstall = func() { fs.disks.install(n.ino, r.Attachments) }
	return m.run(func(x *txOp) error {
		in, err := x.loadInode(n.ino)
		if err != nil {
			return err
		}
		list, err := edit(fs.disks.states(n.ino))
		if err != nil {
			return err
		}
		r.Attachments = attachmentsToKeep(list)
		value, err := json.Marshal(r)
		if err != nil {
			return err
		}
		if err := x.tx.SetXattrRetained(in, attachmentsXattr, value); err != nil {
			return err
		}
		return x.storeInode(in, fsapi.ChangeAttr)
	})
}

// attachmentsToKeep returns those that are in use, and one for each client that may have lost writes.
func attachmentsToKeep(list []disk.State) []disk.Attachment {
	var inUse, lost []disk.Attachment
	for _, s := range list {
		s.Expired = !s.InUse()
		listed := slices.ContainsFunc(lost, func(a disk.Attachment) bool { return a.Client == s.Client })
		switch {
		case s.InUse():
			inUse = append(inUse, s.Attachment)
		case s.Unflushed && !listed:
			lost = append(lost, s.Attachment)
		}
	}
	if len(lost) > maxExpiredAttachments {
		lost = slices.DeleteFunc(lost, func(a disk.Attachment) bool { return a.Client.IsGone() })
	}
	if len(lost) > maxExpiredAttachments { // an unknown client stands for them all
		lost = []disk.Attachment{{ID: lost[0].ID, Unflushed: true, Expired: true}}
	}
	return append(lost, inUse...)
}

// expireAttachments stores the end of the grace periods that have passed, or each restart would begin them again.
func (fs *FS) expireAttachments() {
	for _, ino := range fs.disks.inodes() {
		switch err := fs.expireAttachmentsOf(ino); {
		case errors.Is(err, fsapi.Stale): // the file was deleted
			fs.disks.install(ino, nil)
		case err != nil:
			fs.o.Log.Warn("cannot store that a client has left its disk; retrying", "volume", fs.vol, "inode", ino, "err", err)
		}
		fs.disks.dropIfIdle(ino)
	}
}

func (fs *FS) expireAttachmentsOf(ino fsapi.Ino) error {
	if !slices.ContainsFunc(fs.disks.states(ino), func(s disk.State) bool { return !s.InUse() && !s.Expired }) {
		return nil
	}
	n, err := fs.names.pinNode(fs.ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	return fs.editAttachments(fs.ctx, disk.Cred, n, func(list []disk.State) ([]disk.State, error) { return list, nil })
}
