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

// State is what a replica remembers: a setting of the store, in JSON.
type State struct {
	Volume fsapi.VolumeID `json:"-"`
	As     string         `json:"as"`   // what the source calls it
	From   string         `json:"from"` // for people: which volume of which server
	Of     string         `json:"of"`   // Description.Of of that volume
	// Access is how the source is reached. It belongs to who makes Sources.
	Access json.RawMessage `json:"access"`

	// Moments are those that are whole here, the oldest first. The last one is shown.
	Moments []Whole `json:"moments,omitempty"`
	// AsOf is until when all that happened at the source is in the last moment, by the clock here.
	AsOf  time.Time `json:"as_of"`
	Round *Round    `json:"round,omitempty"`
	Back  *Back     `json:"back,omitempty"`
	// Start is a snapshot that is shown until the first moment has come, and StartName its name.
	Start     fsapi.SnapshotID `json:"start,omitempty"`
	StartName string           `json:"start_name,omitempty"`
	// Left is the snapshot of what this volume had, when it began to follow, that the source has
	// not; "": there was nothing.
	Left string `json:"left,omitempty"`
	// Quotas are those of directories that the volume had when it began to follow. They come back when
	// it is promoted.
	Quotas map[fsapi.Ino]meta.Quota `json:"quotas,omitempty"`
	// History says that the replica gets the snapshots and the trash of its source, too.
	History bool `json:"history,omitempty"`
	// Promoting says that the volume is to become one of its own.
	Promoting bool `json:"promoting,omitempty"`
}

// Whole is a moment of the source that is whole here.
type Whole struct {
	Name     string           `json:"name"`
	Snapshot fsapi.SnapshotID `json:"snapshot"`
	Taken    time.Time        `json:"taken"` // by the clock of the source
}

// Round is a moment that is on its way.
type Round struct {
	Moment
	Asked time.Time `json:"asked"`          // when it was asked for, by the clock here
	Mark  meta.Mark `json:"mark,omitempty"` // how far it is
	Come  bool      `json:"come,omitempty"` // all of it has come
	Done  Amount    `json:"done"`
	All   Amount    `json:"all"`
}

// Back is the way from how the volume was to a moment.
type Back struct {
	From fsapi.SnapshotID `json:"from"` // of how it was
	To   fsapi.SnapshotID `json:"to"`
	Drop string           `json:"drop,omitempty"` // the name of From, where nobody needs it afterwards
	Mark meta.Mark        `json:"mark,omitempty"`
}

// last is the moment that is shown; zero where none has come yet.
func (s *State) last() Whole {
	if len(s.Moments) == 0 {
		return Whole{}
	}
	return s.Moments[len(s.Moments)-1]
}

const stateSettings = "replica/"

func stateSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("%s%d", stateSettings, vol) }

// States are those of all replicas in a store.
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

// StateOf is that of one volume; ok is false where it is no replica.
func StateOf(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) (s State, ok bool, err error) {
	if ok, err = m.SettingJSON(ctx, stateSetting(vol), "setting "+stateSetting(vol), &s); ok {
		s.Volume = vol
	}
	return s, ok, err
}

// put stores the state, and returns when it is durable.
func (s *State) put(ctx context.Context, m *meta.Store) error {
	return m.PutSettingJSON(ctx, stateSetting(s.Volume), s)
}
