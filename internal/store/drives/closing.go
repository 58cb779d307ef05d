package drives

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Timeouts of a probe while the store closes. The slow one is for a disk that must spin up first, and
// for a bucket, whose network link may be saturated.
const (
	closeTimeout       = 8 * time.Second
	closeSlowTimeout   = 30 * time.Second
	closeProbeInterval = time.Second // between two probes
	closeRetryPause    = 50 * time.Millisecond
)

// CloseProbe lets a closing store skip unresponsive drives. Such a drive is left as it is: no saved
// data is lost by that, and the next start brings it up to date. Safe for concurrent use.
type CloseProbe struct {
	n            *datadir.Node
	t            *Table
	mu           sync.Mutex
	unresponsive map[fsapi.DriveID]bool // drives that failed a probe; guarded by mu
}

var errProbeFailed = errors.New("a drive does not answer")

// responds probes a drive. One that failed to respond is not probed again.
func (p *CloseProbe) responds(ctx context.Context, d drive.Drive) bool {
	in := d.Info()
	p.mu.Lock()
	failed := p.unresponsive[in.ID]
	p.mu.Unlock()
	if failed {
		return false
	}
	timeout := closeTimeout
	if in.Spindown || p.t.Kind(in.ID) == KindBucket || IsURL(in.Where) {
		timeout = closeSlowTimeout
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := p.probe(limited, d)
	if ctx.Err() != nil {
		return true // the round is over
	}
	if fsapi.FailureOf(err) != fsapi.FailureUnavailable && !fsapi.IsMediaError(err) {
		return true // any other error is a response, too
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.unresponsive[in.ID] {
		p.unresponsive[in.ID] = true
		if p.t.GivenUp(in.Name) || errors.Is(err, fsapi.CodeTakenByStore) { // warnBehind names the latter
			return false
		}
		p.n.Log.Warn("a drive does not answer: the store closes without it, and the next start brings it up to date", "drive", in.Name, "err", watch.Cause(err))
	}
	return false
}

// Responsive returns the drives of a list that have not failed a probe.
func (p *CloseProbe) Responsive(list []drive.Drive) (out []drive.Drive) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range list {
		if !p.unresponsive[d.Info().ID] {
			out = append(out, d)
		}
	}
	return out
}

// Skipped reports whether any drive was skipped.
func (p *CloseProbe) Skipped() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.unresponsive) > 0
}

// Shipper writes backups of the metadata.
type Shipper interface {
	Flush(context.Context) error
	Status() checkpoint.Status
}

// CopyMeta brings the metadata backups up to date on the drives that respond, and logs those that
// stay behind. places lists the drives that ships writes to, filtered by Responsive.
func (p *CloseProbe) CopyMeta(ctx context.Context, ships Shipper, places func() []drive.Drive) error {
	err := p.flush(ctx, ships, places)
	if err == nil && Copied(ships.Status()) {
		p.warnBehind(ships.Status())
	}
	return err
}

// warnBehind logs each place that lacks the last metadata backup: writing it failed, or the drive is
// not open or was taken over.
func (p *CloseProbe) warnBehind(st checkpoint.Status) {
	t, behind := p.t, map[string]error{}
	for _, d := range st.Drives {
		if d.Err != nil && !p.gaveUpOn(d.ID) {
			behind[d.Name] = d.Err
		}
	}
	for _, rec := range t.records() {
		if t.IsSparedCopy(rec.ID) || rec.Spindown || t.GivenUp(rec.Name) { // it holds no metadata backup
			continue
		}
		t.mu.Lock()
		closed, w := t.errs[rec.ID], t.watched[rec.ID]
		t.mu.Unlock()
		if closed != nil {
			behind[rec.Name] = closed
		} else if w != nil && errors.Is(w.Status().LastErr, fsapi.CodeTakenByStore) {
			behind[rec.Name] = w.Status().LastErr
		}
	}
	for _, name := range slices.Sorted(maps.Keys(behind)) {
		p.n.Log.Warn("a drive lacks the newest copy of the metadata, which others have: the next start brings it up to date",
			"drive", name, "err", watch.Cause(behind[name]))
	}
}

// flush is CopyMeta without the warnings.
func (p *CloseProbe) flush(ctx context.Context, ships Shipper, places func() []drive.Drive) error {
	for begun := p.n.Clock.Now(); ; {
		round, end := context.WithCancelCause(ctx)
		var probes sync.WaitGroup
		for _, d := range places() {
			probes.Go(func() { p.watch(round, end, d) })
		}
		err := ships.Flush(round)
		again := errors.Is(context.Cause(round), errProbeFailed)
		end(nil)
		probes.Wait()
		switch {
		case again:
		case len(places()) == 0 && p.Skipped():
			return nil // the skipped drives were logged
		case err != nil && ctx.Err() == nil && Copied(ships.Status()):
			return nil
		case errors.Is(err, fsapi.TimedOut) && ctx.Err() == nil && p.n.Clock.Now().Sub(begun) < closeTimeout:
			// Calls that were abandoned when the loops stopped return in a moment.
			for _, d := range places() {
				p.responds(ctx, d)
			}
			<-p.n.Clock.After(closeRetryPause)
		default:
			return err
		}
	}
}

