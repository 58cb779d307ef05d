package drives

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Claims keep two copies of one store from writing to the same drive. Each process draws a random incarnation,
// writes it to the drives that it opens, and records it in the metadata. If a drive shows another incarnation,
// then a copy of the store has opened it since, or this metadata is older than the drive, or the drive is an
// older image of itself. Guard tells these cases apart by the drive's generation.
//
// The record is made durable before the drive is marked, and includes the mark that was found
// there: whichever of the two a crash leaves on the drive is this store's. An unreachable drive
// keeps its record, however often the store is opened meanwhile. A follower claims nothing. For the
// places that only hold metadata backups, see backupclaim.go.

// claimSetting is the prefix of the settings that hold a claimRecord. The drive's id follows.
const claimSetting = "drive.claim."

// anyClaimSetting exists from a metadata restore until each drive has been claimed, or has a record
// with Any set. Meanwhile, drives without a record are taken over from whichever copy of the store
// had them.
const anyClaimSetting = "drive.claims.restored"

// claimRecord is the stored claim of a drive, as JSON. Incarnations are hexadecimal; "" means that
// the drive was unclaimed, or claimed by a release without incarnations.
type claimRecord struct {
	Form int    `json:"form"`          // 1
	Now  string `json:"now,omitempty"` // the incarnation that was about to be written
	Was  string `json:"was,omitempty"` // the incarnation that the drive had before
	Any  bool   `json:"any,omitempty"` // accept any incarnation: the metadata was restored
	// Rechecks is set by the releases that keep meta.Recheck records. Every server and leader
	// rewrites the records of the drives it opens, and an older release drops this field.
	Rechecks bool `json:"rechecks,omitempty"`
	// Holders is set likewise by the releases that keep locks for the recorded clients of NFSv4.
	Holders bool `json:"holders,omitempty"`
	// Handover is what must be done before the drive is used.
	Handover handover `json:"handover,omitzero"`
}

// claimForm is the format version of a claimRecord.
const claimForm = 1

// knows reports whether a drive marked with an incarnation belongs to this copy of the store.
func (c *claimRecord) knows(i identity.Incarnation) bool {
	text := incarnationText(i)
	return c.Any || text == c.Now || text == c.Was
}

// incarnationText formats an incarnation for a claimRecord.
func incarnationText(i identity.Incarnation) string {
	if i == (identity.Incarnation{}) {
		return ""
	}
	return i.String()
}

func decodeClaim(b []byte) (c claimRecord, err error) {
	if err := json.Unmarshal(b, &c); err != nil {
		return c, fsapi.Errorf(fsapi.Corrupt, "the record of a drive's claim: %w", err)
	}
	if c.Form != claimForm {
		return c, fsapi.Errorf(fsapi.NotSupported, "the record of a drive's claim has the form %d, which is not known to this release; use a newer one", c.Form)
	}
	for _, text := range []string{c.Now, c.Was} {
		if text == "" {
			continue
		}
		if _, err := identity.ParseIncarnation(text); err != nil {
			return c, err
		}
	}
	return c, nil
}

// claims are the records of claims in a store's metadata. Safe for concurrent use.
type claims struct {
	meta *meta.Store
	mu   sync.Mutex // held during a read-modify-write of a record

	handovers sync.Map // by place, the *sync.Mutex that finishHandover holds
}

func (c *claims) put(ctx context.Context, id fsapi.DriveID, rec claimRecord) error {
	if err := c.noticeOlderRelease(ctx); err != nil { // first: write overwrites the evidence
		return err
	}
	return c.write(ctx, claimSetting+id.String(), rec)
}

func (c *claims) write(ctx context.Context, setting string, rec claimRecord) error {
	rec.Form, rec.Rechecks, rec.Holders = claimForm, true, true
	err := c.meta.PutSettingJSON(ctx, setting, &rec)
	return fsapi.Wrap(fsapi.KindOf(err), err, "record the claim of a drive")
}

