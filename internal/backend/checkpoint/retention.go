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
	return o != c && (o.epoch < c.epoch || o.epoch == c.epoch && o.last <= c.last)
}

// expiredBlobs returns the history to delete, and describes the rest. Restoring a point in time needs the preceding
// checkpoint and the groups after it, so history is always cut at a checkpoint.
func (r *retention) expiredBlobs(history map[blobID]storedBlob) ([]blobID, historyState) {
	checkpoints := []blobID{*r.base}
	total := int64(0)
	for o, h := range history {
		if o.kind == kindCheckpoint && !h.damaged && o.epoch <= r.base.epoch {
			checkpoints = append(checkpoints, o)
		}
		total += h.size
	}
	slices.SortFunc(checkpoints, compareByEnd)
	first := 0
	for i, c := range checkpoints {
		old := c == *r.base && r.baseStamp <= r.from || history[c].stamp <= r.from && c != *r.base
		if old || r.floor != nil && supersededBy(c, *r.floor) || r.floor != nil && c == *r.floor {
			first = i
		}
	}
	last := len(checkpoints) - 1
	if r.kept != nil && slices.Contains(checkpoints, *r.kept) {
		last = slices.Index(checkpoints, *r.kept)
		first = min(first, last)
	}
	for oldest := first; ; first++ {
		expired := r.obsoleteAt(history, checkpoints[first])
		left := total
		for _, o := range expired {
			left -= history[o].size
		}
		if r.maxBytes == 0 || left <= r.maxBytes || first == last {
			from := history[checkpoints[first]].stamp
			if checkpoints[first] == *r.base {
				from = r.baseStamp
			}
			return expired, historyState{bytes: left, from: from, cut: first > oldest}
		}
	}
}

// obsoleteAt returns the blobs that checkpoint c supersedes, and the useless ones: damaged blobs, groups that were
// merged into others, and blobs of an abandoned higher epoch.
func (r *retention) obsoleteAt(history map[blobID]storedBlob, c blobID) (expired []blobID) {
	for o, h := range history {
		merged := o.epoch == r.base.epoch && o.last > r.base.last
		if merged || h.damaged || o.epoch > r.base.epoch || supersededBy(o, c) {
			expired = append(expired, o)
		}
	}
	return expired
}
