package drives

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/vfs/live"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Samples returns the metrics of each drive: its state, its calls, and its capacity if it responds
// in time.
func (t *Table) Samples(ctx context.Context) (out []telemetry.Sample) {
	list := t.List()
	_ = t.RefreshCapacity(ctx, t.Awake()) // a drive that does not respond has no sample
	at := t.Places()
	slow, _ := t.Speeds.Reported()
	for _, d := range list {
		id, name := d.ID, d.Name
		out = append(out, telemetry.Sample{
			Name: "drive_state", Help: "1 for the state that a drive is in.", Gauge: true, Value: 1,
			Labels: map[string]string{"drive": name, "state": t.State(d.DriveRecord).String()},
		})
		if !t.Wanted(d.DriveRecord).Leaving() {
			up := 0
			if at[id].Available {
				up = 1
			}
			out = append(out, telemetry.Gauge("drive_up", "1 while a drive answers. Absent for one that is to go.", up, "drive", name))
		}
		if d.Watch != nil {
			isSlow := 0
			if _, ok := slow[id]; ok {
				isSlow = 1
			}
			out = append(out, telemetry.Gauge("drive_slow",
				"1 while a drive, or the link to it, is much slower than the others of its tier.", isSlow, "drive", name))
			out = append(out, callSamples(name, d.Watch)...)
		}
		out = append(out, t.capacitySamples(name, id)...)
		out = append(out, diskSamples(name, t.Disks.healthOf(&d.DriveRecord))...)
	}
	return out
}

// callSamples returns the call metrics of an open drive.
func callSamples(name string, w *watch.Drive) (out []telemetry.Sample) {
	for _, op := range watch.Ops() {
		s := w.Stats(op)
		if s.Calls == 0 {
			continue
		}
		labels := map[string]string{"drive": name, "call": op.String()}
		out = append(out,
			telemetry.Sample{
				Name: "drive_calls_total", Help: "Calls of a drive that ended or were given up, by class.",
				Value: float64(s.Calls), Labels: labels,
			},
			telemetry.Sample{
				Name: "drive_call_errors_total", Help: "Of these, the ones that failed in a way a drive is not to.",
				Value: float64(s.Errors), Labels: labels,
			},
			telemetry.Sample{Name: "drive_call_bytes_total", Help: "Bytes read or written by these calls.", Value: float64(s.Bytes), Labels: labels},
			telemetry.Sample{
				Name:  "drive_call_latency_seconds",
				Help:  "What such a call took lately: the moving average, the last one counting an eighth.",
				Gauge: true, Value: s.Latency.Seconds(), Labels: labels,
			})
	}
	return out
}

// capacitySamples returns the last reported capacity of an open drive.
func (t *Table) capacitySamples(name string, id fsapi.DriveID) []telemetry.Sample {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.capacities[id]
	if r == nil || r.err != nil {
		return nil
	}
	return []telemetry.Sample{
		telemetry.Gauge("drive_size_bytes", "Size of the file system below a drive, or its quota.", r.cap.Total, "drive", name),
		telemetry.Gauge("drive_used_bytes", "Bytes of it in use, by others too.", r.cap.Used, "drive", name),
		telemetry.Gauge("drive_available_bytes", "Bytes that may be written to it.", r.cap.Avail, "drive", name),
	}
}

// Requests adds up the requests to the open buckets, which their providers bill.
func (t *Table) Requests() (sum object.Requests) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.watched {
		b, ok := undecorated(w).(interface{ Requests() object.Requests })
		if !ok {
			continue
		}
		r := b.Requests()
		sum.Puts, sum.Gets, sum.Heads, sum.Lists = sum.Puts+r.Puts, sum.Gets+r.Gets, sum.Heads+r.Heads, sum.Lists+r.Lists
		sum.Deletes, sum.Retries, sum.Sent, sum.Read = sum.Deletes+r.Deletes, sum.Retries+r.Retries, sum.Sent+r.Sent, sum.Read+r.Read
	}
	return sum
}

// Counters are the running totals of one drive.
type Counters struct {
	Record meta.DriveRecord
	Calls  map[watch.Op]watch.Stats
	Bucket *object.Requests // nil unless it is an open bucket
}

// Counters returns the totals of all drives.
func (t *Table) Counters() map[fsapi.DriveID]Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[fsapi.DriveID]Counters{}
	for id, rec := range t.recs {
		s := Counters{Record: rec, Calls: map[watch.Op]watch.Stats{}}
		if w := t.watched[id]; w != nil {
			for _, op := range watch.Ops() {
				s.Calls[op] = w.Stats(op)
			}
			if b, ok := undecorated(w).(interface{ Requests() object.Requests }); ok {
				r := b.Requests()
				s.Bucket = &r
			}
		}
		all[id] = s
	}
	return all
}

// traceCalls returns a callback that passes the calls of a drive to 'strake trace'.
func traceCalls(log *trace.Log, name string) func(context.Context, watch.Call) {
	return func(ctx context.Context, c watch.Call) {
		hub := log.Hub()
		if !hub.HasObservers() {
			return
		}
		x := live.Call{Layer: live.Drive, Op: c.Op.String(), Start: c.Start, Took: c.Took, Err: c.Err, Place: name, Key: c.Name}
		if c.Op == watch.Read {
			x.Read = int64(c.Bytes)
		} else {
			x.Written = int64(c.Bytes)
		}
		hub.Notify(ctx, &x)
	}
}

// traceRequests returns a callback that passes the requests to a drive's provider to 'strake
// trace'.
func traceRequests(log *trace.Log, name string) func(context.Context, provider.Request) {
	return func(ctx context.Context, r provider.Request) {
		hub := log.Hub()
		if !hub.HasObservers() {
			return
		}
		x := live.Call{Layer: live.Bucket, Op: r.Op, Start: r.Start, Took: r.Took, Err: r.Err, Place: name, Key: r.Key}
		if r.Op == "get" {
			x.Read = r.Bytes
		} else {
			x.Written = r.Bytes
		}
		hub.Notify(ctx, &x)
	}
}
