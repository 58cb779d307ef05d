package drives

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// A replacement drive takes over the name and settings of the old drive at once. The old drive is renamed
// NAME-old, drains, and is forgotten when it is empty. Three steps become durable in this order: the successor
// setting, both drive records in one transaction, and the replace job. The setting has no effect without the
// records, and upkeep starts the job after a crash before the last step.

// successorSetting is the prefix of the settings that hold a successorRecord. The id of the replaced
// drive follows.
const successorSetting = "drive.successor."

// successorRecord names the drive that replaces another. It is stored as JSON.
type successorRecord struct {
	Form int    `json:"form"` // 1
	By   string `json:"by"`   // its id
}

const successorForm = 1

// Successor returns the drive that replaces one that is leaving; 0: none.
func (t *Table) Successor(id fsapi.DriveID) fsapi.DriveID {
	var r successorRecord
	found, _ := t.o.Meta.SettingJSON(context.Background(), successorSetting+id.String(), "the successor of a drive", &r)
	if !found || r.Form != successorForm {
		return 0
	}
	by, err := fsapi.ParseDriveID(r.By)
	t.mu.Lock()
	defer t.mu.Unlock()
	_, known := t.recs[by]
	if old, ok := t.recs[id]; err != nil || !known || !ok || !t.Wanted(old).Leaving() {
		return 0
	}
	return by
}

// SetSuccessor records that drive by replaces drive id.
func (t *Table) SetSuccessor(ctx context.Context, id, by fsapi.DriveID) error {
	return t.o.Meta.PutSettingJSON(ctx, successorSetting+id.String(), successorRecord{Form: successorForm, By: by.String()})
}

// Replace creates a drive at req.Path to replace drive id, and returns the new ID. held is the number of bytes
// on the old drive. Nothing is changed if the new location is unsuitable.
func (m *Manager) Replace(ctx context.Context, id fsapi.DriveID, req api.DriveReplace, held int64) (fsapi.DriveID, error) {
	m.changing.Lock()
	defer m.changing.Unlock()
	old, _ := m.Table.Record(id)
	if by := m.Table.Successor(id); by != 0 {
		return 0, fsapi.Errorf(fsapi.Busy, "drive %s is being replaced by drive %s already: 'strake job list' shows how far that is",
			old.Name, m.Table.Label(by))
	}
	rec := successorOf(old, req)
	if node, _, onNode := SplitNodePath(old.Where); onNode && filepath.IsAbs(req.Path) && !req.SameDisk {
		own := ""
		if m.o.Voter == nil {
			own = ". To have a disk of this machine take its place, say so with --same-disk"
		}
		return 0, fsapi.Errorf(fsapi.Invalid, "%s is a disk of node %s, where no command replaces one. %s%s",
			old.Name, node, NewDiskAdvice(old.Name, node), own)
	}
	if err := m.check(&rec); err != nil {
		return 0, err
	}
	if err := m.checkReplacement(ctx, old, rec, req, held); err != nil {
		return 0, err
	}
	if err := setKeys(ctx, m.n, &rec, req.Keys); err != nil {
		return 0, err
	}
	if err := m.identify(ctx, &rec); err != nil {
		return 0, err
	}
	if m.Table.Recorded(rec.ID) && rec.Kind == KindNode {
		return 0, fsapi.Errorf(fsapi.Exist, "%s is drive %s already, as the disks of nodes are added automatically: "+
			"run %s, and its copies are written again on others",
			req.Path, m.Table.Label(rec.ID), shell.Inline("strake drive remove %s", old.Name))
	}
	if m.Table.Recorded(rec.ID) {
		return 0, fsapi.Errorf(fsapi.Exist, "%s is drive %s already: mount the new disk there first, or give another place", req.Path, m.Table.Label(rec.ID))
	}
	d, err := m.openPlace(ctx, rec, req.TakeOver, nil)
	if err != nil {
		return 0, err
	}
	if err := d.Close(); err != nil {
		return 0, err
	}
	if m.Table.Guard.Preserved(rec.ID) {
		return 0, refusePreserved(rec)
	}
	leaving := old
	leaving.Name, leaving.State = m.freeName(old.Name+"-old"), drive.Draining.String()
	if leaving.Domain == old.Name {
		leaving.Domain = leaving.Name
	}
	if err := m.Table.SetSuccessor(ctx, id, rec.ID); err != nil {
		return 0, err
	}
	defer m.Table.Set.Withhold(id)()
	putErr := m.o.Meta.PutDrives(ctx, leaving, rec)
	if putErr != nil && !isCommitted(ctx, m.o.Meta, id, leaving) {
		return 0, putErr
	}
	if err := m.entries.moved(ctx, id, rec.ID); err != nil {
		m.n.Log.Warn("the next start will say that a drive differs from the configuration", "drive", rec.Name, "err", err)
	}
	m.Table.mu.Lock()
	m.Table.recs[id] = leaving    // it stays open as it is, for its readers
	beginOpenLocked(m.Table, rec) // in the same step, or writers would find a tier without drives
	m.Table.mu.Unlock()
	_, dead := m.Table.Capacity(ctx, id)
	// An open bucket does not notice that it was emptied and is the new drive now; opening it again does.
	sameBucket := old.Kind == KindBucket && rec.Kind == KindBucket && PlaceOf(&old).Disk == PlaceOf(&rec).Disk
	if dead != nil || sameBucket {
		closeForReopening(m, leaving)
	}
	if err := m.Table.Set.SetState(id, drive.Draining); errors.Is(err, fsapi.NotExist) {
		_ = m.startWithin(ctx, leaving, ProbeTimeout) // it may be dead: the table says so
	}
	err = m.startWithin(ctx, rec, OpenTimeout)
	m.Changed()
	if req.TakeOver {
		m.tookOver(rec)
	}
	return rec.ID, cmp.Or(putErr, err)
}

// successorOf returns the record for the drive that replaces old.
func successorOf(old meta.DriveRecord, req api.DriveReplace) meta.DriveRecord {
	rec := old
	rec.ID, rec.Where, rec.State = 0, req.Path, drive.Online.String()
	applySettings(&rec, &req.DriveSettings)
	if rec.Keys != "" && (!IsURL(rec.Where) || PlaceOf(&rec).Disk != PlaceOf(&old).Disk) {
		rec.Keys = "" // they are for another bucket
	}
	return rec
}

// freeName returns name, or name with a number if a drive has it.
func (m *Manager) freeName(name string) string {
	free := name
	for i := 2; m.Table.ByName(free) != 0; i++ {
		free = fmt.Sprintf("%s%d", name, i)
	}
	return free
}

// ForgetReplaced forgets a replaced drive. Call it once no data is recorded on the drive.
func (m *Manager) ForgetReplaced(ctx context.Context, id fsapi.DriveID) error {
	name := m.Table.Label(id)
	if !m.Table.Recorded(id) {
		return nil // a command has removed it already
	}
	if err := m.o.Meta.Sync(ctx); err != nil {
		return err
	}
	if _, err := m.Forget(ctx, id); err != nil {
		return err
	}
	m.n.Log.Info("a drive was replaced: this store does not need the old disk any more", "drive", strings.TrimSuffix(name, "-old"))
	return nil
}

// NewDiskAdvice says what to do if the disk of a node is dead. The text has no final full stop.
func NewDiskAdvice(name, node string) string {
	return fmt.Sprintf("If it is dead, put in another, replace its [[drive]] in the configuration of %s by one with a new name, "+
		"and restart the server there. Then run %s", node, shell.Inline("strake drive remove %s", name))
}
