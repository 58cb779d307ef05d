package replica

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// State is a replica's durable progress, stored as one JSON setting. It suffices to resume a pass, rollback or
// promotion after a crash.
type State struct {
	Volume      fsapi.VolumeID `json:"-"`
	Name        string         `json:"as"`   // of the replica, at the source
	SourceLabel string         `json:"from"` // the source volume and server, for display
	SourceID    string         `json:"of"`   // Description.SourceID of that volume
	// SourceAccess holds the source's address and credentials. It is opaque to this package.
	SourceAccess json.RawMessage `json:"access"`

	// SyncPoints lists the snapshots of the source that were received completely, oldest first. Readers see the last.
	SyncPoints []LocalSyncPoint `json:"moments,omitempty"`
	// AsOf is the local time up to which the replica has all changes of the source.
	AsOf     time.Time `json:"as_of"`
	Pass     *Pass     `json:"round,omitempty"`
	Rollback *Rollback `json:"back,omitempty"`
	// InitialSnapshot holds the volume's content from before it followed, if it shares no sync point with the source.
	// Readers see it until the first pass completes.
	InitialSnapshot     fsapi.SnapshotID `json:"start,omitempty"`
	InitialSnapshotName string           `json:"start_name,omitempty"`
	// DivergedSnapshot names the snapshot that preserves the local changes from before the volume followed, or is empty if
	// there were none.
	DivergedSnapshot string `json:"left,omitempty"`
	// Quotas are those of directories that the volume had when it began to follow. They come back when
	// it is promoted.
	Quotas map[fsapi.Ino]meta.Quota `json:"quotas,omitempty"`
	// WithHistory says that the replica gets the snapshots and the trash of its source, too.
	WithHistory bool `json:"history,omitempty"`
	// Promoting is set while a promotion is incomplete.
	Promoting bool `json:"promoting,omitempty"`
}

// LocalSyncPoint is a sync point that the replica has received completely.
type LocalSyncPoint struct {
	Name     string           `json:"name"`
	Snapshot fsapi.SnapshotID `json:"snapshot"`
	Taken    time.Time        `json:"taken"` // by the clock of the source
}

// Pass is the progress of the transfer of one sync point.
type Pass struct {
	SyncPoint
	Started  time.Time   `json:"asked"`          // by the local clock
	Cursor   meta.Cursor `json:"mark,omitempty"` // where to resume
	Received bool        `json:"come,omitempty"` // all pages are stored
	Done     Amount      `json:"done"`
	Total    Amount      `json:"all"`
}

// Rollback is the progress of reverting the live tree to a sync point.
type Rollback struct {
	From           fsapi.SnapshotID `json:"from"` // snapshot of the live tree at the start
	To             fsapi.SnapshotID `json:"to"`
	SnapshotToDrop string           `json:"drop,omitempty"` // the name of From, if it is to be deleted afterwards
	Cursor         meta.Cursor      `json:"mark,omitempty"`
}

// lastSyncPoint returns the newest complete sync point, or the zero value.
func (s *State) lastSyncPoint() LocalSyncPoint {
	if len(s.SyncPoints) == 0 {
		return LocalSyncPoint{}
	}
	return s.SyncPoints[len(s.SyncPoints)-1]
}

// olderSyncPoints names all but the last.
func (s *State) olderSyncPoints() (names []string) {
	for i := range len(s.SyncPoints) - 1 {
		names = append(names, s.SyncPoints[i].Name)
	}
	return names
}

// ShownSnapshot returns the snapshot that readers of the replica see: the last sync point, or else its content from
// before it followed. It returns 0, the live tree, if there is neither.
func (s *State) ShownSnapshot() fsapi.SnapshotID {
	if last := s.lastSyncPoint(); last.Snapshot != 0 {
		return last.Snapshot
	}
	if s.Rollback != nil {
		return s.Rollback.From
	}
	return s.InitialSnapshot
}

const stateSettings = "replica/"

func stateSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("%s%d", stateSettings, vol) }

// States returns the state of every replica in a store.
func States(ctx context.Context, m *meta.Store) (list []State, err error) {
	err = m.EachSetting(ctx, stateSettings, func(name string, value []byte) error {
		n, err := strconv.ParseUint(strings.TrimPrefix(name, stateSettings), 10, 32)
		s := State{Volume: fsapi.VolumeID(n)}
		if err == nil {
			err = json.Unmarshal(value, &s)
		}
		if err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read setting "+name)
		}
		list = append(list, s)
		return nil
	})
	return list, err
}

// StateOf returns a volume's state. ok is false if it is not a replica.
func StateOf(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) (s State, ok bool, err error) {
	if ok, err = m.SettingJSON(ctx, stateSetting(vol), "setting "+stateSetting(vol), &s); ok {
		s.Volume = vol
	}
	return s, ok, err
}

// save stores the state durably.
func (s *State) save(ctx context.Context, m *meta.Store) error {
	return m.PutSettingJSON(ctx, stateSetting(s.Volume), s)
}
