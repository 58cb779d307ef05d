package member

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Level is what a release can do together with other nodes. Each level includes those before it. See
// the package's comment.
type Level uint32

// The levels. Whoever adds a call between nodes, or a kind of record in the metadata, that an older
// release must not meet, adds a level, makes it the Newest, and calls Table.Use before the first use.
const (
	LevelAdminState  Level = 1 // Member.AdminState: a leader that does not know it stores data on nodes that are to have none
	LevelIncarnation Level = 2 // Member.Incarnation: a node that does not know it cannot talk to one in a later incarnation
	LevelGroups      Level = 3 // further groups: a node that does not know them has no part in any
	LevelMoves       Level = 4 // sessions move with their volume, and volumes into the first group: a leader that does not know it loses both

	LevelOwnerQuotas Level = 5 // quotas of users and groups: a leader that does not know them does not enforce them
	LevelRoles       Level = 6 // Member.Role and shared settings: a leader that does not know them forgets both

	Newest = LevelRoles // that this release knows
)

// levelSetting is the name of the record with a levelRecord. It is apart from the table: an older leader
// writes that anew, without what it does not know.
const levelSetting = "cluster.level"

// levelRecord is the level of a cluster, as JSON. It never falls.
type levelRecord struct {
	Level   Level  `json:"level"`
	Release string `json:"release"` // that raised it, to be named to older ones
}

// refuse says fsapi.Invalid to a release that knows less than the cluster uses.
func (r levelRecord) refuse(knows Level) error {
	if knows >= r.Level {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "its strake is too old for this cluster, which uses features of %s: install that or a newer one", r.Release)
}

func (t *Table) readLevel(ctx context.Context) error {
	b, err := t.records.Setting(ctx, levelSetting)
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var r levelRecord
	if err := json.Unmarshal(b, &r); err != nil {
		return fsapi.Wrap(fsapi.Corrupt, err, "read the cluster version")
	}
	if err := r.refuse(Newest); err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "this machine cannot be the leader")
	}
	t.level.Store(&r)
	return nil
}

// Level is the cluster's. 0: it has none yet, or there is no cluster.
func (t *Table) Level() Level { return t.levelNow().Level }

func (t *Table) levelNow() levelRecord {
	if r := t.level.Load(); r != nil {
		return *r
	}
	return levelRecord{}
}

// Allow says fsapi.Invalid where a node that knows a level is too old to take part.
func (t *Table) Allow(knows Level) error { return t.levelNow().refuse(knows) }

// Known is the error that Use would have now. It raises nothing.
func (t *Table) Known(l Level, known map[Number]Level) error {
	now := t.now.Load()
	if now == nil {
		return errNone
	}
	if t.Level() >= l {
		return nil
	}
	var old []string
	for i := range now.Members {
		if m := &now.Members[i]; known[m.Number] < l {
			old = append(old, m.Name)
		}
	}
	if len(old) > 0 {
		return fsapi.Errorf(fsapi.NotSupported, "not all nodes support this yet: install the newest strake on %s. An unreachable node must be started or removed", strings.Join(old, ", "))
	}
	return nil
}

// Use raises the cluster's level, unless it is as high already: fsapi.NotSupported while a member does not
// know that much, as the members say themselves. One that is not in known has not said it. release is the
// version that runs here.
func (t *Table) Use(ctx context.Context, l Level, known map[Number]Level, release string) error {
	t.changing.Lock() // nobody joins meanwhile
	defer t.changing.Unlock()
	if err := t.Known(l, known); err != nil || t.Level() >= l {
		return err
	}
	r := &levelRecord{Level: l, Release: release}
	b, err := json.Marshal(r)
	if err == nil {
		err = t.records.PutSetting(ctx, levelSetting, b)
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "store the cluster version")
	}
	t.level.Store(r)
	return nil
}

// AdminState is what is asked of a node's drives, besides what is wanted of each. It is stored as text.
type AdminState string

// The admin states.
const (
	InService AdminState = ""
	Cordoned  AdminState = "cordoned" // nothing new is stored on them
	Draining  AdminState = "draining" // and what they have goes elsewhere
)

// AdminStateOf is what is asked of a node's drives; InService for one that is no member.
func (t *Table) AdminStateOf(name string) AdminState {
	r := t.now.Load()
	if r == nil {
		return InService
	}
	if i := slices.IndexFunc(r.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return r.Members[i].AdminState
	}
	return InService
}