// noticeOlderRelease detects from the claim records that an older release has run the store, and compensates
// for the features that it lacks. Files that it moved did not get the copies of their new policy (D15), so all
// files are rechecked. It may have granted locks that conflict with those of NFSv4 clients, so these clients
// may not reclaim theirs. The records of unreachable drives are rewritten too, so that each such run is
// detected only once.
func (c *claims) noticeOlderRelease(ctx context.Context) error {
	older, recheck := map[string]claimRecord{}, false
	err := c.meta.Settings(ctx, claimSetting, func(name string, value []byte) bool {
		if rec, err := decodeClaim(value); err == nil && (!rec.Rechecks || !rec.Holders) { // opening the drive reports a bad record
			older[name], recheck = rec, recheck || !rec.Rechecks
		}
		return true
	})
	if err != nil || len(older) == 0 {
		return err
	}
	if recheck {
		if err := c.meta.ForgetRechecked(ctx); err != nil {
			return err
		}
	}
	if err := forgetNFSClients(ctx, c.meta); err != nil {
		return err
	}
	for name, rec := range older {
		if err := c.write(ctx, name, rec); err != nil {
			return err
		}
	}
	return nil
}

// forgetNFSClients deletes the records of all NFSv4 clients, so that none can reclaim its locks.
func forgetNFSClients(ctx context.Context, m *meta.Store) error {
	return local.DeleteNFSClients(ctx, m, func(fsapi.VolumeID) bool { return true })
}

// get returns the record of a drive, or fsapi.NotExist.
func (c *claims) get(ctx context.Context, id fsapi.DriveID) (claimRecord, error) {
	b, err := c.meta.Setting(ctx, claimSetting+id.String())
	if err != nil {
		return claimRecord{}, err
	}
	return decodeClaim(b)
}

// drop forgets the claim of a drive that was released.
func (c *claims) drop(ctx context.Context, id fsapi.DriveID) error {
	return c.meta.DeleteSetting(ctx, claimSetting+id.String())
}

// restored reports whether drives without a record are taken over.
func (c *claims) restored(ctx context.Context) (bool, error) {
	_, err := c.meta.Setting(ctx, anyClaimSetting)
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	return err == nil, err
}

// knows reports whether this copy of the store marked a drive with the incarnation found on it.
// Without a record, only the zero incarnation is known, unless the metadata was restored.
func (c *claims) knows(ctx context.Context, id fsapi.DriveID, found identity.Incarnation) (bool, error) {
	rec, err := c.get(ctx, id)
	switch {
	case err == nil:
		return rec.knows(found), nil
	case !errors.Is(err, fsapi.NotExist):
		return false, err
	case found == (identity.Incarnation{}):
		return true, nil
	}
	return c.restored(ctx)
}

// takesAny reports whether a drive may be taken over from any copy of the store, because the metadata
// was restored.
func (c *claims) takesAny(ctx context.Context, id fsapi.DriveID) (bool, error) {
	rec, err := c.get(ctx, id)
	if errors.Is(err, fsapi.NotExist) {
		return c.restored(ctx)
	}
	return err == nil && rec.Any, err
}

// finishRestore ends the period after a restore. It records that unreachable drives are taken over when
// they return, and reports whether there was a restore.
func (c *claims) finishRestore(ctx context.Context, recs []meta.DriveRecord) (restored bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.noticeOlderRelease(ctx); err != nil { // perhaps no drive is claimed before upkeep starts
		return false, err
	}
	if restored, err = c.restored(ctx); err != nil || !restored {
		return restored, err
	}
	for _, rec := range recs {
		_, err := c.get(ctx, rec.ID)
		if errors.Is(err, fsapi.NotExist) {
			err = c.put(ctx, rec.ID, claimRecord{Any: true})
		}
		if err != nil {
			return true, err
		}
	}
	return true, c.meta.DeleteSetting(ctx, anyClaimSetting)
}

// ResetClaims makes restored metadata claim whichever drives of the store it finds: its claim records
// are older than the drives. It also keeps the locks and handles of clients from applying to other files.
func ResetClaims(ctx context.Context, e kv.Engine) error {
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return err
	}
	if err := (&claims{meta: m}).noticeOlderRelease(ctx); err != nil {
		return err
	}
	if err := forgetNFSClients(ctx, m); err != nil { // their files have gone back in time
		return err
	}
	if err := SkipLostInodes(ctx, m); err != nil {
		return err
	}
	var names []string
	err = m.Settings(ctx, claimSetting, func(name string, _ []byte) bool {
		names = append(names, name)
		return true
	})
	for _, name := range names {
		err = errors.Join(err, m.DeleteSetting(ctx, name))
	}
	if err != nil {
		return err
	}
	ledger, err := rollback.OpenLedger(ctx, m)
	if err == nil {
		err = ledger.Chosen(ctx)
	}
	if err != nil {
		return err
	}
	return m.PutSetting(ctx, anyClaimSetting, []byte("{}"))
}

