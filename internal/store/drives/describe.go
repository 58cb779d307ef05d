package drives

import (
	"context"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/diskcache"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Describe returns a drive as the API shows it. h is the data recorded on it. It queries the
// drive's capacity.
func (t *Table) Describe(ctx context.Context, id fsapi.DriveID, h redundancy.DriveUsage) api.Drive {
	e := t.Get(id)
	rec, openErr, watched := e.DriveRecord, e.Err, e.Watch
	out := api.Drive{
		ID: id.String(), Name: rec.Name, Kind: rec.Kind, Location: rec.Where, Tier: rec.Tier, Domain: rec.Domain, State: t.Set.State(id).String(),
		ReserveBytes: rec.Reserve, DriveLimits: api.DriveLimits(rec.DriveLimits), Segments: h.Parts.Segments, Bytes: h.Parts.Bytes,
	}
	out.Restarting, out.StoredKeys, out.Disks = t.Guard.Restarting(), rec.Keys != "", DescribeDisks(t.Disks.healthOf(&rec))
	if most, schedule := ratesOf(&rec); !schedule.IsZero() {
		now := t.n.Clock.Now()
		out.RateNow = schedule.At(now, most).String() + " at " + now.Format("15:04 MST")
	}
	d, err := t.Set.Drive(id)
	if err != nil {
		if WantedState(rec) == drive.Retired { // the set calls every drive offline that is not open
			out.State = drive.Retired.String()
			if rec.Kind == KindNode { // its node has usually been removed, which is no fault
				return out
			}
		}
		if openErr != nil {
			out.Error = watch.Cause(openErr).Error()
		}
		return out
	}
	out.Latency = latencies(watched)
	out.Errors, out.LastError = callErrors(watched)
	if c, ok := d.(*diskcache.Drive); ok {
		out.CachedBytes = c.Stats().PageBytes
	}
	c, err := t.Capacity(ctx, id)
	if err != nil {
		if watched != nil { // nil if it opened after Get
			if last := watched.Status(); last.State != watch.Online {
				err = last.LastErr // the cause says more than that it is offline
			}
		}
		out.State, out.Error = t.FailedState(id).String(), watch.Cause(err).Error()
		return out
	}
	out.TotalBytes, out.UsedBytes, out.AvailBytes = c.Total, c.Used, c.Avail
	return out
}

// FailedState returns the state to show for a drive that has just failed to answer. It is never online, although writes
// avoid the drive only after further failures.
func (t *Table) FailedState(id fsapi.DriveID) drive.State {
	state := t.Set.State(id)
	if state == drive.Online {
		return drive.Suspect
	}
	return state
}

// callErrors returns how many calls to a drive have failed since it was opened, and the last error.
func callErrors(w *watch.Drive) (n int64, last string) {
	if w == nil {
		return 0, ""
	}
	for _, op := range watch.Ops() {
		n += w.Stats(op).Errors
	}
	if err := w.Status().LastErr; err != nil {
		last = err.Error()
	}
	return n, last
}

// latencies returns the recent latency of each class of calls that was made.
func latencies(w *watch.Drive) map[string]time.Duration {
	if w == nil {
		return nil
	}
	took := map[string]time.Duration{}
	for _, op := range watch.Ops() {
		if s := w.Stats(op); s.Calls > 0 {
			took[op.String()] = s.Latency
		}
	}
	return took
}

// ThisMachine is the machine name of a store outside a cluster. It is not a valid node name.
const ThisMachine = "."

// MachineName returns the name of this machine in its cluster, or ThisMachine.
func MachineName(t *Table) string {
	return t.o.Nodes.Within(&meta.DriveRecord{Kind: KindDir})[redundancy.Machine]
}

// ThisSite is the site name of a store outside a cluster.
const ThisSite = "."

// IsOffMachine reports whether a drive is off this machine: on another node, or in a bucket that is not a
// local directory.
func IsOffMachine(rec *meta.DriveRecord) bool {
	return rec.Kind == KindNode || rec.Kind == KindBucket && !strings.HasPrefix(rec.Where, "file:")
}
