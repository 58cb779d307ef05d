package drives

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/datadir"
)

// This file protects the keyring and the metadata that a drive has when this store claims it (D32). Those of another store
// are set aside for good. Those of another history of this store are pinned for a time.

// handover is the work that remains between the claim of a drive and its first use. It is recorded before the drive's owner
// record is overwritten, so that a crash only postpones it. The zero value means none.
type handover struct {
	From string `json:"from"` // the store that had the drive; all zeros if it had no owner
	// Forced means that the drive was claimed whatever its history, after a restore or by --take-over.
	Forced bool `json:"forced,omitempty"`
	// Unmerged means that no restore has merged the drive's keyring into this store's.
	Unmerged bool `json:"unmerged,omitempty"`
}

// after returns the handover that a claim from the store found leaves, while h is unfinished.
func (h handover) after(found, own identity.StoreID, forced, unmerged bool) handover {
	if found != own || forced && h.From == "" {
		h.From = found.String()
	}
	h.Forced = h.Forced || forced
	h.Unmerged = h.Unmerged || forced && unmerged && found == own
	return h
}

// pendingHandover returns the unfinished handover of a drive.
func (c *claims) pendingHandover(ctx context.Context, id fsapi.DriveID) (handover, error) {
	rec, err := c.get(ctx, id)
	if errors.Is(err, fsapi.NotExist) {
		return handover{}, nil
	}
	return rec.Handover, err
}

func (c *claims) setHandover(ctx context.Context, id fsapi.DriveID, h handover) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	rec, err := c.get(ctx, id)
	if err != nil {
		return err
	}
	rec.Handover = h
	return c.put(ctx, id, rec)
}

// finishHandover completes the handover of a drive that was just opened. After an error the drive must not be used.
func (m *Manager) finishHandover(ctx context.Context, rec meta.DriveRecord, d drive.Drive) error {
	if m.Table.Guard.ReadOnly() || m.Table.Guard.Preserved(rec.ID) { // it was not claimed
		return nil
	}
	// An attempt to open a bucket goes on after its timeout, and no lock file keeps the next one out.
	entry, _ := m.claims.handovers.LoadOrStore(rec.Where, new(sync.Mutex))
	mu := entry.(*sync.Mutex)
	mu.Lock()
	defer mu.Unlock()
	h, err := m.claims.pendingHandover(ctx, rec.ID)
	if err != nil || h == (handover{}) {
		return err
	}
	if err := m.setAside(ctx, rec, d, h.From); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "cannot set aside the metadata of the store that had %s: %w. "+
			"Nothing of it is lost: free some space there, or move an unreadable file away, and try again", rec.Where, err)
	}
	own := m.Table.Guard.store()
	if h.From != own { // from here on, a retry must take meta/ for this store's
		h.From = own
		if err := m.claims.setHandover(ctx, rec.ID, h); err != nil {
			return err
		}
	}
	if err := checkpoint.BringBack(ctx, d, own); err != nil {
		return err
	}
	if err := m.keepAbandoned(ctx, rec, d, h); err != nil {
		return err
	}
	if err := m.claims.setHandover(ctx, rec.ID, handover{}); !meta.IsQueued(err) { // the rest can be repeated
		return err
	}
	return nil
}

// checkSpaceToSetAside refuses to claim another store's disk that is too full to move that store's largest blob of
// metadata. After the claim, neither store could use the disk.
func (m *Manager) checkSpaceToSetAside(ctx context.Context, rec meta.DriveRecord, found identity.StoreID) error {
	if rec.Kind == KindBucket || found == (identity.StoreID{}) || found == m.n.Owner().Store {
		return nil
	}
	d, _, err := m.Table.Guard.inspect(ctx, rec)
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }() // nothing was written
	var largest int64
	if err := d.List(ctx, checkpoint.Prefix, "", func(b drive.Blob) error { largest = max(largest, b.Size); return nil }); err != nil {
		return err
	}
	c, err := d.Capacity(drive.LastResort(ctx))
	if err != nil || c.Avail >= largest {
		return err
	}
	return fsapi.Errorf(fsapi.NoSpace, "%s is too full to set aside the metadata of the store that has it: free %s on its disk, and try again",
		rec.Where, units.FormatSize(largest-c.Avail))
}

// lastUser returns the store whose metadata a drive may have in meta/, or "" if that is unknown. owner had the owner record.
func (m *Manager) lastUser(ctx context.Context, d drive.Drive, owner string) (string, error) {
	mark, err := rollback.ReadMark(ctx, d)
	if err != nil {
		return "", err
	}
	if owner == (identity.StoreID{}).String() { // a removed drive keeps its mark
		return mark.Store, nil
	}
	if mark.Store == "" || mark.Store == owner || mark.Store == m.Table.Guard.store() {
		return owner, nil
	}
	formers, err := checkpoint.ListFormers(ctx, d)
	if err != nil || formers[mark.Store] != nil { // the owner writes no marks, or the store before it wrote a late one
		return owner, err
	}
	return mark.Store, nil // the owner never finished its handover, and a restore or a reinstall has lost the record of that
}

// setAside moves the keyring and metadata of the drive's previous user out of the way.
func (m *Manager) setAside(ctx context.Context, rec meta.DriveRecord, d drive.Drive, owner string) error {
	previous, err := m.lastUser(ctx, d, owner)
	if err != nil {
		return err
	}
	dir, err := checkpoint.SetAside(ctx, d, previous, m.Table.Guard.store(), m.n.Keys.StoreKey())
	if err != nil || dir == "" {
		return err
	}
	m.n.Log.Info("the keyring and metadata of another store were set aside", "drive", rec.Name, "in", dir)
	m.Table.mu.Lock()
	defer m.Table.mu.Unlock()
	m.Table.creationNotes[rec.ID] = "the files of the store that had this drive do not appear here, but stay on it: " +
		"'strake extract' with that store's recovery kit reads them. Its keyring and metadata are now in " + dir
	return nil
}

// keepAbandoned keeps this store's own metadata and keys on a drive, if they may be of another history.
func (m *Manager) keepAbandoned(ctx context.Context, rec meta.DriveRecord, d drive.Drive, h handover) error {
	if !h.Forced || InEngineBucket(m.n.Config.Engine.URL, rec.Where) && m.Table.IsSparedCopy(rec.ID) { // nothing replaces the metadata on such a drive
		return nil
	}
	if h.Unmerged {
		copies, err := checkpoint.Keyrings(ctx, []drive.Drive{d})
		if err != nil && !fsapi.IsDamage(err) {
			return err
		}
		for _, data := range copies {
			if err := datadir.KeepIfLocked(ctx, m.n, data); err != nil {
				return err
			}
		}
	}
	unwritten, err := checkpoint.Pin(ctx, d, m.o.Meta.Ages().Wall)
	noAnswer := ctx.Err() != nil || errors.Is(err, fsapi.TimedOut) || errors.Is(err, fsapi.NoDevice) // the next open tries again
	if err == nil || noAnswer {
		return err
	}
	m.n.Log.Warn("the earlier metadata on a drive cannot be pinned there", "drive", rec.Name, "err", err)
	return recordUnwrittenPins(ctx, m.o.Meta, unwritten)
}

// TakeBack claims a drive from the store that took it over, opens it and records it. It is for a recovery, which has
// checked that no server uses the drive.
func (m *Manager) TakeBack(ctx context.Context, rec meta.DriveRecord) error {
	if err := m.claim(ctx, rec); err != nil {
		return err
	}
	if err := m.Start(ctx, rec); err != nil {
		return err
	}
	return m.o.Meta.PutDrive(ctx, rec)
}
