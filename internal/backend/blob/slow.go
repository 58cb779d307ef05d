package blob

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/hedge"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A client's read or write gives up on a drive that stalls, if others can stand in: the read takes another replica or
// reconstructs, and the segment is written again elsewhere. Speeds is told, and says which drives to go around meanwhile.

// Speeds knows which drives are slow. A node is a drive.Info.Node. Its methods are concurrent, and must not block.
type Speeds interface {
	// Tracks reports whether a drive is expected to keep up with the others of its tier. The calls of such a drive must
	// return when their context ends.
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
func (e *StallError) Error() string { return errStalled.Error() }

// Unwrap gives the error its kind.
func (e *StallError) Unwrap() error { return errStalled }

var errStalled = fsapi.Errorf(fsapi.TimedOut, "the drive is slow, so others are used")

const (
	// MaxHedges is how often a segment is written again because of stalls. The last attempt waits.
	MaxHedges = 2
	// delayedAfter is the duration of a call that is reported as Speeds.Delayed.
	delayedAfter = time.Second
	// commitRate is the bytes per second at which a busy hard disk syncs: a commit gets that long before it can stall.
	commitRate = 16 << 20
)

// hedger has the timeouts of each drive's reads and writes. Safe for concurrent use.
type hedger struct {
	o         *Options
	turnTaken atomic.Bool // see TakingTurns

	mu  sync.Mutex
	all map[laneKey]*hedge.Timeout // guarded by mu
}

func newHedger(o *Options) *hedger { return &hedger{o: o, all: map[laneKey]*hedge.Timeout{}} }

func (h *hedger) timeout(lane laneKey) *hedge.Timeout {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.all[lane]
	if t == nil {
		if t = hedge.NewReadTimeout(); lane.write {
			t = hedge.NewWriteTimeout()
		}
		h.all[lane] = t
	}
	return t
}

// slowDrives is Speeds.Slow; nil without Options.Speeds.
func (o *Options) slowDrives(node string) []fsapi.DriveID {
	if o.Speeds == nil {
		return nil
	}
	return o.Speeds.Slow(node)
}

// timedIO times the calls for one read or one blob. Use ctx for them, and call end afterwards.
type timedIO struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	o       *Options
	id      fsapi.DriveID
	timeout *hedge.Timeout
	giveUp  func() // nil: the calls wait
}

func (h *hedger) beginTimed(ctx context.Context, lane laneKey, mayGiveUp bool) *timedIO {
	t := &timedIO{o: h.o, id: lane.drive, timeout: h.timeout(lane)}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	if mayGiveUp {
		t.giveUp = func() {
			h.o.Speeds.Stalled(lane.drive, h.o.Node)
			t.cancel(errStalled)
		}
	}
	return t
}

func (t *timedIO) end() { t.cancel(nil) }

func (t *timedIO) gaveUp() bool { return errors.Is(context.Cause(t.ctx), errStalled) }

// run runs one call, and returns errStalled if it was given up.
func (t *timedIO) run(grace time.Duration, call func() error) error {
	start := time.Now()
	err := t.timeout.Run(grace, t.giveUp, call)
	switch {
	case err != nil && t.gaveUp():
		return errStalled
	case time.Since(start) > delayedAfter+grace, err != nil && t.ctx.Err() == nil && fsapi.KindOf(err) == fsapi.TimedOut:
		t.o.Speeds.Delayed(t.id)
	}
	return err
}

// timedDrive is a drive as a client's read or write uses it.
type timedDrive struct {
	drive.Drive
	h         *hedger
	id        fsapi.DriveID
	mayGiveUp bool
}

// timed returns d with timeouts, or d itself if Speeds does not track it.
func (h *hedger) timed(d drive.Drive, id fsapi.DriveID, mayGiveUp bool) drive.Drive {
	if !h.o.Speeds.Tracks(id) {
		return d
	}
	return &timedDrive{d, h, id, mayGiveUp}
}

// timedForRead is timed for a read that has another source. The drives of a node that reports to the leader give up by themselves.
func (h *hedger) timedForRead(d drive.Drive, id fsapi.DriveID) drive.Drive {
	return h.timed(d, id, h.o.ReportToLeader == nil)
}

