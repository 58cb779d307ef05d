package top

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/live"
)

// sample is a reading of the cumulative drive and cache counters. Rates are the difference between two samples.
type sample struct {
	at     time.Time
	drives map[fsapi.DriveID]drives.Counters
	cache  blob.Stats
}

// sampleInterval is the least time between two samples.
const sampleInterval = 500 * time.Millisecond

// sample takes a sample unless there is a recent one. It drops those before since, and those too old for any
// request.
func (w *Monitor) sample(since time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.o.Clock.Now()
	w.samples = slices.DeleteFunc(w.samples, func(s sample) bool {
		return s.at.Before(since) || now.Sub(s.at) > 2*live.MaxWindow
	})
	if n := len(w.samples); n == 0 || now.Sub(w.samples[n-1].at) >= sampleInterval {
		w.samples = append(w.samples, sample{now, w.o.Drives.Counters(), w.o.Blob.Stats()})
	}
}

// span returns the newest sample and one that is at least last older, or else the oldest.
func (w *Monitor) span(last time.Duration) (from, to sample) {
	w.mu.Lock()
	defer w.mu.Unlock()
	to, from = w.samples[len(w.samples)-1], w.samples[0]
	for _, s := range w.samples {
		if to.at.Sub(s.at) >= last {
			from = s
		}
	}
	return from, to
}

// addCounters fills in the rates of drives, buckets and the cache.
func (w *Monitor) addCounters(a *api.Activity, last time.Duration) {
	a.Drives, a.Buckets = []api.DriveRate{}, []api.BucketRate{}
	from, to := w.span(last)
	took := to.at.Sub(from.at)
	for id, now := range to.drives {
		was, ok := from.drives[id]
		if !ok || now.Calls[watch.Read].Calls < was.Calls[watch.Read].Calls || now.Calls[watch.Stat].Calls < was.Calls[watch.Stat].Calls {
			was = drives.Counters{} // the drive was opened or reopened between the samples
		}
		d := driveRate(&was, &now, took)
		d.State = w.o.Drives.State(now.Record).String()
		a.Drives = append(a.Drives, d)
		if now.Bucket != nil {
			a.Buckets = append(a.Buckets, bucketRate(&was, &now, took))
		}
	}
	slices.SortFunc(a.Drives, func(x, y api.DriveRate) int { return strings.Compare(x.Drive, y.Drive) })
	slices.SortFunc(a.Buckets, func(x, y api.BucketRate) int { return cmp.Compare(x.Drive, y.Drive) })
	a.Cache = api.CacheRate{
		Bytes:  to.cache.CacheBytes,
		Hits:   perSecond(int64(to.cache.CacheHits)-int64(from.cache.CacheHits), took),
		Misses: perSecond(int64(to.cache.CacheMisses)-int64(from.cache.CacheMisses), took),
	}
}

func driveRate(was, now *drives.Counters, took time.Duration) api.DriveRate {
	d := api.DriveRate{
		Drive: now.Record.Name, Tier: now.Record.Tier,
		ReadLatency: now.Calls[watch.Read].Latency, WriteLatency: now.Calls[watch.Commit].Latency,
	}
	var sum live.Sum
	var buckets [watch.Buckets]int64
	for op, y := range now.Calls {
		x := was.Calls[op]
		sum.Calls += y.Calls - x.Calls
		sum.Errors += y.Errors - x.Errors
		if op == watch.Read {
			sum.Read += y.Bytes - x.Bytes
		} else {
			sum.Written += y.Bytes - x.Bytes
		}
		for i := range buckets {
			n := y.Histogram[i] - x.Histogram[i]
			buckets[i] += n
			sum.Took += time.Duration(n) * (watch.FirstBucket << i) * 3 / 4 // the middle of the bucket
		}
	}
	d.Rate = rate(&sum, took)
	left := sum.Calls - sum.Calls/100
	for i, n := range buckets {
		if left -= n; left <= 0 && sum.Calls > 0 {
			d.P99 = watch.FirstBucket << i
			break
		}
	}
	return d
}

func bucketRate(was, now *drives.Counters, took time.Duration) api.BucketRate {
	x, y := was.Bucket, now.Bucket
	if x == nil {
		x = &object.Requests{}
	}
	each := func(a, b int64) float64 { return perSecond(max(b-a, 0), took) }
	return api.BucketRate{
		Drive: now.Record.Name,
		Puts:  each(x.Puts, y.Puts), Gets: each(x.Gets, y.Gets), Heads: each(x.Heads, y.Heads), Lists: each(x.Lists, y.Lists),
		Deletes: each(x.Deletes, y.Deletes), Retries: each(x.Retries, y.Retries), Sent: each(x.Sent, y.Sent), Read: each(x.Read, y.Read),
	}
}