// incarnation returns the incarnation with which this process claims a drive. That is normally the process's
// own. A drive that was taken over from a copy of the store gets a new one, which that copy cannot know.
func (t *Table) incarnation(id fsapi.DriveID) identity.Incarnation {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i, ok := t.retaken[id]; ok {
		return i
	}
	return t.o.Incarnation
}

// renewIncarnation draws another incarnation to mark a drive with.
func (t *Table) renewIncarnation(id fsapi.DriveID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retaken[id] = identity.NewIncarnation()
}

// claimHook returns the callback that admits a drive and records its claim before it is marked.
func (m *Manager) claimHook(rec meta.DriveRecord, mine identity.Incarnation, takeOver bool) identity.ClaimHook {
	return func(ctx context.Context, found identity.Owner) (err error) {
		defer func() {
			// The claim cannot be made durable now, so let openPlace retry with the incarnation that the drive
			// already has. That is safe because the shared engine fences other servers. A bucket defers its
			// claim instead.
			if meta.IsQueued(err) && rec.Kind != KindBucket && !takeOver && found.Incarnation != (identity.Incarnation{}) {
				m.Table.mu.Lock()
				defer m.Table.mu.Unlock()
				m.Table.retaken[rec.ID] = found.Incarnation
			}
		}()
		c := m.claims
		restored, err := c.takesAny(ctx, rec.ID)
		if err != nil {
			return err
		}
		if err := m.checkSpaceToSetAside(ctx, rec, found.Store); err != nil {
			return err
		}
		dismissed := m.Table.Guard.ledger.Record(rec.ID).Dismissed
		if err := m.Table.Guard.admit(ctx, rec, found, takeOver, restored); err != nil {
			return err
		}
		m.Table.Guard.unasked.Delete(rec.ID)
		if takeOver {
			if err := m.Table.Guard.noteTakeOver(ctx, rec.ID, found); err != nil {
				return err
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		pending, err := c.pendingHandover(ctx, rec.ID)
		if err != nil {
			return err
		}
		return c.put(ctx, rec.ID, claimRecord{
			Now: incarnationText(mine), Was: incarnationText(found.Incarnation),
			Handover: pending.after(found.Store, m.n.Owner().Store, takeOver || restored, takeOver || dismissed || m.Table.Guard.accepted),
		})
	}
}

// soleServer implements bucket.Options.SoleServer: it reports whether no other server can be using d. Voters
// and shared engines fence other servers themselves. Otherwise the drive's mark must be current and come from
// this data directory, whose lock this process holds. A copied directory has another identity.
func (g *Guard) soleServer(ctx context.Context, d drive.Drive) bool {
	if g.isUnasked(d.Info().ID) {
		return false
	}
	if !g.embedded() {
		return true
	}
	m, err := rollback.ReadMark(ctx, d)
	return err == nil && g.self.Dir != "" && m.Process.Dir == g.self.Dir && g.ledger.Record(d.Info().ID).Age(m.For(g.store()), true) == rollback.Current
}

// refuseCopy is the error for a drive that a copy of this store has opened since.
func refuseCopy(rec meta.DriveRecord, found identity.Owner) error {
	return fsapi.Errorf(fsapi.Busy,
		"%s was last opened by another copy of this store (from host %s on %s): "+
			"either that one is in use, or the metadata here is older than the drive, as after a data directory or machine was copied, "+
			"rolled back or restored from files. Two copies on one drive destroy each other's data: see that only one runs. "+
			"Then %s brings the newest metadata that the drive has, or %s (of a drive that is not listed: "+
			"%s) claims the drive for what is here",
		rec.Where, found.Host, found.Since.UTC().Format(time.DateOnly), shell.Inline("strake meta restore --drive %s", rec.Where),
		shell.Inline("strake drive set %s --take-over", rec.Name), shell.Inline("strake drive add %s %s --take-over", rec.Name, rec.Where))
}
