package blob

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A client's read or write gives up on a drive that stalls, if others can stand in: the read takes another replica or
// reconstructs, and the segment is written again elsewhere. Speeds is told, and says which drives to go around meanwhile.
// This file chooses the deadlines; package watch enforces them.

// Speeds knows which drives are slow. A node is a drive.Info.Node. Its methods are concurrent, and must not block.
type Speeds interface {
	// Tracks reports whether a drive is expected to keep up with the others of its tier. Writes give up only on such drives.
	Tracks(id fsapi.DriveID) bool
	// Slow returns the drives that a node should go around. The caller must not change the slice.
	Slow(node string) []fsapi.DriveID
	// HasSlowLink reports whether probes blame the link of a node. It gains nothing by giving up on other drives.
	HasSlowLink(node string) bool
	// Stalled reports that a node gave up a call of a drive.
	Stalled(id fsapi.DriveID, node string)
	// Delayed reports that a call of a drive took long.
	Delayed(id fsapi.DriveID)
}

// StallError says that a write gave up on drives. Its kind is fsapi.TimedOut.
type StallError struct{ Drives []fsapi.DriveID }

// Error implements error.
func (e *StallError) Error() string { return watch.ErrStalled.Error() }

// Unwrap gives the error its kind.
func (e *StallError) Unwrap() error { return watch.ErrStalled }

// MaxHedges is how often a segment is written again because of stalls. The last attempt waits.
const MaxHedges = 2

// hedger holds the deadlines after which a client's calls give up on a stalled drive. Safe for concurrent use.
type hedger struct {
	o         *Options
	turnTaken atomic.Bool // see TakingTurns

	read, costlyRead, lastRead, wakingRead, write, optionalWrite, neededWrite *watch.Failover
}

func newHedger(o *Options) *hedger {
	h := &hedger{o: o}
	after := func(d time.Duration) *watch.Failover { return &watch.Failover{After: d, Observer: h} }
	h.read = after(500 * time.Millisecond)        // TCP may wait 200 ms to send a packet again
	h.costlyRead = after(1500 * time.Millisecond) // a bucket is slow to begin, or the next copy is billed or asleep
	h.lastRead = after(5 * time.Second)           // no copy is left, but one that was given up may be back by then
	h.wakingRead = after(20 * time.Second)        // the disk may have to spin up
	h.write = after(time.Second)                  // a write is dearer to repeat than a read
	h.optionalWrite = after(5 * time.Second)      // no drive can stand in, so the write will lack this part for now
	h.neededWrite = after(0)
	return h
}

// Stalled implements watch.Observer.
func (h *hedger) Stalled(id fsapi.DriveID) { h.o.Speeds.Stalled(id, h.o.Node) }

// Delayed implements watch.Observer.
func (h *hedger) Delayed(id fsapi.DriveID) {
	if h.o.Speeds.Tracks(id) {
		h.o.Speeds.Delayed(id)
	}
}

// slowDrives is Speeds.Slow; nil without Options.Speeds.
func (o *Options) slowDrives(node string) []fsapi.DriveID {
	if o.Speeds == nil {
		return nil
	}
	return o.Speeds.Slow(node)
}

// chooseFailover returns the deadline for the parts of a segment, or nil if no client waits for it.
func (w *segWriter) chooseFailover() *watch.Failover {
	s, to := w.b.store, &w.target
	switch {
	case s.o.Speeds == nil || w.b.repack || drive.IsBackground(w.b.ctx):
		return nil
	case slices.ContainsFunc(to.drives, func(d drive.Drive) bool { return !s.o.Speeds.Tracks(d.Info().ID) }):
	case to.hasSpare:
		return s.hedger.write
	case w.mayOmitParts && s.o.Node == "" && len(to.drives) > to.spec.WriteQuorum(): // a cluster has heartbeats for this
		return s.hedger.optionalWrite
	}
	return s.hedger.neededWrite
}

// stallError returns a *StallError if a finished segment gave up on drives, and must be written again.
func (w *segWriter) stallError() error {
	var stalled []fsapi.DriveID
	var written []drive.Drive
	for _, r := range w.parts {
		switch {
		case r == nil:
		case r.err == nil:
			written = append(written, r.d)
		case errors.Is(r.err, watch.ErrStalled):
			stalled = append(stalled, r.d.Info().ID)
		}
	}
	if stalled == nil || !w.target.hasSpare && w.b.store.meetsWriteQuorum(w.target.spec, written) {
		return nil
	}
	return &StallError{stalled}
}

// awaitSegment waits for a segment, and writes it again if drives have stalled. It returns the last attempt, whose
// drives may have failed. A stalled part is left out only if no other drive can take it, as if its drive had failed.
func (b *Batch) awaitSegment(w *segWriter) (*segWriter, error) {
	for hedges := 1; ; hedges++ {
		w.wg.Wait()
		if err := w.stallError(); err == nil || b.plan != nil { // only the leader can choose other drives
			return w, err
		}
		b.discardSegment(b.ctx, w)
		next := &segWriter{b: b, want: b.class.Copies, mayOmitParts: w.target.hasSpare && hedges < MaxHedges}
		if err := next.chooseTarget(w.off, nil); err != nil {
			return w, err
		}
		next.target.hasSpare = next.target.hasSpare && hedges < MaxHedges
		if err := next.start(); err != nil {
			return w, err
		}
		b.resealItems(w, next)
		if err := next.close(); err != nil {
			return next, err
		}
		w = next
	}
}

