package checkpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The log on each drive is a checkpoint of all keys (the base) and groups: blobs of the batches committed since. An
// epoch is one unbroken history of batches. See the package comment.

// Defaults of Options.
const (
	DefaultGroupBytes       = 4 << 20
	DefaultGroupAge         = 10 * time.Second
	DefaultCheckpointBytes  = 256 << 20
	DefaultStragglerTimeout = 10 * time.Second
)

// Bounds of the exponential backoff after a failure.
const (
	minBackoff = time.Second
	maxBackoff = 5 * time.Minute
)

// Options configures New. Engine, Drives, StoreKey and IsCounter are required; other zero fields take their defaults.
type Options struct {
	Engine kv.Engine
	// Drives returns the available drives. It is called before each write.
	Drives func() []drive.Drive
	// StoreKey has 32 bytes. It is copied.
	StoreKey []byte
	// IsCounter distinguishes counters from values, which look alike in a snapshot.
	IsCounter func(key []byte) bool
	// IsFrame reports whether a key holds file data that is deleted when it is packed. Such values do not count towards
	// GroupBytes, and a group may omit them if it also deletes them. May be nil.
	IsFrame func(key []byte) bool
	// IsMark reports whether a key marks a batch whose state must be restorable, so that no frame of it is omitted. May be nil.
	IsMark func(key []byte) bool
	// IsRoutine reports whether a key is bookkeeping that even an idle store changes, and whose newest changes a recovery can do
	// without. A group of nothing else gets no second copy in a bucket until another follows. May be nil.
	IsRoutine func(key []byte) bool
	// PackFrames tries to pack these frames. Run calls it shortly before it writes a group with many, one call at a time,
	// and does not wait for it beyond GroupAge. May be nil.
	PackFrames func(context.Context)
	// Consumed is told by Run that the Shipper will not read the batches up to seq from the engine again. May be nil.
	Consumed func(seq kv.Seq)
	// Keyring returns the current wrapped keyring, which is copied to each drive. May be nil.
	Keyring func() []byte
	// SalvageKeys gets a keyring that was found on a drive, before that is overwritten. After an error
	// the drive keeps it, and stays behind. It is called concurrently, as Keyring is. May be nil.
	SalvageKeys func(ctx context.Context, found []byte) error
	// Epochs records the latest epoch when several machines ship one history in turn, since the newest may be on an
	// unreachable drive. If nil, the available drives decide.
	Epochs Epochs
	// AbandonedEpoch is the highest epoch of another history on a drive that Drives leaves out, or 0.
	// The Shipper stays above it, so that Restore prefers this history. It must be fast. Nil: none.
	AbandonedEpoch func() uint64

	GroupBytes      int64         // bytes of batches written together; DefaultGroupBytes
	GroupAge        time.Duration // age at which fewer are written; DefaultGroupAge
	CheckpointBytes int64         // bytes of batches, or the size of the last checkpoint if that is more, after which a new one is made; DefaultCheckpointBytes

	// HistoryAge is how long history is kept for point-in-time restores; 0 keeps none.
	HistoryAge time.Duration
	// Keep returns states that a drive must stay able to restore, whatever the limits of the history. Their stamps are ignored,
	// and epoch 0 is the current one. It must be fast, and must not call the Shipper. May be nil.
	Keep func(drive.Drive) []Position
	// AbandonedAge is how long the last state of an abandoned epoch is kept, whatever the other limits: see Pin. With 0 it
	// is ordinary history.
	AbandonedAge time.Duration
	// UnwrittenPins returns the names of the pins that Pin could not write. They count all the same. It may be nil.
	UnwrittenPins func(context.Context) ([]string, error)
	// Ages decides what is older than these two. nil trusts the machine's date.
	Ages age.Source
	// MaxHistoryBytes limits the history on each drive; 0: no limit.
	MaxHistoryBytes int64
	// MinHistoryCheckpoints raises MaxHistoryBytes to so many times the size of a checkpoint.
	MinHistoryCheckpoints int64
	// Capacity returns a drive's last known capacity without blocking. History and groups are then also limited to a
	// fraction of each drive, and history shrinks as the drive fills. Unknown directory drives are measured at each
	// checkpoint. May be nil.
	Capacity func(fsapi.DriveID) (drive.Capacity, bool)
	// UnusedByPolicy reports whether no storage policy puts file data on a drive. The metadata contains small files, so such a
	// drive gets no copy while another drive exists. An existing copy is kept current, without history. If nil, every
	// drive gets a copy. Unless the answer is certain, an existing copy also keeps its history.
	UnusedByPolicy func(drive.Drive) (unused, certain bool)
	// JournalBytes returns the size of the short-lived metadata, that is, the journal. When it shrinks, the next
	// checkpoint is due earlier because it will be smaller. It must be fast. May be nil.
	JournalBytes func() int64
	// StragglerTimeout is how long a checkpoint waits for a drive that is slower than another, and a Flush for one that
	// does not answer. It catches up in the background. The default is DefaultStragglerTimeout.
	StragglerTimeout time.Duration

	Log *slog.Logger // nil discards the messages
}

