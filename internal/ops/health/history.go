package health

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/ops/history"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Metrics are sampled every sampleInterval and saved every saveInterval. Losing the unsaved ones in a
// crash is harmless.
const (
	sampleInterval = 10 * time.Second
	saveInterval   = 15 * time.Minute
)

// RecorderOptions lists the sources of a Recorder's metrics.
type RecorderOptions struct {
	FS     osfs.FS
	Path   string // of the history file
	Clock  clock.Clock
	Log    *slog.Logger
	Trace  *trace.Log
	Meta   *meta.Store
	Drives *drives.Table
	Blob   *blob.Store
	Upkeep *upkeep.Upkeep
	Tally  *redundancy.Tally
	Budget *local.Budget
	Uplink *Uplink // receives the metrics of a further group, which has no history of its own
}

// Recorder keeps a history of metrics for the console's graphs.
type Recorder struct {
	o    RecorderOptions
	log  *history.Log // nil in a further group
	last *reading     // nil: none yet

	sent    groupValues // the values that this further group sent last
	further sync.Map    // in group 0: the latest groupValues of each further group, by number
}

type groupValues struct {
	at     time.Time
	values map[string]float64
}

// resendInterval is how often a further group repeats unchanged values. Group 0 ignores them after twice that
// time.
const resendInterval = time.Minute

// reading holds the counters at one moment.
type reading struct {
	at     time.Time
	calls  telemetry.Reading
	blob   blob.Stats
	bucket object.Requests
}

// NewRecorder loads the history. If that fails, it logs why and starts an empty one.
func NewRecorder(o RecorderOptions) *Recorder {
	if o.Uplink != nil {
		return &Recorder{o: o}
	}
	log, err := history.Open(history.Options{FS: o.FS, Path: o.Path})
	if err != nil {
		o.Log.Warn("cannot load the history of metrics: the graphs start empty", "err", err)
	}
	return &Recorder{o: o, log: log}
}

// Run samples until ctx ends, and then saves.
func (r *Recorder) Run(ctx context.Context) error {
	saved := r.o.Clock.Now()
	for {
		if clock.Sleep(ctx, r.o.Clock, sampleInterval) != nil {
			r.save()
			return nil
		}
		r.sample(ctx)
		if now := r.o.Clock.Now(); now.Sub(saved) >= saveInterval {
			saved = now
			r.save()
		}
	}
}

func (r *Recorder) save() {
	if r.log == nil {
		return
	}
	if err := r.log.Save(); err != nil {
		r.o.Log.Warn("cannot save the history of metrics", "err", err)
	}
}

func (r *Recorder) sample(ctx context.Context) {
	if r.log == nil {
		r.send(ctx)
		return
	}
	now := &reading{at: r.o.Clock.Now(), calls: telemetry.Read(r.o.Trace), blob: r.o.Blob.Stats(), bucket: r.o.Drives.Requests()}
	metrics := r.gauges(ctx)
	if r.last != nil && now.at.After(r.last.at) {
		now.since(r.last, metrics)
	}
	r.last = now
	for _, v := range r.further.Range {
		if g, _ := v.(groupValues); now.at.Sub(g.at) < 2*resendInterval {
			for name, value := range g.values {
				metrics[name] += value
			}
		}
	}
	at, _ := r.logTime()
	r.log.Add(at, metrics)
}

// send reports the gauges and bucket requests of a further group. Its calls are left out: group 0 has counted some of them.
func (r *Recorder) send(ctx context.Context) {
	now, metrics := &reading{at: r.o.Clock.Now(), bucket: r.o.Drives.Requests()}, r.gauges(ctx)
	if r.last != nil && now.at.After(r.last.at) {
		now.since(r.last, metrics)
	}
	if r.last = now; !maps.Equal(metrics, r.sent.values) || now.at.Sub(r.sent.at) >= resendInterval {
		r.sent = groupValues{now.at, metrics}
		r.o.Uplink.queue(func(q *groupEvents) { q.Figures = metrics })
	}
}

