package blob

import (
	"encoding/binary"
	"io"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// segmentIDs generates segment ids from a timestamp, the position of the metadata log and random bits (FORMAT.md). An id is
// never reused (immutable segments, D3): it determines the segment's key. The lowest bit marks journal ids. Safe for
// concurrent use.
type segmentIDs struct {
	clock      clock.Clock
	durableSeq func() uint64 // Options.DurableSeq
	mu         sync.Mutex
	rand       io.Reader                     // guarded by mu
	issuedAt   map[fsapi.SegmentID]time.Time // the newest maxRecentIDs non-journal ids; guarded by mu
	order      []fsapi.SegmentID             // keys of issuedAt, oldest first; guarded by mu
}

// maxRecentIDs is far more than the number of segments that can be in flight.
const maxRecentIDs = 1 << 16

// next returns a new id, or fsapi.IO if the random source fails.
func (d *segmentIDs) next(journal bool) (fsapi.SegmentID, error) {
	var b [8]byte
	var id fsapi.SegmentID
	binary.BigEndian.PutUint64(b[:], uint64(d.clock.Now().UnixMilli()))
	copy(id[:6], b[2:])
	d.mu.Lock()
	_, err := io.ReadFull(d.rand, id[6:])
	d.mu.Unlock()
	if err != nil {
		return id, fsapi.Wrap(fsapi.IO, err, "make a segment id")
	}
	id[15] &^= 1
	if journal {
		id[15] |= 1
		return id, nil
	}
	if d.durableSeq != nil {
		binary.BigEndian.PutUint64(b[:], d.durableSeq())
		copy(id[6:9], b[5:])
	}
	d.remember(id)
	return id, nil
}

// BatchesAhead returns how far the durable metadata was beyond the batch seq when an id was issued; negative: it was before
// it. An id has only the low 24 bits of that position, so known is false beyond about a million batches. Ids from before
// 0.25.0 have random bits there.
func BatchesAhead(id fsapi.SegmentID, seq uint64) (ahead int, known bool) {
	const bits, window = 24, 1 << 20
	position := uint32(id[6])<<16 | uint32(id[7])<<8 | uint32(id[8])
	ahead = int(int32((position-uint32(seq))<<(32-bits)) >> (32 - bits)) // serial number arithmetic (RFC 1982)
	return ahead, -window < ahead && ahead < window
}

func (d *segmentIDs) remember(id fsapi.SegmentID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.order) >= maxRecentIDs {
		delete(d.issuedAt, d.order[0])
		d.order = d.order[1:]
	}
	d.issuedAt[id] = d.clock.Now()
	d.order = append(d.order, id)
}

// IssuedAt returns when this store generated a segment id, by the monotonic clock. Such a segment may not be recorded
// yet. ok is false unless the id is among this store's newest 65,536.
func (s *Store) IssuedAt(id fsapi.SegmentID) (at time.Time, ok bool) {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	at, ok = s.ids.issuedAt[id]
	return at, ok
}

// SegmentTime returns the timestamp in a segment id, by its writer's clock.
func SegmentTime(id fsapi.SegmentID) time.Time {
	var b [8]byte
	copy(b[2:], id[:6])
	return time.UnixMilli(int64(binary.BigEndian.Uint64(b[:])))
}

// SegmentName returns a segment's blob name: SegmentPrefix, two digits that spread blobs over directories, and the id.
func SegmentName(id fsapi.SegmentID) string {
	h := id.String()
	return SegmentPrefix + h[len(h)-4:len(h)-2] + "/" + h
}

// SegmentPrefix starts the names of segments.
const SegmentPrefix = "seg/"

// ParseSegmentName is the inverse of SegmentName. It returns fsapi.Invalid for other names.
func ParseSegmentName(name string) (fsapi.SegmentID, error) {
	const at = len(SegmentPrefix) + 3
	if len(name) < at {
		return fsapi.SegmentID{}, fsapi.Errorf(fsapi.Invalid, "%q is not the name of a segment", name)
	}
	id, err := fsapi.ParseSegmentID(name[at:])
	if err != nil || SegmentName(id) != name {
		return fsapi.SegmentID{}, fsapi.Errorf(fsapi.Invalid, "%q is not the name of a segment", name)
	}
	return id, nil
}

// maxJournalIndex is the frame count at which the journal gets a new id, long before its 32-bit counter would repeat a nonce.
const maxJournalIndex = 1 << 30

// journalAllocator numbers the frames that this process stores in the metadata. Their segment exists only as an id,
// which is random per process, so that no nonce is used twice. Safe for concurrent use.
type journalAllocator struct {
	ids  *segmentIDs
	grew chan struct{} // see Store.JournalGrew
	mu   sync.Mutex
	id   fsapi.SegmentID // guarded by mu
	next uint32          // guarded by mu
}

const journalSignalBytes = 1 << 20

// JournalGrew is signalled whenever Stats.BytesJournal has grown by another MiB. It supports one receiver.
func (s *Store) JournalGrew() <-chan struct{} { return s.journal.grew }

func (s *Store) countJournalBytes(n int) {
	if s.stats.bytesJournal.Add(uint64(n))%journalSignalBytes >= uint64(n) {
		return
	}
	chans.Wake(s.journal.grew)
}

// nextLocation allocates the location of a frame of length bytes.
func (j *journalAllocator) nextLocation(length int) (fsapi.Location, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.id.IsZero() || j.next >= maxJournalIndex {
		id, err := j.ids.next(true)
		if err != nil {
			return fsapi.Location{}, err
		}
		j.id, j.next = id, 0
	}
	loc := fsapi.Location{Segment: j.id, Offset: j.next, Length: uint32(length)}
	j.next++
	return loc, nil
}
