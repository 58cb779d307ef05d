package local

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// closeSlack is how much longer than planned write-back, or a sync of the log, may take before closes wait.
	closeSlack = 2 * time.Second
	// maxIdleWindows bounds the windows of policies that are no longer written to.
	maxIdleWindows = 1000
	// bypassCredit is how many bytes a batch proves that has not touched its drives: duplicates, zeros, or a staging copy. The
	// next one may need them, but small files must be able to share batches.
	bypassCredit = 1 << 20
	// maxOverlap is how many concurrent batches are assumed to share the drives' speed, at most.
	maxOverlap = 4
	// minLogBytes is how many bytes of closed files a log in a bucket is trusted with before its speed is known.
	minLogBytes = 256 << 10
	// logBytesPerFile estimates a file's metadata in the log.
	logBytesPerFile = 256
)

// closeWindow limits the closed files of one storage policy that are only in memory, much as a congestion window limits
// unacknowledged packets. It trusts only storage that has just worked, because an outage is not known until a write
// meets it. Safe for concurrent use.
type closeWindow struct {
	v     *volume
	hurry chan struct{} // capacity 1: the window is filling up, so store its files now

	mu        sync.Mutex
	files     []closedFile // oldest first; the first is not stored yet
	bytes     int64        // of files
	taken     int          // how many of files takeDue has returned
	watched   bool         // writeback.storeClosedFiles is running
	lastClose time.Time    // that succeeded
	failedAt  time.Time    // of the last failed write-back or close
	logSeq    kv.Seq       // the end of the metadata log at logSeenAt
	logSeenAt time.Time

	segmentBytes   recentSum // of batches that wrote segments
	segmentSeconds recentSum // that those took
	bypassedAt     time.Time // see bypassCredit

	// These are used only with Outages.LogInBucket.
	logBytes recentSum // of the files that were closed since the last closeAfterAll
	logLimit float64   // how many such bytes the log has been seen to store within the span
}

// closedFile is the state of a file at a close.
type closedFile struct {
	n        *node  // not pinned: the flush queue pins it while it is dirty
	change   uint64 // its change counter
	bytes    int64  // written since the previous close, and bound for the drives
	logBytes int64  // that it may add to the metadata log
	written  int64  // node.writtenBytes
	at       time.Time
}

// isStored reports whether all that was written before the close is committed. The caller does not hold node.mu.
func (c *closedFile) isStored() bool {
	c.n.mu.RLock()
	defer c.n.mu.RUnlock()
	return c.n.gone || c.n.storedChange >= c.change || !c.n.isModifiedLocked()
}

// isModifiedLocked reports whether the content or the mtime is newer than in the metadata. REQUIRES n.mu.
func (n *node) isModifiedLocked() bool {
	return n.hasUncommittedDataLocked() || n.dirtyAttrs&attrMtime != 0
}

// closeStep is what a close must do before it returns.
type closeStep uint8

const (
	closeAtOnce    closeStep = iota
	closeAfterLog            // sync the metadata log
	closeAfterSync           // make the file durable
	closeAfterTest           // the same through a segment, which shows whether the drives work
	closeAfterAll            // make all files of the window durable, which measures the log
)

// span is how long a closed file may stay in memory, and how long a success counts.
func (w *closeWindow) span() time.Duration { return w.v.o.FlushAge + closeSlack }

// admit decides about a close, and adds the file to the window unless it must be synced. journalBytes is how much
// write-back can store without the drives. If watch is set, the caller must start writeback.storeClosedFiles.
func (w *closeWindow) admit(c closedFile, journalBytes int64) (step closeStep, watch bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := c.at
	w.dropStoredLocked()
	if w.v.o.Meta.IsDurable(w.logSeq) {
		w.logSeq, w.logSeenAt = w.v.o.Meta.LastSeq(), now
	}
	var (
		failing     = now.Sub(w.failedAt) < w.span()
		dataIsLate  = len(w.files) > 0 && now.Sub(w.files[0].at) > w.span()
		logIsLate   = now.Sub(w.logSeenAt) > w.v.o.Outages.LogInterval+closeSlack
		provenBytes = w.provenBytesLocked(now)
		full        = c.bytes > 0 && w.bytes+c.bytes > journalBytes+provenBytes
		cannotLog   = w.v.o.Intents != nil && w.bytes+c.bytes >= w.v.o.Intents.Room()
		afterPause  = now.Sub(w.lastClose) > closeSlack
	)
	if afterPause {
		w.logBytes, w.logLimit = recentSum{}, 0
	}
	w.logBytes.add(float64(c.logBytes), now, w.span())
	logIsFull := w.v.o.Outages.LogInBucket && w.logBytes.sum > max(w.logLimit, minLogBytes)
	switch {
	case failing, dataIsLate, logIsLate, cannotLog:
		return closeAfterSync, false
	case logIsFull:
		return closeAfterAll, false
	case full && provenBytes == 0: // test the drives with this file, whose writer still has it, and not with closed ones
		return closeAfterTest, false
	case full:
		chans.Wake(w.hurry)
		return closeAfterSync, false
	case afterPause && c.bytes <= maxSmallFileBytes: // an outage may have begun in the pause
		return closeAfterSync, false
	case afterPause: // the drives have just worked, as for the start of this file, so only the log is in doubt
		step = closeAfterLog
	default:
		step, w.lastClose = closeAtOnce, now
	}
	w.files = append(w.files, c)
	w.bytes += c.bytes
	if provenBytes > 0 && w.bytes > journalBytes+provenBytes/2 && w.taken == 0 { // before closes have to wait
		chans.Wake(w.hurry)
	}
	watch, w.watched = !w.watched, true
	return step, watch
}

