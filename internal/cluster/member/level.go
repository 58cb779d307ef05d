package member

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Level is a cluster version. It gates features during a rolling upgrade, and each level includes the lower ones. See
// the package comment.
type Level uint32

// The levels. For a new call between nodes, or a new kind of metadata record, that an older release must not see: add a
// level, make it NewestLevel, and call Table.RaiseLevel before the first use.
const (
	// OldestLevel is the level of OldestRelease, so every node that takes part supports it. A leader raises the cluster to
	// it when its term begins. The features up to it need no gate.
	OldestLevel Level = 6

	// Format15Level allows stored format 15: frames of version 2, and BLAKE3.
	Format15Level Level = 7

	// OneClusterLevel lets further metadata groups use the cluster map, and the certificates and ports of their nodes.
	OneClusterLevel Level = 8

	NewestLevel = OneClusterLevel // the highest that this release supports
)

// levelSetting names the stored levelRecord. It is separate from the table, which an older leader rewrites without
// unknown fields.
const levelSetting = "cluster.level"

// levelRecord is the level of a cluster, as JSON. It never falls.
type levelRecord struct {
	Level   Level  `json:"level"`
	Release string `json:"release"` // the release that raised it, for error messages
}

// checkSupported returns fsapi.Invalid if supported is below the cluster version.
func (r levelRecord) checkSupported(supported Level) error {
	if supported >= r.Level {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "its strake is too old for this cluster, which uses features of %s: install that or a newer one", r.Release)
}

func (t *Table) readLevel(ctx context.Context) error {
	var r levelRecord
	if _, err := t.records.SettingJSON(ctx, levelSetting, "the cluster version", &r); err != nil {
		return err
	}
	t.level.Store(&r)
	return fsapi.Wrap(fsapi.Invalid, r.checkSupported(NewestLevel), "this machine cannot be the leader")
}

// Level returns the cluster version, or 0 if none is set or there is no cluster.
func (t *Table) Level() Level { return t.level.Load().Level }

// CheckNodeLevel returns fsapi.Invalid if a node that supports only that level is too old for the cluster.
func (t *Table) CheckNodeLevel(supported Level) error {
	return t.level.Load().checkSupported(supported)
}

// RaiseLevel raises the cluster version to at least l. supported holds the levels that the members reported; it returns
// fsapi.NotSupported if l is above OldestLevel and one of them is lower or missing. release is this program's version.
// A nil supported raises it whatever they support.
func (t *Table) RaiseLevel(ctx context.Context, l Level, supported map[NodeID]Level, release string) error {
	t.updateMu.Lock() // blocks joins
	defer t.updateMu.Unlock()
	now := t.current.Load()
	if now == nil {
		return errNoCluster
	}
	if t.Level() >= l {
		return nil
	}
	var old []string
	for i := range now.Members {
		if m := &now.Members[i]; supported != nil && max(supported[m.NodeID], OldestLevel) < l {
			old = append(old, m.Name)
		}
	}
	if len(old) > 0 {
		return fsapi.Errorf(fsapi.NotSupported, "not all nodes support this yet: install the newest strake on %s. "+
			"An unreachable node must be started or removed", strings.Join(old, ", "))
	}
	r := &levelRecord{Level: l, Release: release}
	if err := t.records.PutSettingJSON(ctx, levelSetting, r); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "store the cluster version")
	}
	t.level.Store(r)
	return nil
}

// AdminState applies to all drives of a node, in addition to each drive's own state. It is stored as text.
type AdminState string

// The admin states.
const (
	InService AdminState = ""
	Cordoned  AdminState = "cordoned" // new data goes there only as the last resort
	Draining  AdminState = "draining" // cordoned, and their data is moved away
)

// AdminStateOf returns a node's admin state, or InService for an unknown name.
func (t *Table) AdminStateOf(name string) AdminState {
	m, _ := t.ByName(name)
	return m.AdminState
}
