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

// Record is the metadata's side of a drive's generation. FORMAT.md explains the fields.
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

// Run describes the last server run that wrote the metadata. FORMAT.md explains the fields. It is zero if no
// run has been recorded.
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

// Ledger stores the Record of each drive, the Run and the Recovery in the metadata, and caches them. The cache
// is updated only after a write is durable. Only one Ledger may write to the metadata at a time. It is safe for
// concurrent use.
type Ledger struct {
	settings Settings
	batches  atomic.Uint64 // number of metadata batches that put has written or is writing

	writing  sync.Mutex
	mu       sync.RWMutex
	records  map[fsapi.DriveID]Record // guarded by mu
	run      Run                      // guarded by mu
	recovery Recovery                 // guarded by mu
}

// OpenLedger loads the records. It returns fsapi.Corrupt for a damaged one, and fsapi.NotSupported for one of a
// newer release.
func OpenLedger(ctx context.Context, s Settings) (*Ledger, error) {
	l := &Ledger{settings: s, records: map[fsapi.DriveID]Record{}}
	var bad error
	err := s.Settings(ctx, recordSetting, func(name string, value []byte) bool {
		var r Record
		id, err := fsapi.ParseDriveID(strings.TrimPrefix(name, recordSetting))
		if err == nil {
			err = json.Unmarshal(value, &r)
		}
		l.records[id], bad = r, decodeError(name, r.Form, err)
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
			bad = decodeError(name, *version, err)
		}
		return false
	})
	return errors.Join(err, bad)
}

func decodeError(name string, found int, err error) error {
	if err == nil && found != formatVersion {
		return fsapi.Errorf(fsapi.NotSupported, "the setting %s has the form %d, which this release does not know: use a newer one", name, found)
	}
	return fsapi.Wrap(fsapi.Corrupt, err, "read the setting "+name)
}

// Record returns a drive's record, or the zero Record. It does no I/O.
func (l *Ledger) Record(id fsapi.DriveID) Record {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.records[id]
}

// Run returns the last run. It does no I/O.
func (l *Ledger) Run() Run {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.run
}

// put stores value, unless err, the error from encoding it, is set. REQUIRES writing.
func (l *Ledger) put(ctx context.Context, name string, value []byte, err error) error {
	if err != nil {
		return err
	}
	l.batches.Add(1) // before the write, so that Tracker.activity never counts this batch
	if err := l.settings.PutSetting(ctx, name, value); err != nil {
		l.batches.Add(^uint64(0))
		return fsapi.Wrap(fsapi.KindOf(err), err, "write the setting "+name)
	}
	return nil
}

// change applies fn to a drive's record, and stores the result if it differs.
func (l *Ledger) change(ctx context.Context, id fsapi.DriveID, fn func(*Record)) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	was := l.Record(id)
	r := was
	if fn(&r); r == was {
		return nil
	}
	r.Form = formatVersion
	b, err := json.Marshal(&r)
	if err := l.put(ctx, recordSetting+id.String(), b, err); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.records[id] = r
	return nil
}

// ChangeRun applies fn to the Run, and stores the result if it differs.
func (l *Ledger) ChangeRun(ctx context.Context, fn func(*Run)) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	was := l.Run()
	r := was
	if fn(&r); r == was {
		return nil
	}
	r.Form = formatVersion
	b, err := json.Marshal(&r)
	if err := l.put(ctx, runSetting, b, err); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.run = r
	return nil
}

// Begin records the start of a run that may write. dir is the server's Process.Dir.
func (l *Ledger) Begin(ctx context.Context, dir string) error {
	return l.ChangeRun(ctx, func(r *Run) { *r = Run{ID: rand.Text(), Dir: dir} })
}

// Chosen records that an administrator restored this metadata on purpose, so that startup does not roll it forward.
func (l *Ledger) Chosen(ctx context.Context) error {
	return l.ChangeRun(ctx, func(r *Run) { *r = Run{ID: rand.Text(), Clean: true} })
}

// Admit accepts the mark of a drive that is about to be claimed. A drive that was rolled back becomes stale.
// forced means that the drive is claimed regardless of its previous owner, which starts a new lineage.
func (l *Ledger) Admit(ctx context.Context, id fsapi.DriveID, m Mark, forced bool) error {
	return l.change(ctx, id, func(r *Record) {
		if r.Age(m, true) == Older {
			r.setStale(m)
		}
		r.Next = max(r.Next, m.Generation)
		r.Moved = false
		r.Fork = checkpoint.Position{}
		if forced {
			r.Lineage = rand.Text()
		}
	})
}

// AdmitUnmarked is Admit for a drive that has no generations. It ends the drive's fork point, which a later recovery would
// otherwise keep, and then take the metadata on the drive for another history.
func (l *Ledger) AdmitUnmarked(ctx context.Context, id fsapi.DriveID) error {
	return l.change(ctx, id, func(r *Record) { r.Fork = checkpoint.Position{} })
}

// Move records that a drive's path was changed during a Hold, so that rolling forward to metadata with the old
// path keeps the new one. Admit clears the flag.
func (l *Ledger) Move(ctx context.Context, id fsapi.DriveID) error {
	return l.change(ctx, id, func(r *Record) { r.Moved = true })
}

// setStale records that the drive was rolled back to the time of m, or to 1970 if m has no time.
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