// ReadAt implements drive.Drive.
func (d *timedDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (n int, err error) {
	t := d.h.beginTimed(ctx, laneKey{drive: d.id}, d.mayGiveUp)
	defer t.end()
	err = t.run(0, func() (err error) {
		n, err = d.Drive.ReadAt(t.ctx, name, off, p)
		return err
	})
	return n, err
}

// Stream implements drive.Streamer.
func (d *timedDrive) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	if _, ok := d.Drive.(drive.Streamer); !ok {
		return nil, fsapi.NotSupported
	}
	s := &timedStream{t: d.h.beginTimed(ctx, laneKey{drive: d.id}, d.mayGiveUp)}
	err := s.t.run(0, func() (err error) {
		s.in, err = drive.OpenStream(s.t.ctx, d.Drive, name, off, n)
		return err
	})
	if err != nil {
		s.t.end()
		return nil, err
	}
	return s, nil
}

type timedStream struct {
	in drive.Stream
	t  *timedIO
}

// Next implements drive.Stream.
func (s *timedStream) Next(n int) (p []byte, err error) {
	err = s.t.run(0, func() (err error) {
		p, err = s.in.Next(n)
		return err
	})
	return p, err
}

// Close implements drive.Stream.
func (s *timedStream) Close() {
	s.in.Close()
	s.t.end()
}

// Create implements drive.Drive.
func (d *timedDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w := &timedWriter{t: d.h.beginTimed(ctx, laneKey{d.id, true}, d.mayGiveUp)}
	err := w.t.run(0, func() (err error) {
		w.w, err = d.Drive.Create(w.t.ctx, name, size)
		return err
	})
	if err != nil {
		w.t.end()
		return nil, err
	}
	return w, nil
}

type timedWriter struct {
	w       drive.Writer
	t       *timedIO
	written int64
}

// Write implements drive.Writer.
func (w *timedWriter) Write(p []byte) (n int, err error) {
	w.written += int64(len(p))
	err = w.t.run(0, func() (err error) {
		n, err = w.w.Write(p)
		return err
	})
	return n, err
}

// WriteNoCopy implements drive.NoCopyWriter.
func (w *timedWriter) WriteNoCopy(p []byte, done func()) error {
	w.written += int64(len(p))
	return w.t.run(0, func() error { return drive.WriteNoCopy(w.w, p, done) })
}

// Commit implements drive.Writer. It ends with the context of Create, which is the batch's too.
func (w *timedWriter) Commit(context.Context) error {
	defer w.t.end()
	return w.t.run(time.Duration(w.written)*time.Second/commitRate, func() error { return w.w.Commit(w.t.ctx) })
}

// Abort implements drive.Writer. It does not wait for a drive that has stalled.
func (w *timedWriter) Abort() {
	if w.t.gaveUp() {
		go w.w.Abort()
		return
	}
	w.w.Abort()
	w.t.end()
}

// timeWrites gives the drives of a client's segment their timeouts.
func (w *segWriter) timeWrites() {
	s := w.b.store
	if s.o.Speeds == nil || w.b.repack || drive.IsBackground(w.b.ctx) {
		return
	}
	w.target.drives = slices.Clone(w.target.drives)
	for i, d := range w.target.drives {
		w.target.drives[i] = s.hedger.timed(d, d.Info().ID, w.target.hasSpare)
	}
}

// stallError returns a *StallError if a finished segment gave up on drives.
func (w *segWriter) stallError() error {
	var stalled []fsapi.DriveID
	for _, r := range w.parts {
		if r != nil && errors.Is(r.err, errStalled) {
			stalled = append(stalled, r.d.Info().ID)
		}
	}
	if stalled == nil {
		return nil
	}
	return &StallError{stalled}
}

// awaitSegment waits for a segment, and writes it again if drives have stalled. It returns the last attempt, whose
// drives may have failed. A stalled part is never just left out: the write would have fewer copies than it could get.
func (b *Batch) awaitSegment(w *segWriter) (*segWriter, error) {
	for hedges := 1; ; hedges++ {
		w.wg.Wait()
		if err := w.stallError(); err == nil || b.plan != nil { // only the leader can choose other drives
			return w, err
		}
		b.discardSegment(b.ctx, w)
		next := &segWriter{b: b, want: b.class.Copies}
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

// hedgeReads prepares unused sources for a client's read. A replica gives up if the next one of its copy can stand in, and a
// shard if the others can. If all fail, the caller must try again with sources that wait.
func (h *hedger) hedgeReads(ctx context.Context, all []segmentSource) {
	if h.o.Speeds == nil || drive.IsBackground(ctx) {
		return
	}
	for _, src := range all {
		switch src := src.(type) {
		case *replicaSource:
			if src.hasSpare {
				src.d = h.timedForRead(src.d, src.driveID)
			}
		case *shardSource:
			src.hedged = src.hasSpare
		}
	}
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
