// Package damage is the register of replicas and shards that reads, scrubs or fsck found missing or
// damaged, and that are not repaired yet. The records of their segments still name them.
//
// It owns: the settings below "damaged/". It must not know how parts are checked or repaired.
package damage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Meta is the metadata that a Register uses; *meta.Store implements it.
type Meta interface {
	SegmentState(ctx context.Context, id fsapi.SegmentID) (p *meta.SegmentState, live int64, err error)
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
	ChangeSettings(ctx context.Context, settings map[string][]byte) error
}

// Source is what found a damaged part. The values are stored.
type Source string

// The sources.
const (
	ByRead  Source = "read"
	ByScrub Source = "scrub"
	ByFsck  Source = "fsck"
)

// Part is a damaged replica or shard on one drive. Its JSON is stored.
type Part struct {
	Drive  fsapi.DriveID `json:"drive"`
	Source Source        `json:"source"`
	Cause  string        `json:"cause"`
	// Tentative means that one read failed with an error that may pass. It is reported, but still counts as a copy.
	Tentative bool `json:"tentative,omitempty"`
	// Inherited means that an earlier process found it. Releases before 0.21 took some outages for damage.
	Inherited bool `json:"-"`
}

// Segment is a segment with live data and damaged parts.
type Segment struct {
	*meta.SegmentState
	LiveBytes int64
	Parts     []Part
}

// Drives returns the drives of the parts that are certainly damaged.
func (s Segment) Drives() (on []fsapi.DriveID) {
	for _, p := range s.Parts {
		if !p.Tentative {
			on = append(on, p.Drive)
		}
	}
	return on
}

const (
	settingPrefix = "damaged/"
	maxCause      = 500             // bytes
	saveTimeout   = 5 * time.Second // a read must not hang on metadata that takes no writes
	saveBatch     = 1000            // segments in one transaction

	// A list of more than cacheThreshold segments is reused for cacheTTL: status would read all their records again and again.
	cacheThreshold = 1000
	cacheTTL       = 30 * time.Second
)

// Options of New. All but MemoryOnly must be set.
type Options struct {
	Meta       Meta
	MemoryOnly bool // the metadata must not be written, so findings last until the process ends
	Clock      clock.Clock
	Log        *slog.Logger
}

// Register keeps all findings in memory, and in the metadata while that takes writes. Safe for concurrent use.
type Register struct {
	o      Options
	saving sync.Mutex // orders the writes of settings; taken before mu

	mu       sync.RWMutex
	parts    map[fsapi.SegmentID][]Part // the slices are replaced, never changed; guarded by mu
	unsaved  map[fsapi.SegmentID]bool   // guarded by mu
	cached   []Segment                  // guarded by mu
	cachedAt time.Time                  // guarded by mu
}

// New returns an empty register.
func New(o Options) *Register {
	return &Register{o: o, parts: map[fsapi.SegmentID][]Part{}, unsaved: map[fsapi.SegmentID]bool{}}
}

// Load reads the findings of earlier processes. Call it before any other method. A failure is only logged, since a
// store with damaged metadata must open.
func (r *Register) Load(ctx context.Context) {
	if r.o.MemoryOnly { // it would never learn of their repair
		return
	}
	err := r.o.Meta.Settings(ctx, settingPrefix, func(name string, value []byte) bool {
		var parts []Part
		if id, err := fsapi.ParseSegmentID(strings.TrimPrefix(name, settingPrefix)); err == nil && json.Unmarshal(value, &parts) == nil {
			for i := range parts {
				parts[i].Inherited = true
			}
			r.parts[id] = parts
		}
		return true
	})
	if err != nil {
		r.o.Log.Error("cannot read the list of damaged copies: 'strake fsck --online' finds them again", "err", err)
	}
}

// Add records that a drive's part of a segment is missing or damaged, and reports whether that is new.
func (r *Register) Add(ctx context.Context, id fsapi.SegmentID, on fsapi.DriveID, by Source, cause error) (added bool) {
	text := cause.Error()
	part := Part{
		Drive: on, Source: by, Cause: text[:min(len(text), maxCause)],
		Tentative: fsapi.IsMediaError(cause) || !fsapi.IsDamage(cause),
	}
	added = r.editParts(id, func(parts []Part) []Part {
		i := slices.IndexFunc(parts, func(p Part) bool { return p.Drive == on })
		switch {
		case i < 0:
			return append(parts, part)
		case parts[i].Tentative && !part.Tentative:
			parts[i] = part
		}
		return parts
	})
	if added {
		r.save(ctx)
	}
	return added
}

// Clear forgets a part that was repaired, or verified in full. It does no I/O for one that is not registered.
func (r *Register) Clear(ctx context.Context, id fsapi.SegmentID, on fsapi.DriveID) {
	if r.remove(id, on) {
		r.save(ctx)
	}
}

// Confirm records that a registered part has been verified again, and is damaged. Flush stores that.
func (r *Register) Confirm(id fsapi.SegmentID, on fsapi.DriveID) {
	r.editParts(id, func(parts []Part) []Part {
		if i := slices.IndexFunc(parts, func(p Part) bool { return p.Drive == on }); i >= 0 {
			parts[i].Tentative, parts[i].Inherited = false, false
		}
		return parts
	})
}

// Unconfirmed returns the tentative and inherited parts, by segment. It does no I/O.
func (r *Register) Unconfirmed() map[fsapi.SegmentID][]Part {
	r.mu.RLock()
	defer r.mu.RUnlock()
	found := map[fsapi.SegmentID][]Part{}
	for id, parts := range r.parts {
		for _, p := range parts {
			if p.Tentative || p.Inherited {
				found[id] = append(found[id], p)
			}
		}
	}
	return found
}

