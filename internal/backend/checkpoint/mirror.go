package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file decides which drives a sync of the engine waits for. See "The mirror" in the package comment.

// MirrorDrive is a drive that can take mirror files.
type MirrorDrive struct {
	Drive    drive.Drive // one of Options.Drives, for which drive.LogCreatorOf is not nil
	MaxBytes int64       // about how large its mirror files may get together
}

// MirrorOptions configures StartMirror. All fields are required.
type MirrorOptions struct {
	// Drives returns the drives that fail independently of each other and of the engine's disk, the best first.
	Drives func() []MirrorDrive
	// Copies returns how many drives must have a batch, and the tiers that they may be on. It is called during a sync of the
	// engine, so it may only use View.
	Copies func(context.Context) (n int, tiers []string, err error)
	// Affects reports whether the change of a key may change the result of Drives or Copies. It must be fast.
	Affects func(key []byte) bool
	// KeyGeneration changes whenever the result of Options.Keyring does. It must not block.
	KeyGeneration func() uint64
}

// Intervals of the Mirror.
const (
	mirrorRefresh    = time.Second      // between two calls of MirrorOptions.Drives, unless a key has changed
	mirrorTidy       = 5 * time.Second  // between two looks for files to delete, while there are any
	mirrorRest       = 30 * time.Second // without a write, after which spare files are deleted
	maxMirrorBackoff = 30 * time.Second
)

// Mirror writes each batch to some drives while the engine syncs it. Safe for concurrent use.
type Mirror struct {
	s       *Shipper
	o       MirrorOptions
	engine  kv.Mirrorer
	run     kv.Seq // see mirrorRecord
	sweeper *mirrorSweeper

	active, reconfigured, flush chan struct{} // each holds a token for the background loops

	mu       sync.Mutex // guards all below
	replicas []*replica // in the order of MirrorOptions.Drives
	copies   int
	tiers    []string
	outdated bool   // copies and tiers must be read again
	head     kv.Seq // of the last sync
	changed  chans.Broadcast
}

var _ kv.Mirror = (*Mirror)(nil)

// replica is the state of one MirrorDrive. Guarded by Mirror.mu.
type replica struct {
	MirrorDrive
	writer    *mirrorWriter // nil: it has no files in use. During a write it belongs to that goroutine
	from, seq kv.Seq        // of writer, after the last write; zero without one
	began     time.Time     // of the last write
	writing   bool
	discard   bool // the write that runs must release its files

	err     error // why it is not waited for
	backoff time.Duration
	retryAt time.Time
}

