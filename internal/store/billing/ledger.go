package billing

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// usageSetting holds the JSON of months.
const usageSetting = "buckets/usage"

// months has the use of each bucket, by month as monthOf writes it.
type months map[string]map[string]monthUse

type monthUse struct {
	Since int64 `json:"since"` // Unix seconds
	api.BucketCounts
}

// keptMonths is more than one, so that a clock that is wrong for a while costs no counts.
const keptMonths = 3

func monthOf(t time.Time) string { return t.UTC().Format("2006-01") }

func (all months) add(month, bucket string, use monthUse) {
	if all[month] == nil {
		all[month] = map[string]monthUse{}
	}
	if was, ok := all[month][bucket]; ok {
		use.Since = min(use.Since, was.Since)
		use.Add(was.BucketCounts)
	}
	all[month][bucket] = use
}

// Ledger adds the counts of a Meter to the monthly totals in the metadata. Safe for concurrent use.
type Ledger struct {
	// Shared is the engine if the metadata is in a bucket or in TiKV. Set it before Run. A shutdown waits until
	// every batch is uploaded. So that counts do not delay it, they are saved along with other pending batches,
	// and only if the engine responds.
	Shared interface {
		DurableSeq() kv.Seq
		CheckFence(context.Context) error
	}

	meter   *Meter
	meta    *meta.Store
	lastSeq func() kv.Seq
	clock   clock.Clock
	seen    atomic.Uint64 // the kv.Seq up to which changes have had their chance to cause a save

	mu      sync.Mutex
	taken   map[string]api.BucketCounts // the meter's totals at the last collectLocked; guarded by mu
	unsaved months                      // guarded by mu
}

// NewLedger returns a Ledger. lastSeq returns the number of the metadata's newest batch.
func NewLedger(meter *Meter, m *meta.Store, lastSeq func() kv.Seq, c clock.Clock) *Ledger {
	return &Ledger{meter: meter, meta: m, lastSeq: lastSeq, clock: c, unsaved: months{}}
}

// collectLocked moves the meter's new counts to the current month.
func (l *Ledger) collectLocked() {
	now, totals := l.clock.Now(), l.meter.totals()
	for bucket, c := range totals {
		was := l.taken[bucket]
		if c == was {
			continue
		}
		l.unsaved.add(monthOf(now), bucket, monthUse{now.Unix(), api.BucketCounts{
			Puts: c.Puts - was.Puts, Gets: c.Gets - was.Gets, Heads: c.Heads - was.Heads, Lists: c.Lists - was.Lists, Deletes: c.Deletes - was.Deletes,
			Uploaded: c.Uploaded - was.Uploaded, Downloaded: c.Downloaded - was.Downloaded,
			BackgroundDownloaded: c.BackgroundDownloaded - was.BackgroundDownloaded,
		}})
	}
	l.taken = totals
}

// totalsLocked returns the stored counts plus the unsaved ones. A malformed record counts as none.
func (l *Ledger) totalsLocked(ctx context.Context) (months, error) {
	l.collectLocked()
	var all months
	b, err := l.meta.Setting(ctx, usageSetting)
	if err != nil || json.Unmarshal(b, &all) != nil || all == nil {
		all = months{}
	}
	for month, buckets := range l.unsaved {
		for bucket, use := range buckets {
			all.add(month, bucket, use)
		}
	}
	if errors.Is(err, fsapi.NotExist) {
		err = nil
	}
	return all, err
}

// Month returns the counts of the current month, by bucket, in the order of their URLs. The buckets inUse are included even
// without a request, since their storage is billed. It writes nothing. With an error it returns the counts that are not
// saved yet.
func (l *Ledger) Month(ctx context.Context, inUse ...string) (list []api.BucketUse, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all, err := l.totalsLocked(ctx)
	now := l.clock.Now().UTC()
	month := monthOf(now)
	for _, bucket := range inUse {
		if _, counted := all[month][bucket]; !counted {
			all.add(month, bucket, monthUse{Since: time.Date(now.Year(), now.Month(), 1, 0, 0, 0, 0, time.UTC).Unix()})
		}
	}
	for _, bucket := range slices.Sorted(maps.Keys(all[month])) {
		use := all[month][bucket]
		list = append(list, api.BucketUse{
			Bucket: bucket, Drives: []string{}, Month: month, Since: time.Unix(use.Since, 0), BucketCounts: use.BucketCounts,
		})
	}
	return list, err
}

// saveTimeout bounds a save, for which Month waits.
const saveTimeout = 3 * time.Second

// save adds the unsaved counts to the metadata. It does not sync: in a store that is in a bucket, that would be a request more.
func (l *Ledger) save(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	if l.Shared != nil {
		if err := l.Shared.CheckFence(ctx); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	all, err := l.totalsLocked(ctx)
	if err != nil || len(l.unsaved) == 0 {
		return err
	}
	for _, month := range slices.Sorted(maps.Keys(all)) {
		if len(all) > keptMonths && month != monthOf(l.clock.Now()) {
			delete(all, month)
		}
	}
	b, err := json.Marshal(all)
	if err == nil {
		err = meta.UnsyncedSettings{Store: l.meta}.PutSetting(ctx, usageSetting, b)
	}
	if err == nil {
		l.unsaved = months{}
	}
	return err
}

// Saving the counts causes bucket requests, and so does an idle store's polling. Neither must trigger the next
// save. So counts are saved right after another change of the metadata, and on their own only after manyBytes of
// traffic, which those two sources take days to reach.
const (
	pollInterval = time.Second
	saveInterval = 30 * time.Second // minimum time between saves
	fewRequests  = 8                // fewer requests than this wait for lateInterval
	lateInterval = time.Hour
	manyBytes    = 16 << 20
)

// CatchUp saves the counts now if Run would save them after the next change of the metadata. Earlier changes then cause no further
// save. After a failure the counts remain for the next one.
func (l *Ledger) CatchUp(ctx context.Context) {
	if l.due(true, saveInterval) {
		_ = l.save(ctx)
	}
	l.markSeen()
}

func (l *Ledger) markSeen() { l.seen.Store(uint64(l.lastSeq())) }

// due reports whether to save. changed: the metadata has just been changed. age is the time since the last save.
func (l *Ledger) due(changed bool, age time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.collectLocked()
	for _, buckets := range l.unsaved {
		for _, c := range buckets {
			several := c.Puts+c.Lists+c.Deletes >= fewRequests
			if age >= saveInterval && (c.Uploaded+c.Downloaded >= manyBytes || changed && (several || age >= lateInterval)) {
				return true
			}
		}
	}
	return false
}

// Run saves the counts periodically, and once more when ctx ends. After a failure they remain for the next save.
// It always returns nil.
func (l *Ledger) Run(ctx context.Context) error {
	var saved time.Time
	if l.Shared != nil {
		saved = l.clock.Now()
	}
	for l.markSeen(); clock.Sleep(ctx, clock.Aligned(l.clock), pollInterval) == nil; l.markSeen() {
		changed := l.lastSeq() != kv.Seq(l.seen.Load()) && (l.Shared == nil || l.Shared.DurableSeq() < l.lastSeq())
		if now := l.clock.Now(); l.due(changed, now.Sub(saved).Abs()) {
			_, saved = l.save(ctx), now // failures of the metadata are reported elsewhere
		}
	}
	_ = l.save(ctx) // fails if this node is no longer the leader
	return nil
}