// logTime returns the timestamp for a new sample, and how far the wall clock is ahead of it. It uses the
// store's trusted time while the clock is suspect, because one sample with a wrong date would erase all others.
func (r *Recorder) logTime() (at time.Time, ahead time.Duration) {
	now := r.o.Meta.Ages()
	if now.Doubt() == age.NoDoubt {
		return now.Wall, 0
	}
	return now.Trusted, now.Wall.Sub(now.Trusted)
}

// gauges returns the current gauges.
func (r *Recorder) gauges(ctx context.Context) map[string]float64 {
	backlog := r.o.Upkeep.Backlog()
	metrics := map[string]float64{"dirty_bytes": float64(r.o.Budget.Used()), "pending_bytes": float64(backlog.Bytes)}
	if journal, err := r.o.Meta.JournalBytes(ctx); err == nil {
		metrics["journal_bytes"] = float64(journal)
	}
	if s, err := r.o.Tally.Summary(ctx); err == nil && s.Ready {
		all := admin.RedundancyOf(&s, nil)
		metrics["stored_bytes"] = float64(all.Stored.Bytes)
		metrics["endangered_bytes"] = float64(all.Lost.Bytes + all.Unverified.Bytes + all.Critical.Bytes + all.Degraded.Bytes)
	}
	return metrics
}

// since adds the rates, ratios and latencies since an earlier reading.
func (now *reading) since(last *reading, metrics map[string]float64) {
	seconds := now.at.Sub(last.at).Seconds()
	rate := func(name string, v, before float64) { metrics[name] = max(0, v-before) / seconds }
	for _, op := range []string{"read", "write"} {
		bytes := "strake_vfs_op_bytes_total{" + op + "}"
		rate(op+"_bytes", now.calls.Values[bytes], last.calls.Values[bytes])
	}
	var files telemetry.Histogram // all but reads and writes
	for name, h := range now.calls.Histograms {
		h = h.Since(last.calls.Histograms[name])
		switch name {
		case "strake_vfs_op_seconds{read}":
			addCallStats("read", h, seconds, metrics)
		case "strake_vfs_op_seconds{write}":
			addCallStats("write", h, seconds, metrics)
		default:
			files = files.Add(h)
		}
	}
	addCallStats("file", files, seconds, metrics)
	hits, misses := now.blob.CacheHits-last.blob.CacheHits, now.blob.CacheMisses-last.blob.CacheMisses
	if hits+misses > 0 {
		metrics["cache_share"] = float64(hits) / float64(hits+misses)
	}
	a, b := now.bucket, last.bucket
	rate("bucket_requests", float64(a.Puts+a.Gets+a.Heads+a.Lists+a.Deletes), float64(b.Puts+b.Gets+b.Heads+b.Lists+b.Deletes))
}

// addCallStats adds the rate of calls, and their median and 99th percentile latency.
func addCallStats(kind string, h telemetry.Histogram, seconds float64, metrics map[string]float64) {
	metrics[kind+"_calls"] = float64(h.Count) / seconds
	for name, q := range map[string]float64{"_median_seconds": 0.5, "_slow_seconds": 0.99} {
		if v, ok := h.Quantile(q); ok {
			metrics[kind+name] = v
		}
	}
}

// Endpoints returns the route of the history.
func (r *Recorder) Endpoints() []rest.Endpoint {
	if r.log == nil {
		return nil
	}
	return []rest.Endpoint{rest.JSON(apiv1.MetricsHistory, rest.RoleRead, r.getHistory)}
}

// getHistory answers GET /v1/admin/history.
func (r *Recorder) getHistory(_ context.Context, req api.HistoryReq) (api.History, error) {
	if req.Since.IsZero() {
		req.Since = r.o.Clock.Now().Add(-time.Hour)
	}
	_, ahead := r.logTime()
	s := r.log.Since(req.Since.Add(-ahead))
	if !s.Start.IsZero() {
		s.Start = s.Start.Add(ahead)
	}
	out := api.History{Start: s.Start, IntervalSeconds: s.Every.Seconds(), Series: map[string][]*float32{}}
	for name, values := range s.Values {
		list := make([]*float32, len(values))
		for i := range values {
			if !math.IsNaN(float64(values[i])) {
				list[i] = &values[i]
			}
		}
		out.Series[name] = list
	}
	return out, nil
}