// StartMirror makes the syncs of the engine wait for mirror files on drives, until Close. Call it once, before Run. It does nothing
// unless the engine is a kv.Mirrorer.
func (s *Shipper) StartMirror(o MirrorOptions) {
	engine, ok := s.o.Engine.(kv.Mirrorer)
	if !ok {
		return
	}
	last := s.o.Engine.LastSeq()
	m := &Mirror{
		s: s, o: o, engine: engine, run: last, head: last, outdated: true,
		sweeper: &mirrorSweeper{s: s, start: last, held: map[string]bool{}, drives: map[fsapi.DriveID]*sweepState{}},
		active:  make(chan struct{}, 1), reconfigured: make(chan struct{}, 1), flush: make(chan struct{}, 1),
	}
	m.refreshDrives()
	m.refreshCopies()
	s.mirror.Store(m)
	engine.SetMirror(m)
	s.jobs.Go(m.maintain)
	s.jobs.Go(m.flushOnRequest)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Begin implements kv.Mirror.
func (m *Mirror) Begin(durable, head kv.Seq) (wait func()) {
	signal(m.active)
	affected := m.affects(durable, head)
	if affected {
		signal(m.reconfigured)
	}
	m.mu.Lock()
	m.head, m.outdated = head, m.outdated || affected
	none, outdated := len(m.replicas) == 0, m.outdated
	m.mu.Unlock()
	if none {
		return func() {}
	}
	if outdated { // now, so that the very next fsync follows a new policy
		m.refreshCopies()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dispatch()
	return m.await
}

func (m *Mirror) affects(durable, head kv.Seq) bool {
	_, batches, _ := m.engine.ReadLog(durable, head)
	for _, b := range batches {
		for ops := kv.ReadOps(b.Ops); ops.Next(); {
			if m.o.Affects(ops.Op.Key) {
				return true
			}
		}
	}
	return false
}

// await returns when enough drives have m.head, or all that work. A drive that fails or hangs is replaced by the next.
func (m *Mirror) await() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.s.ctx.Err() == nil {
		var slowest *replica
		for _, r := range m.dispatch() {
			if r.seq < m.head && (slowest == nil || r.began.Before(slowest.began)) {
				slowest = r
			}
		}
		if slowest == nil {
			return
		}
		left := m.s.o.StragglerTimeout - time.Since(slowest.began)
		if left <= 0 {
			m.fail(slowest, fsapi.Errorf(fsapi.TimedOut, "it does not answer"))
			continue
		}
		changed, timeout := m.changed.Next(), time.NewTimer(left)
		m.mu.Unlock()
		select {
		case <-changed:
		case <-timeout.C:
		case <-m.s.ctx.Done():
		}
		timeout.Stop()
		m.mu.Lock()
	}
}

// chosen returns the drives that a sync waits for. Those in use stay, so that they need not catch up again. REQUIRES m.mu.
func (m *Mirror) chosen() (list []*replica) {
	for _, inUse := range []bool{true, false} {
		for _, r := range m.replicas {
			if len(list) < m.copies && r.err == nil && (r.seq > 0 || r.writing) == inUse && m.eligible(r) {
				list = append(list, r)
			}
		}
	}
	return list
}

// eligible REQUIRES m.mu.
func (m *Mirror) eligible(r *replica) bool { return slices.Contains(m.tiers, r.Drive.Info().Tier) }

// dispatch starts the writes of a sync, and returns chosen. REQUIRES m.mu.
func (m *Mirror) dispatch() []*replica {
	chosen := m.chosen()
	for _, r := range chosen {
		if !r.writing && r.seq < m.head {
			m.startWrite(r)
		}
	}
	return chosen
}

// startWrite brings a drive up to m.head in a goroutine, which nobody has to wait for: a disk may hang. REQUIRES m.mu.
func (m *Mirror) startWrite(r *replica) {
	w, d, durable, head := r.writer, r.MirrorDrive, m.s.o.Engine.DurableSeq(), m.head
	r.writer, r.writing, r.began = nil, true, time.Now()
	go func() {
		w, err := m.write(w, d, durable, head)
		m.mu.Lock()
		defer m.mu.Unlock()
		r.writer, r.writing = w, false
		if r.from, r.seq = 0, 0; w != nil {
			r.from, r.seq = w.from, w.seq
		}
		if r.discard {
			r.stop()
		}
		switch {
		case err != nil:
			m.fail(r, err)
		case r.err != nil:
			if len(m.chosen()) >= m.copies { // another drive has taken its place
				r.stop()
			}
			r.err, r.backoff = nil, 0
			m.s.o.Log.Info("a drive can mirror the metadata log again", "drive", d.Drive.Info().Name)
			signal(m.active)
		}
		m.changed.Notify()
	}()
}

// write appends with w, or with a new writer if that is nil or broken, as after an outage. It returns the writer for the next call.
func (m *Mirror) write(w *mirrorWriter, d MirrorDrive, durable, head kv.Seq) (_ *mirrorWriter, err error) {
	ctx := drive.Essential(m.s.ctx)
	for {
		fresh := w == nil
		if fresh {
			if w, err = newMirrorWriter(ctx, m, d, durable); err != nil {
				return nil, err
			}
		}
		w.d = d
		if err = w.append(ctx, durable, head); err == nil || errors.Is(err, errMirrorFull) {
			return w, err
		}
		if w.releaseAll(); fresh {
			return nil, err
		}
		w = nil
	}
}

// fail makes syncs go on without a drive, until maintain has tried it again. REQUIRES m.mu.
func (m *Mirror) fail(r *replica, err error) {
	if r.err == nil && m.s.ctx.Err() == nil {
		m.s.o.Log.Warn("a drive does not mirror the metadata log now; retrying", "drive", r.Drive.Info().Name, "err", err)
	}
	r.err, r.backoff = err, min(max(2*r.backoff, minBackoff), maxMirrorBackoff)
	r.retryAt = time.Now().Add(r.backoff)
	signal(m.active)
}

// stop releases the drive's files, or has the write that runs do so. REQUIRES Mirror.mu.
func (r *replica) stop() {
	r.writer.releaseAll()
	r.writer, r.from, r.seq, r.discard = nil, 0, 0, r.writing
}

func (m *Mirror) refreshCopies() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.outdated || len(m.replicas) == 0 {
		return
	}
	if n, tiers, err := m.o.Copies(m.s.ctx); err == nil { // or the next sync tries again
		m.copies, m.tiers, m.outdated = n, tiers, false
	}
}

func (m *Mirror) refreshDrives() {
	drives := m.o.Drives()
	m.mu.Lock()
	defer m.mu.Unlock()
	gone := m.replicas
	m.replicas = nil
	for _, d := range drives {
		r := &replica{}
		if i := slices.IndexFunc(gone, func(r *replica) bool { return r.Drive == d.Drive }); i >= 0 {
			r = gone[i]
			gone = slices.Delete(gone, i, i+1)
		}
		r.MirrorDrive, m.replicas = d, append(m.replicas, r)
	}
	for _, r := range gone {
		r.stop()
	}
	m.changed.Notify()
}

