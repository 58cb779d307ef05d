package rollback

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	recordSetting = "drive.generation." // the drive's id follows
	runSetting    = "store.run"
)

// Settings keeps named records in the metadata; *meta.Store implements it. Each change is one
// batch, and is durable when the call returns.
type Settings interface {
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
	PutSetting(ctx context.Context, name string, value []byte) error
	DeleteSetting(ctx context.Context, name string) error
}

// Record is what the metadata knows of a drive's mark. FORMAT.md explains the fields.
type Record struct {
	Form    int       `json:"form"`
	Next    uint64    `json:"next"`
	Done    uint64    `json:"done"`
	Lineage string    `json:"lineage,omitempty"`
	Run     string    `json:"run,omitempty"`
	Stale   time.Time `json:"stale,omitzero"`
	Moved   bool      `json:"moved,omitempty"`

	Fork      checkpoint.Position `json:"fork,omitzero"`
	Newer     checkpoint.Position `json:"newer,omitzero"`
	Dismissed bool                `json:"dismissed,omitempty"`
}

// Run is what the metadata knows of the last server that wrote it. FORMAT.md explains the fields.
// The zero Run is that of metadata which no server of this release has written.
type Run struct {
	Form     int           `json:"form"`
	ID       string        `json:"id"`
	Dir      string        `json:"dir,omitempty"`
	Clean    bool          `json:"clean,omitempty"`
	Restored bool          `json:"restored,omitempty"`
	AsOf     clock.Stamp   `json:"as_of,omitempty,string"`
	Conflict fsapi.DriveID `json:"conflict,omitempty,string"`
	Accepted bool          `json:"accepted,omitempty"`
}

// Ledger is the records of all drives, the Run and the Recovery. Only one Ledger may change them at a time.
// Safe for concurrent use.
type Ledger struct {
	settings Settings
	batches  atomic.Uint64 // that it has written, or is writing

	writing  sync.Mutex
	mu       sync.RWMutex
	records  map[fsapi.DriveID]Record // guarded by mu
	run      Run                      // guarded by mu
	recovery Recovery                 // guarded by mu
}

// OpenLedger reads the records: fsapi.Corrupt, or fsapi.NotSupported for those of a newer release.
func OpenLedger(ctx context.Context, s Settings) (*Ledger, error) {
	l := &Ledger{settings: s, records: map[fsapi.DriveID]Record{}}
	var bad error
	err := s.Settings(ctx, recordSetting, func(name string, value []byte) bool {
		var r Record
		id, err := fsapi.ParseDriveID(strings.TrimPrefix(name, recordSetting))
		if err == nil {
			err = json.Unmarshal(value, &r)
		}
		l.records[id], bad = r, unreadable(name, r.Form, err)
		return bad == nil
	})
	if err != nil || bad != nil {
		return nil, errors.Join(err, bad)
	}
	return l, errors.Join(readSetting(ctx, s, runSetting, &l.run, &l.run.Form), readSetting(ctx, s, recoverySetting, &l.recovery, &l.recovery.Form))
}

// readSetting decodes a setting into v, if it exists. version points to the format version in v.
func readSetting(ctx context.Context, s Settings, setting string, v any, version *int) error {
	var bad error
	err := s.Settings(ctx, setting, func(name string, value []byte) bool {
		if name == setting {
			err := json.Unmarshal(value, v)
			bad = unreadable(name, *version, err)
		}
		return false
	})
	return errors.Join(err, bad)
}

func unreadable(name string, found int, err error) error {
	if err == nil && found != form {
		return fsapi.Errorf(fsapi.NotSupported, "the setting %s has the form %d, which this release does not know: use a newer one", name, found)
	}
	return fsapi.Wrap(fsapi.Corrupt, err, "read the setting "+name)
}

// Record is that of a drive; zero where there is none. It does no I/O.
func (l *Ledger) Record(id fsapi.DriveID) Record {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.records[id]
}

// Run is the last run. It does no I/O.
func (l *Ledger) Run() Run {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.run
}

// put stores a value that is encoded already. REQUIRES writing.
func (l *Ledger) put(ctx context.Context, name string, value []byte, err error) error {
	if err != nil {
		return err
	}
	l.batches.Add(1) // first: the batch must at no moment look like somebody else's
	if err := l.settings.PutSetting(ctx, name, value); err != nil {
		l.batches.Add(^uint64(0))
		return fsapi.Wrap(fsapi.KindOf(err), err, "write the setting "+name)
	}
	return nil
}

// change stores what fn makes of a drive's record, unless that is the same.
func (l *Ledger) change(ctx context.Context, id fsapi.DriveID, fn func(*Record)) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	was := l.Record(id)
	r := was
	if fn(&r); r == was {
		return nil
	}
	r.Form = form
	b, err := json.Marshal(&r)
	if err := l.put(ctx, recordSetting+id.String(), b, err); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.records[id] = r
	return nil
}

// ChangeRun stores what fn makes of the Run, unless that is the same.
func (l *Ledger) ChangeRun(ctx context.Context, fn func(*Run)) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	was := l.Run()
	r := was
	if fn(&r); r == was {
		return nil
	}
	r.Form = form
	b, err := json.Marshal(&r)
	if err := l.put(ctx, runSetting, b, err); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.run = r
	return nil
}

// Begin notes that a server starts to write, in the data directory that Process.Dir calls dir.
func (l *Ledger) Begin(ctx context.Context, dir string) error {
	return l.ChangeRun(ctx, func(r *Run) { *r = Run{ID: rand.Text(), Dir: dir} })
}

// Chosen notes that an administrator has restored this metadata on purpose: no start rolls it forward.
func (l *Ledger) Chosen(ctx context.Context) error {
	return l.ChangeRun(ctx, func(r *Run) { *r = Run{ID: rand.Text(), Clean: true} })
}

// Admit notes the mark of a drive that is about to be claimed. An older image becomes stale.
// forced says that the drive is claimed whoever had it: its history does not continue theirs.
func (l *Ledger) Admit(ctx context.Context, id fsapi.DriveID, m Mark, forced bool) error {
	return l.change(ctx, id, func(r *Record) {
		if r.Age(m, true) == Older {
			r.setStale(m)
		}
		r.Next, r.Moved, r.Fork = max(r.Next, m.Generation), false, checkpoint.Position{}
		if forced {
			r.Lineage = rand.Text()
		}
	})
}

// Move notes that a drive was given another path while the store was held. Newer metadata on the
// drives does not know that path. The note lasts until the drive is admitted.
func (l *Ledger) Move(ctx context.Context, id fsapi.DriveID) error {
	return l.change(ctx, id, func(r *Record) { r.Moved = true })
}

// setStale notes that the drive is an image with the mark m.
func (r *Record) setStale(m Mark) {
	at := m.Time.UTC()
	if at.IsZero() {
		at = time.Unix(0, 0).UTC()
	}
	r.Stale = at
}

// Forget drops the record of a drive that was removed.
func (l *Ledger) Forget(ctx context.Context, id fsapi.DriveID) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if err := l.settings.DeleteSetting(ctx, recordSetting+id.String()); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.records, id)
	return nil
}