// Epochs stores the latest epoch of a history for all machines that ship it.
type Epochs interface {
	// Last returns the most recently started epoch, or 0 if it is unknown.
	Last(ctx context.Context) (uint64, error)
	// Begin records an epoch before any of its blobs is written.
	Begin(ctx context.Context, epoch uint64) error
}

func (o *Options) setDefaults() error {
	if o.Engine == nil || o.Drives == nil || o.IsCounter == nil || len(o.StoreKey) != 32 {
		return fsapi.Errorf(fsapi.Invalid, "checkpoint: Engine, Drives, IsCounter and a StoreKey of 32 bytes must be set")
	}
	o.StoreKey = bytes.Clone(o.StoreKey) // its owner may wipe it before the last Flush
	if o.GroupBytes <= 0 {
		o.GroupBytes = DefaultGroupBytes
	}
	if o.GroupAge <= 0 {
		o.GroupAge = DefaultGroupAge
	}
	if o.CheckpointBytes <= 0 {
		o.CheckpointBytes = DefaultCheckpointBytes
	}
	if o.StragglerTimeout <= 0 {
		o.StragglerTimeout = DefaultStragglerTimeout
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return nil
}

// Shipper copies an engine's metadata to drives. It ships only durable batches, and deletes a blob only after its
// replacement is stored. Flush and Status may be called concurrently with Run and with each other.
type Shipper struct {
	o            Options
	checkpointMu chan struct{} // held while a checkpoint is written
	logMu        chan struct{} // guards the fields down to checkpointRetry

	resumed      bool
	epoch        uint64
	base         *blobID // the newest verified checkpoint of the epoch; nil: one must be made
	baseBytes    int64
	baseStamp    clock.Stamp
	historyFloor *blobID           // no history before it is kept; may be nil
	nextExpiry   time.Time         // of history
	cache        map[blobID][]byte // sealed groups that drives still need
	groups       []storedGroup     // that continue base, or will continue the checkpoint being made
	groupBytes   int64             // total size of groups
	mergeable    []batchRun        // plaintext of the newest groups, while they are small
	pending      batchRun          // batches in no group yet
	lastBuffered kv.Seq            // the newest batch in pending or a group
	gapEnd       kv.Seq            // batches up to it may be missing from the groups
	drives       driveStates
	abandoned    []pin  // found by this Shipper, for every drive that has their epochs
	released     []pin  // by ReleasePins
	minBase      kv.Seq // set by ReplaceLog: an older checkpoint must be replaced

	version      uint64        // grows with each request for a pass of the drives
	flushVersion uint64        // the last version that failed drives must try at once
	changed      chan struct{} // closed and replaced by publish
	lastErr      error         // Status.Err

	packing  *packCall // until its changes are pending; may be nil
	selector driveSelector
	budget   spaceBudget

	checkpointRunning bool // started by Run
	checkpointBackoff time.Duration
	checkpointRetry   time.Time // Run starts none before

	jobs sync.WaitGroup     // all goroutines that call drives
	ctx  context.Context    // for goroutines that outlive a method call
	stop context.CancelFunc // ends ctx

	mu     sync.Mutex
	status Status // guarded by mu

	newEpochReason atomic.Pointer[string] // set by RequestNewEpoch
	mirror         atomic.Pointer[Mirror] // set by StartMirror
	keyringLocks   sync.Map               // a chan struct{} by fsapi.DriveID, held while its keyring is written
}

// storedGroup is a group of the log.
type storedGroup struct {
	blobID
	size    int64
	stamp   clock.Stamp // of its last batch; 0: not known
	since   time.Time   // when its first batch came; zero: not known
	oldest  clock.Stamp // of that batch; 0: not known
	routine bool        // as in batchRun
}

// batchRun is a sequence of consecutive encoded batches.
type batchRun struct {
	first, last kv.Seq
	stamp       clock.Stamp // of last
	batches     [][]byte    // apart, so that a growing run is never copied
	size        int64       // bytes of batches
	frames      int64       // bytes of size that are frames (Options.IsFrame)
	since       time.Time   // when the first batch came
	oldest      clock.Stamp // of first; earlier than since if the shipper has a backlog
	routine     bool        // all its keys are (Options.IsRoutine)
}

// add encodes b and appends it.
func (p *batchRun) add(b kv.Batch) {
	const header, perOp = 32, 8 // bytes, roughly
	n := header
	for i := range b.Ops {
		n += perOp + len(b.Ops[i].Key) + len(b.Ops[i].Value)
	}
	enc := kv.AppendBatch(make([]byte, 0, n), b)
	p.batches, p.size = append(p.batches, enc), p.size+int64(len(enc))
}

// New returns a Shipper, which must be closed. It does no I/O.
func New(o Options) (*Shipper, error) {
	if err := o.setDefaults(); err != nil {
		return nil, err
	}
	s := &Shipper{
		o: o, checkpointMu: make(chan struct{}, 1), logMu: make(chan struct{}, 1),
		cache: map[blobID][]byte{}, changed: make(chan struct{}),
		drives: driveStates{}, selector: driveSelector{drives: o.Drives, unusedByPolicy: o.UnusedByPolicy, probes: map[fsapi.DriveID]probeResult{}},
	}
	s.budget = spaceBudget{o: &s.o, drives: s.drives}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// Close cancels all drive calls and waits for them to return. Run must have returned. Only Status may be called afterwards.
func (s *Shipper) Close() {
	s.mirror.Load().close()
	s.stop()
	s.jobs.Wait()
}

// Flush writes all committed batches and the keyring to every drive, with or without Run. The error names the drives
// that are behind; all others are current.
func (s *Shipper) Flush(ctx context.Context) error {
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	defer unlock(s.logMu)
	return s.flush(ctx, s.o.Engine.LastSeq())
}

// Backup is like Flush, but also writes a checkpoint if one is due. It is for callers that ship periodically instead of
// using Run.
func (s *Shipper) Backup(ctx context.Context) error {
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	defer unlock(s.logMu)
	target := s.o.Engine.LastSeq()
	if err := s.flush(ctx, target); err != nil {
		return err
	}
	if err := s.checkpointAndWait(ctx); err != nil {
		return err
	}
	return s.drives.laggingError(s.epoch, target)
}

// ReplaceLog is like Flush, but also replaces the log and its history with a fresh checkpoint, so that deleted metadata no
// longer remains on the drives. Unavailable drives keep their copies, and pinned epochs stay.
func (s *Shipper) ReplaceLog(ctx context.Context) error {
	if err := s.replaceGroups(ctx); err != nil {
		return err
	}
	mirror := s.mirror.Load()
	mirror.releaseFiles() // those with batches that came meanwhile are deleted after the next group
	return mirror.sweep(ctx)
}

func (s *Shipper) replaceGroups(ctx context.Context) error {
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	defer unlock(s.logMu)
	if err := s.flush(ctx, s.o.Engine.LastSeq()); err != nil {
		return err
	}
	want := s.o.Engine.LastSeq()
	s.minBase = max(s.minBase, want)
	s.raiseHistoryFloor()
	for range maxCheckpointAttempts {
		if err := s.checkpointAndWait(ctx); err != nil {
			return err
		}
		if s.base != nil && s.base.last >= want {
			return s.drives.laggingError(s.epoch, want)
		}
	}
	return errTooFast
}

// maxCheckpointAttempts bounds the retries when the engine discards the batches after a checkpoint before they are shipped.
const maxCheckpointAttempts = 3

var errTooFast = fsapi.Errorf(fsapi.Busy, "the metadata changes faster than a checkpoint of it can be written to the drives")

// flush ships the batches up to target. REQUIRES logMu, which it releases while it waits.
func (s *Shipper) flush(ctx context.Context, target kv.Seq) error {
	err := s.shipTo(ctx, target)
	if s.base != nil && s.lastBuffered > s.base.last && s.budget.dueForSpace() && s.checkpointAndWait(ctx) == nil { // a checkpoint may fit where the groups do not
		err = s.shipTo(ctx, target)
	}
	for range maxCheckpointAttempts {
		switch {
		case err != nil:
			return err
		case s.base == nil:
			err = s.checkpointAndWait(ctx)
		case s.drives.contains(func(p *driveState) bool { return p.err == nil && !p.hasUpTo(s.epoch, target) }): // Run has made the checkpoint
			err = s.shipTo(ctx, target)
		default:
			return s.drives.laggingError(s.epoch, target)
		}
	}
	if err == nil && s.base == nil {
		return errTooFast
	}
	return cmp.Or(err, s.drives.laggingError(s.epoch, target))
}

// shipTo seals the batches up to target and waits for the drives. REQUIRES logMu, which it releases while it waits.
func (s *Shipper) shipTo(ctx context.Context, target kv.Seq) error {
	defer s.publishStatus(nil)
	if err := s.resume(ctx); err != nil {
		return err
	}
	s.refreshDrives()
	s.version++
	s.flushVersion = s.version
	err := s.readTailTo(ctx, target)
	if errors.Is(err, fsapi.NotExist) {
		s.resetLog("the engine no longer retains the batches to resume from")
		err = nil
	}
	if err == nil {
		err = s.shipPending(ctx)
	}
	if err == nil {
		// A drive that takes long over a new checkpoint is current through its older one.
		err = s.awaitDrives(ctx, func(p *driveState) bool {
			return p.copyingBase && p.hasUpTo(s.epoch, target) && (s.o.Keyring == nil || p.keyring == string(s.o.Keyring()))
		})
	}
	if err == nil && s.onlyInMemory() && !s.drives.contains(func(p *driveState) bool { return p.err == nil }) {
		return s.drives.noGroupError()
	}
	return err
}

// checkpointAndWait writes a checkpoint if one is due, and waits for the drives. REQUIRES logMu, which it releases
// meanwhile.
func (s *Shipper) checkpointAndWait(ctx context.Context) error {
	unlock(s.logMu)
	err := s.checkpointIfDue(ctx)
	s.logMu <- struct{}{}
	if err != nil {
		return err
	}
	return s.awaitDrives(ctx, func(*driveState) bool { return false })
}

// awaitDrives asks every drive for a pass, regardless of its backoff, and waits until each has ended it or is done. Once
// one has succeeded, it gives up on those that hang. REQUIRES logMu, which it releases while it waits.
func (s *Shipper) awaitDrives(ctx context.Context, done func(*driveState) bool) error {
	s.flushVersion = s.version + 1
	s.notifyDrives()
	for version := s.version; ; {
		finished := s.drives.contains(func(p *driveState) bool { return p.tried >= version && p.err == nil })
		waiting := false
		for _, p := range s.drives {
			switch {
			case p.tried >= version || done(p):
			case finished && s.hangs(p):
				if p.err == nil {
					p.err = fsapi.Errorf(fsapi.TimedOut, "drive %s does not answer: it catches up separately", p.d.Info().Name)
					s.publish()
				}
			default:
				waiting = true
			}
		}
		if !waiting {
			return nil
		}
		if err := s.awaitChange(ctx); err != nil {
			return err
		}
	}
}

// hangs reports whether a drive neither finishes a group nor answers a probe, each within half of StragglerTimeout. It
// starts that probe. REQUIRES logMu.
func (s *Shipper) hangs(p *driveState) bool {
	put, limit := p.put, s.o.StragglerTimeout/2
	if put == nil || time.Since(put.alive) < limit {
		return false
	}
	if put.probed.IsZero() {
		put.probed = time.Now()
		s.jobs.Go(func() {
			if _, err := p.d.Stat(s.ctx, nameKeyring); err == nil || errors.Is(err, fsapi.NotExist) {
				s.logMu <- struct{}{}
				defer unlock(s.logMu)
				*put = groupPut{alive: time.Now()}
			}
		})
	}
	return time.Since(put.probed) >= limit
}

// awaitChange waits for the next publish, at most a second. REQUIRES logMu, which it releases meanwhile.
func (s *Shipper) awaitChange(ctx context.Context) error {
	s.startWorkers()
	changed := s.changed
	unlock(s.logMu)
	defer func() { s.logMu <- struct{}{} }()
	select {
	case <-changed:
	case <-time.After(time.Second):
	case <-s.ctx.Done():
		return fsapi.Errorf(fsapi.Closed, "checkpoint: the shipper is closed")
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.Interrupted, "checkpoint: %w", context.Cause(ctx))
	}
	return nil
}

// readTailTo buffers the batches up to target, shipping each full group. REQUIRES logMu, which it may release.
func (s *Shipper) readTailTo(ctx context.Context, target kv.Seq) error {
	if s.lastBuffered >= target {
		return nil
	}
	tail, err := s.o.Engine.Tail(s.lastBuffered + 1)
	if err != nil {
		return err
	}
	defer tail.Close()
	for s.lastBuffered < target {
		b, err := tail.Next(ctx)
		if err != nil {
			return err
		}
		s.bufferBatch(b)
		if s.pendingFull() {
			if err := s.shipPending(ctx); err != nil {
				return err
			}
			return s.readTailTo(ctx, target) // with a new tail: Run may have consumed this one's next batches meanwhile
		}
	}
	return nil
}

// bufferBatch appends b to the pending batches, ignoring duplicates. REQUIRES logMu.
func (s *Shipper) bufferBatch(b kv.Batch) {
	if b.Seq <= s.lastBuffered {
		return
	}
	if s.pending.size == 0 {
		s.pending.first, s.pending.since, s.pending.oldest, s.pending.routine = b.Seq, time.Now(), b.Stamp, s.o.IsRoutine != nil
	}
	s.pending.routine = s.pending.routine && !slices.ContainsFunc(b.Ops, func(op kv.Op) bool { return !s.o.IsRoutine(op.Key) })
	s.pending.add(b)
	s.pending.frames += s.o.frameBytes(b.Ops...)
	s.pending.last, s.pending.stamp = b.Seq, b.Stamp
	s.lastBuffered = b.Seq
}

// resetLog abandons the current log after batches were missed. Later batches are usable only with a new checkpoint.
// REQUIRES logMu.
func (s *Shipper) resetLog(why string) {
	s.o.Log.Info("metadata checkpoint needed", "why", why, "epoch", s.epoch)
	s.base, s.groups, s.mergeable, s.groupBytes = nil, nil, nil, 0
	s.pending = batchRun{}
	s.lastBuffered = s.o.Engine.LastSeq()
	s.gapEnd = s.lastBuffered
}

// beginEpoch starts an epoch that is greater than above and at least the engine's newest stamp. So it also exceeds this
// engine's earlier epochs on unreachable drives, even if the wall clock was set back. If nothing was committed since,
// the numbers may be equal, which is harmless because the history is the same. REQUIRES logMu.
func (s *Shipper) beginEpoch(ctx context.Context, above uint64, why string) error {
	snap, err := s.o.Engine.Snapshot()
	if err != nil {
		return err
	}
	epoch := max(above+1, uint64(snap.Stamp()))
	if err := snap.Close(); err != nil {
		return err
	}
	if s.o.Epochs != nil {
		if err := s.o.Epochs.Begin(ctx, epoch); err != nil {
			return err
		}
	}
	s.epoch = epoch
	for _, p := range s.drives {
		p.listed = false
	}
	s.resetLog(why)
	return nil
}

// lock acquires a channel of capacity one as a mutex.
func lock(ctx context.Context, c chan struct{}) error {
	select {
	case c <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.Interrupted, "checkpoint: %w", context.Cause(ctx))
	}
}

func unlock(c chan struct{}) { <-c }