// add is admit for a change that cannot be made to wait.
func (w *closeWindow) add(c closedFile) (watch bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files = append(w.files, c)
	watch, w.watched = !w.watched, true
	return watch
}

// provenBytesLocked returns how much the drives can be expected to store within the span. REQUIRES w.mu.
func (w *closeWindow) provenBytesLocked(now time.Time) int64 {
	span := w.span()
	bytes := 0.0
	if seconds := w.segmentSeconds.get(now, span); seconds > 0 {
		bytes += w.segmentBytes.get(now, span) / seconds * span.Seconds()
	}
	if now.Sub(w.bypassedAt) < span {
		bytes += bypassCredit
	}
	return int64(bytes)
}

// dropStoredLocked removes the stored files from the front of the window. REQUIRES w.mu.
func (w *closeWindow) dropStoredLocked() {
	for len(w.files) > 0 && w.files[0].isStored() {
		w.bytes -= w.files[0].bytes
		w.files[0] = closedFile{}
		w.files = w.files[1:]
		w.taken = max(w.taken-1, 0)
	}
}

// takeDue returns, each once, the files that were closed at least age ago.
func (w *closeWindow) takeDue(age time.Duration) []closedFile {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropStoredLocked()
	first, now := w.taken, w.v.now()
	for w.taken < len(w.files) && now.Sub(w.files[w.taken].at) >= age {
		w.taken++
	}
	return slices.Clone(w.files[first:w.taken])
}

// overdue returns all files if the oldest should have been stored by now, and otherwise none.
func (w *closeWindow) overdue() []closedFile {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropStoredLocked()
	if len(w.files) == 0 || w.v.now().Sub(w.files[0].at) <= w.span() {
		return nil
	}
	// The oldest may stay for the whole outage, so remove the stored ones behind it.
	all, taken := w.files, w.taken
	w.files = nil
	for i, c := range all {
		if !c.isStored() {
			w.files = append(w.files, c)
			continue
		}
		if w.bytes -= c.bytes; i < taken {
			w.taken--
		}
	}
	return slices.Clone(w.files)
}

// keepWatching reports whether the window has files. If not, the next admit asks for a new watcher.
func (w *closeWindow) keepWatching() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropStoredLocked()
	w.watched = len(w.files) > 0
	return w.watched
}

// noteSynced records a close that has waited with success since began.
func (w *closeWindow) noteSynced(step closeStep, began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastClose = w.v.now()
	if step == closeAfterAll && w.logBytes.sum > minLogBytes { // else a concurrent close has measured it
		const maxGrowth = 4 // some of the bytes may have been stored before the close
		took := max(w.lastClose.Sub(began), w.span()/maxGrowth)
		w.logLimit = w.logBytes.sum * w.span().Seconds() / took.Seconds()
		w.logBytes = recentSum{}
	}
}

// noteFailure makes all closes wait for the next span.
func (w *closeWindow) noteFailure() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failedAt = w.v.now()
}

// noteStored records a committed batch that was meant for the drives.
func (w *closeWindow) noteStored(f *flushBatch, segments []fsapi.Segment) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, span := w.v.now(), w.span()
	if !slices.ContainsFunc(segments, hasWantedCopy) {
		w.bypassedAt = now
		return
	}
	took := now.Sub(f.started)
	uncounted := min(took, now.Sub(w.segmentSeconds.at)) // the rest overlaps the previous batch
	w.segmentBytes.add(float64(f.bytes), now, span)
	w.segmentSeconds.add(max(uncounted, took/maxOverlap, time.Millisecond).Seconds(), now, span)
}

// hasWantedCopy reports whether s has more than a staging copy (blob.Options.StagingCopy).
func hasWantedCopy(s fsapi.Segment) bool {
	return slices.ContainsFunc(s.Copies, func(p fsapi.Placement) bool {
		return slices.ContainsFunc(s.Want, func(c fsapi.CopySpec) bool { return c.Tier == p.Tier })
	})
}

// recentSum is a sum whose terms decay, and that is 0 once none has been added for a span.
type recentSum struct {
	sum float64
	at  time.Time // of the last term
}

func (s *recentSum) get(now time.Time, span time.Duration) float64 {
	if now.Sub(s.at).Abs() > span {
		return 0
	}
	return s.sum
}

func (s *recentSum) add(term float64, now time.Time, span time.Duration) {
	decay := math.Exp(-now.Sub(s.at).Abs().Seconds() / span.Seconds())
	s.sum, s.at = s.get(now, span)*decay+term, now
}

// closeWindows has a window for each storage policy, so that an outage delays only the files that it hits (D27). Safe for
// concurrent use.
type closeWindows struct {
	v        *volume
	mu       sync.Mutex
	byPolicy map[string]*closeWindow // guarded by mu
}

func (ws *closeWindows) of(pol *effectivePolicy) *closeWindow {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.byPolicy[pol.key]
	if w == nil {
		if ws.byPolicy == nil || len(ws.byPolicy) >= maxIdleWindows {
			ws.byPolicy = map[string]*closeWindow{}
		}
		w = &closeWindow{v: ws.v, hurry: make(chan struct{}, 1)}
		ws.byPolicy[pol.key] = w
	}
	return w
}

// reset forgets that the storage has worked. The files of the old windows are still stored in time.
func (ws *closeWindows) reset() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.byPolicy = nil
}