// placeAroundSlow is placeCopy, without the slow drives if the others suffice. w.PreferNode is the node that writes, if a client waits.
func placeAroundSlow(ctx context.Context, s *Store, want []policy.Copy, c policy.Copy, size int64, w PlacementRequest) (to copyTarget, err error) {
	set, ok := s.o.Drives.(*DriveSet)
	if !ok || s.o.Speeds == nil {
		return s.placeCopy(ctx, want, c, size, w)
	}
	w.Slow = s.o.Speeds.Slow(w.PreferNode)
	slow := slices.DeleteFunc(set.infos(w.Slow), func(i drive.Info) bool { return i.Tier != c.Tier })
	mayBeShort := s.nodesToSurvive(c.Tier) > 0 && !drive.IsBackground(ctx)
	around := w
	if around.Avoid = slices.Concat(w.Avoid, w.Slow); len(slow) > 0 {
		to, err = s.placeCopy(ctx, want, c, size, around)
		complete := to.spec.SameLayout(c) && len(to.drives) == c.Width()
		ok = err == nil && (complete || mayBeShort) && staysApart(set, c, to, slow)
	}
	if len(slow) == 0 || !ok {
		to, err = s.placeCopy(ctx, want, c, size, w)
	}
	others := set.countWritable(c.Tier) - len(slow) - len(to.drives)
	to.hasSpare = ok && (others > 0 || mayBeShort && len(to.drives) > 2) && !s.o.Speeds.HasSlowLink(w.PreferNode)
	return to, err
}

// staysApart reports whether to, which stands in for c, survives the loss of one disk, node, rack, site or configured
// domain wherever the slow drives could have added one of these.
func staysApart(set *DriveSet, c policy.Copy, to copyTarget, slow []drive.Info) bool {
	for level := range builtinDomains + 1 {
		key := func(i drive.Info) string { return domainKeys(i)[level] }
		parts := map[string]int{}
		for _, d := range to.drives {
			parts[key(set.WithDiskGroup(d.Info()))]++
		}
		perDomain := slices.Collect(maps.Values(parts))
		if tolerance.OfCounts(to.spec.K, perDomain) < min(c.FaultTolerance(), 1) && slices.ContainsFunc(slow, func(i drive.Info) bool { return parts[key(i)] == 0 }) {
			return false
		}
	}
	return true
}

// hedgeReads prepares all of a segment's sources for a client's read, and returns them. A source gives up if a later one
// can stand in, and a shard also if the other shards can. If all fail, the caller must try again with sources that wait.
func (h *hedger) hedgeReads(ctx context.Context, all []segmentSource) []segmentSource {
	if h.o.Speeds == nil || drive.IsBackground(ctx) {
		return all
	}
	hedged := false
	for i, src := range all {
		var spare segmentSource
		if n := slices.IndexFunc(all[i+1:], func(s segmentSource) bool { return hedgeStateOf(s).ready }); n >= 0 {
			spare = all[i+1+n]
		} else if shards, ok := src.(*shardSource); ok && shards.hasSpare {
			spare = src
		}
		if hedged = hedged || spare != nil; hedged {
			hedgeStateOf(src).failover = h.readFailover(src, spare)
		}
	}
	return all
}

// readFailover returns the deadline for src. spare would stand in for it, and may be nil.
func (h *hedger) readFailover(src, spare segmentSource) *watch.Failover {
	switch cost := src.cost(); {
	case cost.spindown:
		return h.wakingRead
	case spare == nil:
		return h.lastRead
	case cost.bucket:
		return h.costlyRead
	}
	if next := spare.cost(); next.bucket || next.spindown {
		return h.costlyRead
	}
	return h.read
}

// hedgeState is a segmentSource's part in hedgeReads. It does not change once the source is in use.
type hedgeState struct {
	ready    bool            // enough of its drives are healthy and not slow to stand in for another source
	failover *watch.Failover // nil: its reads wait
}

// hedgeStateOf takes a result of partIO.sources.
func hedgeStateOf(src segmentSource) *hedgeState {
	if r, ok := src.(*replicaSource); ok {
		return &r.hedgeState
	}
	return &src.(*shardSource).hedgeState
}

// ErrSlowDriveBusy is the error of a FillCopy under TakingTurns that has left out a part. Its kind is fsapi.Busy.
var ErrSlowDriveBusy = fsapi.Errorf(fsapi.Busy, "another copy is being written to a slow drive")

type takingTurnsKey struct{}

// TakingTurns marks calls of FillCopy of which only one at a time writes to slow drives. More would be no quicker, would
// crowd out the heartbeats on a slow link, and would keep their workers from copies to other drives.
func TakingTurns(ctx context.Context) context.Context {
	return context.WithValue(ctx, takingTurnsKey{}, true)
}

// FreeTurns returns how many more calls under TakingTurns could write to any drive of s now; math.MaxInt if none is slow.
func FreeTurns(s *Store) int {
	switch {
	case len(s.o.slowDrives("")) == 0:
		return math.MaxInt
	case s.hedger.turnTaken.Load():
		return 0
	}
	return 1
}

// takeTurn returns those of the drives that a copy may be written to now. Call end once it is written.
func (h *hedger) takeTurn(ctx context.Context, drives []drive.Drive) (allowed []drive.Drive, end func()) {
	if ctx.Value(takingTurnsKey{}) == nil {
		return drives, func() {}
	}
	slow := h.o.slowDrives("")
	quick := slices.DeleteFunc(slices.Clone(drives), func(d drive.Drive) bool { return slices.Contains(slow, d.Info().ID) })
	if len(quick) < len(drives) && h.turnTaken.CompareAndSwap(false, true) {
		return drives, func() { h.turnTaken.Store(false) }
	}
	return quick, func() {}
}
