package billing

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	objectmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/price"
)

func TestLedger(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	e, err := mem.Open(mem.Options{})
	must(err)
	defer e.Close()
	m, err := meta.Open(t.Context(), e, meta.Options{})
	must(err)
	now := clocktest.NewManual(time.Date(2027, 1, 31, 12, 0, 0, 0, time.UTC))
	l := NewLedger(NewMeter(""), m, e.LastSeq, now)
	put := func(where string, n, size int) {
		s, err := objectmem.New(objectmem.Options{}).Open(provider.Options{Counts: l.meter.Counts(where)})
		must(err)
		defer s.Close()
		for range n {
			_, err := object.PutBytes(t.Context(), s, "key", make([]byte, size), object.Condition{})
			must(err)
		}
	}
	puts := func(want int64) {
		t.Helper()
		if list, err := l.Month(t.Context()); err != nil || len(list) != 1 || list[0].Bucket != "s3://b" || list[0].Puts != want {
			t.Errorf("want %d PUTs: %+v, %v", want, list, err)
		}
	}

	put("s3://b/drive?region=x", 2, 500)
	if l.due(true, time.Minute) {
		t.Error("the copy of one save would cause the next")
	}
	put("s3://b/backup", 5000, 24) // the lease of an idle store
	if l.due(false, 24*time.Hour) || !l.due(true, time.Minute) {
		t.Error("small requests are to be saved with another change, and only then")
	}
	must(l.save(t.Context()))
	put("s3://b/drive", 1, manyBytes)
	if !l.due(false, time.Minute) {
		t.Error("much traffic waits for another change")
	}
	must(l.save(t.Context()))
	puts(5003)

	l = NewLedger(NewMeter(""), m, e.LastSeq, now) // the next leader
	put("s3://b/drive", 1, 1)
	puts(5004)
	now.Advance(24 * time.Hour)
	if list, err := l.Month(t.Context(), "s3://b"); err != nil || len(list) != 1 || list[0].Month != "2027-02" || list[0].Puts != 0 {
		t.Errorf("a bucket without a request in the new month: %+v, %v", list, err)
	}
	put("s3://b/drive", 2, 1)
	must(l.save(t.Context()))
	puts(2)
}

// A change before CatchUp causes no save after it, although the copy of that change makes requests.
func TestCatchUpLeavesNothingDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		e, err := mem.Open(mem.Options{})
		must(err)
		defer e.Close()
		m, err := meta.Open(t.Context(), e, meta.Options{})
		must(err)
		l := NewLedger(NewMeter(""), m, e.LastSeq, clock.Real)
		s, err := objectmem.New(objectmem.Options{}).Open(provider.Options{Counts: l.meter.Counts("s3://b")})
		must(err)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- l.Run(ctx) }()
		defer func() { cancel(); must(errors.Join(<-done, s.Close())) }()
		synctest.Wait()
		savesNow := func() bool {
			before := e.LastSeq()
			time.Sleep(2 * saveInterval)
			synctest.Wait() // a poll is due at the same instant, and must not overlap the next change
			return e.LastSeq() != before
		}

		must(m.PutSetting(ctx, "first", []byte("1")))
		l.CatchUp(ctx)
		for range fewRequests {
			_, err := object.PutBytes(ctx, s, "key", nil, object.Condition{})
			must(err)
		}
		if savesNow() {
			t.Error("the counts were saved after CatchUp, without a further change")
		}
		must(m.PutSetting(ctx, "second", []byte("1")))
		if !savesNow() {
			t.Error("the counts were not saved after a further change")
		}
	})
}

func TestBucketOf(t *testing.T) {
	m := NewMeter("file:///nas/store")
	for where, want := range map[string]string{
		"s3://b/p?region=r&endpoint=https://h&path-style=true": "s3://b?endpoint=https://h",
		"file:///nas/store/meta":                               "file:///nas/store",
		"file:///nas/store2/.strake/groups/1":                  "file:///nas/store2",
	} {
		if got := m.BucketOf(where); got != want {
			t.Errorf("%s is in %s, want %s", where, got, want)
		}
	}
}

func TestOwnPrices(t *testing.T) {
	only := func(name, currency string, storage float64) []config.Price {
		return []config.Price{{For: name, Storage: storage, Download: -1, Writes: -1, Reads: -1, Currency: currency, AsOf: "2027-01"}}
	}
	for _, c := range []struct {
		bucket string
		own    []config.Price
		want   string
	}{
		{"s3://b", only("other", "", 1), "$113.00 at the list prices of Amazon S3 as of 2026"},
		{"s3://b", only("aws", "", 0), "$90.00 at your prices as of 2027-01, and otherwise the list prices of Amazon S3 as of 2026"},
		{"s3://b", only("cloud", "CHF", 10), "10.00 CHF at your prices as of 2027-01, which leave out download, writes, reads"},
		{"s3://b?class=GLACIER_IR", nil, ""},
		{"s3://b?endpoint=http://nas", nil, ""},
		{"s3://b?endpoint=http://nas", only("s3://b?endpoint=http://nas", "", 4), "$4.00 at your prices as of 2027-01, which leave out download, writes, reads"},
	} {
		use, got := api.BucketUse{Bucket: c.bucket, Drives: []string{"cloud"}, Stored: price.TB, BucketCounts: api.BucketCounts{Downloaded: price.TB}}, ""
		if cost := Estimate(&use, c.own); cost != nil {
			got = fmt.Sprint(price.Format(cost.Total, cost.Currency), " at ", cost.Prices)
		}
		if got != c.want {
			t.Errorf("%s with %+v: %q, want %q", c.bucket, c.own, got, c.want)
		}
	}
}
