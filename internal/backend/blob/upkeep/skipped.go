package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	maxReported   = 1000           // bounds the entries in memory
	skippedExpiry = 25 * time.Hour // for entries that are not seen again; slightly above OrphanEvery
)

// skippedSet remembers each SkippedItem for status reports until it expires. A recorded segment is forgotten when it is
// deleted, and a blob when a sweep no longer skips it or its drive is detached. Safe for concurrent use.
type skippedSet struct {
	mu  sync.Mutex
	all map[skippedKey]skippedEntry // guarded by mu
}

// skippedKey identifies a SkippedItem.
type skippedKey struct {
	segment fsapi.SegmentID
	drive   fsapi.DriveID
	name    string
}

type skippedEntry struct {
	text      string
	lastSeen  time.Time
	whileLive bool // see SkippedItem
}

// add stores an entry and reports whether it is new.
func (s *skippedSet) add(key skippedKey, x skippedEntry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.all[key]
	if s.all == nil {
		s.all = map[skippedKey]skippedEntry{}
	}
	if known || len(s.all) < maxReported {
		s.all[key] = x
	}
	return !known
}

func (s *skippedSet) remove(key skippedKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, key)
}

// forgetSwept drops the blobs of the drives that a sweep has covered, except those that it skipped again.
func (s *skippedSet) forgetSwept(drives []fsapi.DriveID, again []SkippedItem) {
	stays := map[skippedKey]bool{}
	for _, i := range again {
		stays[skippedKey{i.Segment, i.Drive, i.Name}] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.all, func(k skippedKey, _ skippedEntry) bool {
		return k.name != "" && slices.Contains(drives, k.drive) && !stays[k]
	})
}

// listCurrent drops obsolete entries and returns the sorted descriptions of the rest.
func (s *skippedSet) listCurrent(ctx context.Context, u *sharedState) (list []string) {
	s.mu.Lock()
	all := maps.Clone(s.all)
	s.mu.Unlock()
	for key, x := range all {
		gone := u.o.Clock.Now().Sub(x.lastSeen) > skippedExpiry
		if !gone && key.drive != 0 { // an orphan has no record to look for
			_, err := u.o.Drives.Drive(key.drive)
			gone = err != nil
		} else if !gone && !key.segment.IsZero() && !key.segment.IsJournal() {
			_, live, err := u.o.Meta.SegmentState(ctx, key.segment)
			gone = errors.Is(err, fsapi.NotExist) || err == nil && x.whileLive && live == 0
		}
		if gone {
			s.remove(key)
			continue
		}
		list = append(list, x.text)
	}
	slices.Sort(list)
	return list
}

// Skipped describes the items that are currently kept because they may still be needed.
func (ss *sharedState) Skipped(ctx context.Context) []string { return ss.skipped.listCurrent(ctx, ss) }

// Damage returns the register of the parts that were found missing or damaged.
func (scrub *scrubber) Damage() *damage.Register { return scrub.o.Damage }

// BadPartsOn counts, up to 1,000, the needed parts on a drive that are missing or damaged and not yet repaired.
func (scrub *scrubber) BadPartsOn(ctx context.Context, id fsapi.DriveID) int {
	return scrub.o.Damage.CountOn(ctx, id, maxReported)
}

// EachBad calls fn for the segments in use that have parts which were found missing or damaged and
// could not be repaired yet, with the drives of those parts.
func (scrub *scrubber) EachBad(ctx context.Context, fn func(s *meta.SegmentState, liveBytes int64, on []fsapi.DriveID)) error {
	list, err := scrub.o.Damage.Segments(ctx)
	for _, s := range list {
		fn(s.SegmentState, s.LiveBytes, s.Drives())
	}
	return err
}