// Has reports whether a part is registered, even tentatively. It does no I/O.
func (r *Register) Has(id fsapi.SegmentID, on fsapi.DriveID) bool {
	return slices.Contains(r.Drives(id), on)
}

// Drives returns the drives whose parts of a segment are registered, even tentatively. It does no I/O.
func (r *Register) Drives(id fsapi.SegmentID) (on []fsapi.DriveID) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, p := range r.parts[id] {
		on = append(on, p.Drive)
	}
	return on
}

// Confirmed is like Drives without the tentative parts: these count as no copy.
func (r *Register) Confirmed(id fsapi.SegmentID) []fsapi.DriveID {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return Segment{Parts: r.parts[id]}.Drives()
}

// CountOn counts the registered parts on a drive, without those that are known to hold no live data. Unlike
// Segments it is never out of date. It stops counting at limit.
func (r *Register) CountOn(ctx context.Context, on fsapi.DriveID, limit int) (n int) {
	for _, id := range r.ids() {
		if n == limit || !r.Has(id, on) {
			continue
		}
		if s, err := r.resolve(ctx, id); err != nil || slices.ContainsFunc(s.Parts, func(p Part) bool { return p.Drive == on }) {
			n++
		}
	}
	return n
}

// Segments returns the damaged segments that have live data, by id. The caller must not change them. A long list may
// be 30 s old. If some records cannot be read, it returns the other segments and the first error.
func (r *Register) Segments(ctx context.Context) (list []Segment, failed error) {
	r.mu.RLock()
	cached, age, long := r.cached, r.o.Clock.Now().Sub(r.cachedAt), len(r.parts) > cacheThreshold
	r.mu.RUnlock()
	if long && len(cached) > cacheThreshold && age >= 0 && age < cacheTTL {
		return cached, nil
	}
	for _, id := range r.ids() {
		if s, err := r.resolve(ctx, id); err != nil {
			failed = cmp.Or(failed, err)
		} else if len(s.Parts) > 0 {
			list = append(list, s)
		}
	}
	if failed == nil {
		r.mu.Lock()
		r.cached, r.cachedAt = list, r.o.Clock.Now()
		r.mu.Unlock()
	}
	return list, failed
}

func (r *Register) ids() []fsapi.SegmentID {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.SortedFunc(maps.Keys(r.parts), func(a, b fsapi.SegmentID) int { return slices.Compare(a[:], b[:]) })
}

// resolve reads the record of a segment, and forgets the parts that it no longer names. The result has no parts if
// nothing lives in the segment.
func (r *Register) resolve(ctx context.Context, id fsapi.SegmentID) (s Segment, err error) {
	r.mu.RLock()
	parts := r.parts[id]
	r.mu.RUnlock()
	if s.SegmentState, s.LiveBytes, err = r.o.Meta.SegmentState(ctx, id); err != nil && !errors.Is(err, fsapi.NotExist) {
		return s, err
	}
	for _, p := range parts {
		switch {
		case err != nil || !slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool { return slices.Contains(c.Drives, p.Drive) }):
			r.remove(id, p.Drive)
		case s.LiveBytes != 0 && s.Condemned.IsZero():
			s.Parts = append(s.Parts, p)
		}
	}
	return s, nil
}

func (r *Register) remove(id fsapi.SegmentID, on fsapi.DriveID) bool {
	return r.editParts(id, func(parts []Part) []Part { return slices.DeleteFunc(parts, func(p Part) bool { return p.Drive == on }) })
}

// editParts passes a copy of a segment's parts through edit, and reports whether they differ.
func (r *Register) editParts(id fsapi.SegmentID, edit func([]Part) []Part) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	parts := edit(slices.Clone(r.parts[id]))
	if slices.Equal(parts, r.parts[id]) {
		return false
	}
	if r.parts[id] = parts; len(parts) == 0 {
		delete(r.parts, id)
	}
	if !r.o.MemoryOnly {
		r.unsaved[id] = true
	}
	return true
}

func (r *Register) save(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	if err := r.Flush(ctx); err != nil {
		r.o.Log.Warn("cannot store the list of damaged copies; retrying later", "err", err)
	}
}

// Flush stores the changes that are only in memory: those that failed to be stored, and the parts that were found to be
// deleted. It does no I/O if there are none.
func (r *Register) Flush(ctx context.Context) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	for {
		batch, settings := r.nextBatch(), map[string][]byte{}
		if len(batch) == 0 {
			return nil
		}
		err := ctx.Err()
		for id, parts := range batch {
			var value []byte // nil deletes
			if len(parts) > 0 && err == nil {
				value, err = json.Marshal(parts)
			}
			settings[settingPrefix+id.String()] = value
		}
		if err == nil {
			err = r.o.Meta.ChangeSettings(ctx, settings)
		}
		if err != nil {
			return err
		}
		r.mu.Lock()
		for id, parts := range batch {
			if slices.Equal(parts, r.parts[id]) {
				delete(r.unsaved, id)
			}
		}
		r.mu.Unlock()
	}
}

func (r *Register) nextBatch() map[fsapi.SegmentID][]Part {
	r.mu.RLock()
	defer r.mu.RUnlock()
	batch := map[fsapi.SegmentID][]Part{}
	for id := range r.unsaved {
		if batch[id] = r.parts[id]; len(batch) == saveBatch {
			break
		}
	}
	return batch
}
