package checkpoint

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// storedBlob describes a checkpoint or group (a blob of consecutive batches) on a drive.
type storedBlob struct {
	size    int64
	stamp   clock.Stamp // of a checkpoint's last batch; 0: not read yet, or before the first
	damaged bool        // a checkpoint's header is damaged
	copies  copies
}

// historyState describes the superseded blobs that a drive keeps.
type historyState struct {
	bytes int64
	from  clock.Stamp // of its oldest checkpoint, which may be the base
	cut   bool        // the size limit has deleted blobs before their time
}

// retention decides which history a drive keeps, so that the metadata can be restored to any point since from.
type retention struct {
	from      clock.Stamp // math.MaxUint64 keeps no history
	maxBytes  int64       // size limit; 0: none
	base      *blobID     // the newest checkpoint
	baseStamp clock.Stamp // of base
	floor     *blobID     // nothing before it is kept; may be nil
	kept      *blobID     // a checkpoint that stays despite all of these, with everything after it; may be nil
}

// retentionFor returns a drive's current retention. REQUIRES logMu.
func (s *Shipper) retentionFor(p *driveState) retention {
	r := retention{from: math.MaxUint64, maxBytes: s.budget.historyLimit(p, s.baseBytes), base: s.base, baseStamp: s.baseStamp, floor: s.historyFloor}
	r.kept = s.keptCheckpoint(p)
	if s.o.HistoryAge > 0 {
		r.from = stampAt(s.o.Ages.Or(clock.Real)().Cutoff(s.o.HistoryAge))
	}
	return r
}

// stampAt returns the highest stamp within the millisecond of t.
func stampAt(t time.Time) clock.Stamp { return clock.Stamp(max(0, t.UnixMilli()))<<16 | 0xffff }

func (r *retention) keepsNothing() bool { return r.from == math.MaxUint64 }

// compareByEnd orders blobs by epoch and last batch.
func compareByEnd(a, b blobID) int {
	return cmp.Or(cmp.Compare(a.epoch, b.epoch), cmp.Compare(a.last, b.last))
}

// supersededBy reports whether o is contained in checkpoint c or belongs to an earlier epoch.
func supersededBy(o, c blobID) bool {
	earlierEpoch := o.epoch < c.epoch
	contained := o.epoch == c.epoch && o.last <= c.last
	return o != c && (earlierEpoch || contained)
}

// expiredBlobs returns the history to delete, and describes the rest. Restoring a point in time needs the preceding
// checkpoint and the groups after it, so history is always cut at a checkpoint.
func (r *retention) expiredBlobs(history map[blobID]storedBlob) ([]blobID, historyState) {
	checkpoints := r.usableCheckpoints(history)

	// Age and floor say where the history should begin.
	byAge := 0
	for i, c := range checkpoints {
		if r.mayBeginAt(history, c) {
			byAge = i
		}
	}
	// No rule cuts later than at the base, or at the checkpoint that must stay.
	latest := len(checkpoints) - 1
	if r.kept != nil && slices.Contains(checkpoints, *r.kept) {
		latest = slices.Index(checkpoints, *r.kept)
		byAge = min(byAge, latest)
	}
	// The size limit then takes one checkpoint after the other.
	for first := byAge; ; first++ {
		expired := r.obsoleteAt(history, checkpoints[first])
		left := bytesWithout(history, expired)
		fits := r.maxBytes == 0 || left <= r.maxBytes
		if fits || first == latest {
			return expired, historyState{bytes: left, from: r.stampOf(history, checkpoints[first]), cut: first > byAge}
		}
	}
}

// usableCheckpoints returns the checkpoints from which a restore can begin, oldest first. The base is among them.
func (r *retention) usableCheckpoints(history map[blobID]storedBlob) []blobID {
	checkpoints := []blobID{*r.base}
	for o, h := range history {
		abandoned := o.epoch > r.base.epoch
		if o.kind == kindCheckpoint && !h.damaged && !abandoned {
			checkpoints = append(checkpoints, o)
		}
	}
	slices.SortFunc(checkpoints, compareByEnd)
	return checkpoints
}

// mayBeginAt reports whether nothing before checkpoint c has to be kept.
func (r *retention) mayBeginAt(history map[blobID]storedBlob, c blobID) bool {
	if r.stampOf(history, c) <= r.from {
		// Every time since from can be restored from c.
		return true
	}
	if r.floor == nil {
		return false
	}
	return c == *r.floor || supersededBy(c, *r.floor)
}

// stampOf returns the stamp of a checkpoint's last batch.
func (r *retention) stampOf(history map[blobID]storedBlob, c blobID) clock.Stamp {
	if c == *r.base {
		return r.baseStamp
	}
	return history[c].stamp
}

// bytesWithout returns the size of a history after some of its blobs are deleted.
func bytesWithout(history map[blobID]storedBlob, deleted []blobID) (bytes int64) {
	for _, h := range history {
		bytes += h.size
	}
	for _, o := range deleted {
		bytes -= history[o].size
	}
	return bytes
}

// obsoleteAt returns the blobs that checkpoint c supersedes, and the useless ones: damaged blobs, groups that were
// merged into others, and blobs of an abandoned higher epoch.
func (r *retention) obsoleteAt(history map[blobID]storedBlob, c blobID) (expired []blobID) {
	for o, h := range history {
		merged := o.epoch == r.base.epoch && o.last > r.base.last
		abandoned := o.epoch > r.base.epoch
		useless := h.damaged || merged || abandoned
		if useless || supersededBy(o, c) {
			expired = append(expired, o)
		}
	}
	return expired
}