// maintain follows the drives, retries those that failed, and deletes files. It sleeps while the store is at rest.
func (m *Mirror) maintain() {
	sweeping := make(chan struct{}, 1)
	for ctx := m.s.ctx; ctx.Err() == nil; {
		m.refreshDrives()
		m.refreshCopies()
		var later <-chan time.Time
		if retry, tidy := m.tend(); retry {
			later = time.After(0)
		} else if tidy || m.sweeper.pending() {
			later = time.After(mirrorTidy)
		}
		if m.sweeper.pending() && len(sweeping) == 0 {
			sweeping <- struct{}{}
			m.s.jobs.Go(func() {
				defer unlock(sweeping)
				_ = m.sweeper.sweep(ctx) // the drive stays pending, and its other calls report the cause
			})
		}
		select {
		case <-m.reconfigured:
			continue
		case <-time.After(mirrorRefresh):
		case <-ctx.Done():
		}
		select {
		case <-m.reconfigured:
		case <-m.active:
		case <-later:
		case <-ctx.Done():
		}
	}
}

// tend tries failed drives again while they are needed, and releases needless files. It reports what will be due later.
func (m *Mirror) tend() (retry, tidy bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	chosen := m.chosen()
	for _, r := range m.replicas {
		switch {
		case r.writing:
			tidy = true
		case r.err != nil && len(chosen) < m.copies && m.eligible(r):
			if retry = true; !time.Now().Before(r.retryAt) {
				m.startWrite(r)
			}
		case !slices.Contains(chosen, r):
			r.stop()
			if !time.Now().Before(r.retryAt) { // as a spare, it gets another chance when it is needed
				r.err = nil
			}
		case r.writer.hasSpareFiles() && time.Since(r.began) >= mirrorRest:
			r.writer.releaseSpareFiles()
		default:
			tidy = tidy || r.writer.hasSpareFiles()
		}
	}
	return retry, tidy
}

// requestFlush has the Shipper bring the groups up to date without waiting for Options.GroupAge.
func (m *Mirror) requestFlush() { signal(m.flush) }

func (m *Mirror) flushOnRequest() {
	for {
		select {
		case <-m.flush:
			_ = m.s.Flush(m.s.ctx) // Status has the errors
		case <-m.s.ctx.Done():
			return
		}
	}
}

// releaseFiles lets the sweeper delete all present files. m may be nil.
func (m *Mirror) releaseFiles() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.replicas {
		r.stop()
	}
}

// sweep deletes the released files whose batches are in groups. m may be nil.
func (m *Mirror) sweep(ctx context.Context) error {
	if m == nil {
		return nil
	}
	return m.sweeper.sweep(ctx)
}

// close ends the mirroring, and deletes the files that a last Flush has made needless. m may be nil.
func (m *Mirror) close() {
	if m == nil {
		return
	}
	m.engine.SetMirror(nil)
	m.releaseFiles()
	ctx, cancel := context.WithTimeout(m.s.ctx, m.s.o.StragglerTimeout)
	defer cancel()
	_ = m.sweeper.sweep(ctx) // the next start deletes them
}

// MirrorStatus reports which drives have each batch by the time that it is durable.
type MirrorStatus struct {
	// Drives are those that the next sync waits for, each with the batch up to which it has all, in groups and mirror files.
	Drives map[fsapi.DriveID]kv.Seq
	// Err names the drives that have failed.
	Err error
}

// MirrorStatus returns the state of the Mirror; zero without one. It does no I/O on drives.
func (s *Shipper) MirrorStatus() (st MirrorStatus) {
	m := s.mirror.Load()
	if m == nil {
		return st
	}
	m.refreshDrives() // at rest nothing else would notice a drive that comes or goes
	m.refreshCopies()
	signal(m.active)
	shipped := s.published()
	m.mu.Lock()
	defer m.mu.Unlock()
	st.Drives = map[fsapi.DriveID]kv.Seq{}
	for _, r := range m.chosen() {
		id := r.Drive.Info().ID
		if st.Drives[id] = shipped.SeqOn(id); st.Drives[id] > 0 && st.Drives[id] >= r.from {
			st.Drives[id] = max(st.Drives[id], r.seq)
		}
	}
	for _, r := range m.replicas {
		if r.err != nil && m.eligible(r) {
			st.Err = errors.Join(st.Err, fmt.Errorf("drive %s: %w", r.Drive.Info().Name, r.err))
		}
	}
	return st
}