// Copied reports whether at least one place has a complete metadata backup. Ask it after a Flush,
// whose error may concern other places.
func Copied(st checkpoint.Status) bool {
	return st.HasBase && st.Err == nil && slices.ContainsFunc(st.Drives, func(d checkpoint.DriveStatus) bool { return d.Err == nil && !d.Behind })
}

// watch ends a round when a drive stops responding.
func (p *CloseProbe) watch(round context.Context, end context.CancelCauseFunc, d drive.Drive) {
	for {
		if clock.Sleep(round, p.n.Clock, closeProbeInterval) != nil {
			return
		}
		if !p.responds(round, d) {
			end(errProbeFailed)
			return
		}
	}
}

// gaveUpOn reports whether a drive failed a probe, which was logged then.
func (p *CloseProbe) gaveUpOn(id fsapi.DriveID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unresponsive[id]
}

// CloseAll closes drives, and waits for those that respond.
func (p *CloseProbe) CloseAll(list []drive.Drive) error {
	var wg sync.WaitGroup
	errs := make([]error, len(list))
	for i, d := range list {
		wg.Go(func() {
			if p.responds(context.Background(), d) {
				errs[i] = d.Close()
				return
			}
			go func() { _ = d.Close() }() // ends when the drive answers, or with the process
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// probe asks a drive for a blob that does not exist: a healthy drive returns fsapi.NotExist.
func (p *CloseProbe) probe(ctx context.Context, d drive.Drive) error {
	id := d.Info().ID
	if w := p.t.Get(id).Watch; w != nil { // this bypasses the drive's queue of calls
		// A disk that was missing may be back within its breaker's cool-down, and must then be closed cleanly. Trying a
		// hung disk, a bucket or a node again would only delay the shutdown.
		if p.t.Kind(id) == KindDir && w.Status().StuckCalls == 0 {
			return w.ProbeNow(ctx)
		}

		return w.Probe(ctx)
	}
	_, err := d.Stat(ctx, "strake-probe")
	return err
}

// BackupDrives returns the drives that hold metadata backups. Drives that spin down or are retired
// are left out unless there is no other, and those in the engine's own bucket unless their data lags behind
// that of a hotter drive: the engine has no history in which to find their complete point (D34).
func (t *Table) BackupDrives() []drive.Drive {
	all := t.Guard.Claimed()
	var awake []drive.Drive
	for _, d := range all {
		if i := d.Info(); !i.Spindown && t.Set.State(i.ID) != drive.Retired {
			awake = append(awake, d)
		}
	}
	if len(awake) == 0 {
		awake = all
	}
	return slices.DeleteFunc(awake, func(d drive.Drive) bool { return t.IsSparedCopy(d.Info().ID) })
}

// SleepsWithoutCopy reports whether a drive gets no copy of the metadata because it spins down, and another does not.
func (t *Table) SleepsWithoutCopy(id fsapi.DriveID) bool {
	rec, _ := t.Record(id)
	return rec.Spindown && slices.ContainsFunc(t.records(), func(o meta.DriveRecord) bool { return !o.Spindown && WantedState(o) != drive.Retired })
}

// BucketFollowsDisk reports whether a bucket drive is on a colder tier than a drive of another kind. Absent drives count, and retired ones do not.
func (t *Table) BucketFollowsDisk() bool {
	recs := slices.DeleteFunc(t.records(), func(rec meta.DriveRecord) bool { return WantedState(rec) == drive.Retired })
	return slices.ContainsFunc(recs, func(bucket meta.DriveRecord) bool {
		return bucket.Kind == KindBucket && slices.ContainsFunc(recs, func(o meta.DriveRecord) bool {
			return o.Kind != KindBucket && fsapi.TierRank(o.Tier) < fsapi.TierRank(bucket.Tier)
		})
	})
}

// IsSparedCopy reports whether a drive gets no copy of the metadata because it is in the engine's bucket.
func (t *Table) IsSparedCopy(id fsapi.DriveID) bool {
	engine := &t.o.Node.Config.Engine
	if !engine.Bucket() {
		return false
	}
	rec, known := t.Record(id)
	return !known || InEngineBucket(engine.URL, rec.Where) && !slices.ContainsFunc(t.records(), func(o meta.DriveRecord) bool {
		return fsapi.TierRank(o.Tier) < fsapi.TierRank(rec.Tier) && !InEngineBucket(engine.URL, o.Where)
	})
}
