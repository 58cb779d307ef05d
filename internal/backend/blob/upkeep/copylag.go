package upkeep

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Each drive takes the metadata at its own pace. A recovery from one drive alone needs every segment that is live in that
// drive's copy, however old the copy is (D2, D4). So a dead segment stays on a drive until the copy there knows it as dead.
//
// Other drives do not wait for that: if one of them is left, so is its newer copy, which a recovery prefers. A slow or dead
// drive therefore holds only its own space. The orphan sweep deletes what was left on it, by the same rule.

// MetadataCopies describes the copies of the metadata on the drives. Its methods must be safe for concurrent use.
type MetadataCopies interface {
	// LastSeq returns the number of the newest batch of the metadata.
	LastSeq() uint64
	// Lacks returns the reason if a drive takes a copy, and is not known to have a batch; otherwise nil.
	Lacks(id fsapi.DriveID, seq uint64) error
	// Update tries to bring all copies up to date.
	Update(ctx context.Context) error
	// Epoch returns the epoch of the log that the drives get; 0: there is none yet.
	Epoch() uint64
	// Restores returns nil if a drive's copy can restore the state at a batch. It returns fsapi.NotExist if the copy lacks
	// that state now, NotSupported if the drive takes no copy, and another error if that is not known.
	Restores(ctx context.Context, id fsapi.DriveID, epoch uint64, seq meta.Seq) error
}

// copyUpdateTimeout bounds how long a deletion waits for the copies.
const copyUpdateTimeout = 10 * time.Second

// lagGuard decides whether a drive's copy of the metadata still needs a dead segment. Guarded by collector.mu, except for
// updated.
type lagGuard struct {
	o       *Options
	points  *pointKeeper
	deadAt  map[fsapi.SegmentID]uint64 // for each condemned segment, a batch in which it is dead
	dropped uint64                     // all segments without a record are dead in this batch; 0: not determined yet
	updated atomic.Uint64              // the newest batch at the last Update, which is not repeated for older ones
}

// note records a condemned segment, and returns deathOf. s may be its record from before it was condemned.
func (g *lagGuard) note(s meta.SegmentUse) uint64 {
	if s.Condemned.IsZero() { // it may have been live since it was last noted
		delete(g.deadAt, s.ID)
	}
	seq := g.deathOf(s.ID)
	g.deadAt[s.ID] = seq
	return seq
}

// deathOf returns a batch in which a condemned segment is dead.
func (g *lagGuard) deathOf(id fsapi.SegmentID) uint64 {
	if seq, known := g.deadAt[id]; known || g.o.MetadataCopies == nil {
		return seq
	}
	return g.o.MetadataCopies.LastSeq()
}

// holdsDropped reports whether a drive must keep a segment that has no record any more.
func (g *lagGuard) holdsDropped(ctx context.Context, segment fsapi.SegmentID, on fsapi.DriveID) bool {
	if seq, known := g.deadAt[segment]; known {
		return g.holds(ctx, on, seq)
	}
	if g.dropped == 0 && g.o.MetadataCopies != nil {
		g.dropped = g.o.MetadataCopies.LastSeq()
	}
	return g.holds(ctx, on, g.dropped)
}

// holders returns the drives that must keep their parts of a condemned segment. all means that it is on no other drive, and
// that they can be read: its record is then worth keeping.
func (g *lagGuard) holders(ctx context.Context, s *fsapi.Segment) (ids []fsapi.DriveID, all bool) {
	seq, others := g.deathOf(s.ID), false
	for _, c := range s.Copies {
		for _, id := range c.Drives {
			switch {
			case id == 0:
			case g.holds(ctx, id, seq):
				ids = append(ids, id)
			default:
				others = true
			}
		}
	}
	return ids, !others && len(ids) > 0 && !slices.ContainsFunc(ids, func(id fsapi.DriveID) bool { return !g.o.Drives.State(id).Readable() })
}

// holds reports whether a drive must keep what is dead in batch seq. It first tries to bring the copy there up to date.
func (g *lagGuard) holds(ctx context.Context, id fsapi.DriveID, seq uint64) bool {
	copies := g.o.MetadataCopies
	if copies == nil {
		return false
	}
	seq = max(seq, uint64(g.points.recordedIn(id))) // an older copy names an older complete point
	why := copies.Lacks(id, seq)
	if why != nil && g.o.Drives.State(id).Readable() {
		g.update(ctx, seq)
		why = copies.Lacks(id, seq)
	}
	return why != nil && (!errors.Is(why, fsapi.NoSpace) || g.backsRemoteAck(ctx, id))
}

// update tries to bring all copies up to a batch, unless that has been tried.
func (g *lagGuard) update(ctx context.Context, seq uint64) {
	if seq <= g.updated.Load() {
		return
	}
	g.updated.Store(g.o.MetadataCopies.LastSeq())
	limited, cancel := context.WithTimeout(ctx, copyUpdateTimeout)
	defer cancel()
	_ = g.o.MetadataCopies.Update(limited) // its error may concern other drives
}

// backsRemoteAck reports whether ack=remote may rely on a drive. Any other drive that is too full for its copy must give up
// dead segments, or it would never have space again.
func (g *lagGuard) backsRemoteAck(ctx context.Context, id fsapi.DriveID) bool {
	if d, err := g.o.Drives.Drive(id); err != nil || d.Info().Kind != bucketKind {
		return false
	}
	vols, err := g.o.Meta.Volumes(ctx)
	return err != nil || slices.ContainsFunc(vols, func(v meta.Volume) bool {
		remote, err := g.o.Meta.AcksRemote(ctx, v.ID)
		return remote || ignoreNotExist(err) != nil
	})
}
