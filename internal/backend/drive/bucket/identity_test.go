package bucket_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func openAs(t *testing.T, b *mem.Bucket, incarnation byte) (*bucket.Drive, error) {
	t.Helper()
	s, err := b.Open(provider.Options{Retry: backoff.Policy{Attempts: 1}})
	must(t, err)
	if err := bucket.Init(t.Context(), s, bucket.Identity{ID: testID, Created: time.Unix(1_700_000_000, 0)}); err != nil && !errors.Is(err, fsapi.Exist) {
		return nil, err
	}
	owner := &identity.Owner{Store: identity.StoreID{1}, Incarnation: identity.Incarnation{incarnation}}
	return bucket.Open(t.Context(), bucket.Options{Store: s, Owner: owner, Has: &object.Capabilities{IfAbsent: true, IfVersion: true}})
}

// startTwice makes a drive and restarts its server. Like a server, it repeats an Open after an outage. Each open drive must
// have both copies of its records.
func startTwice(t *testing.T, fault string, rule mem.Rule) {
	t.Helper()
	b := mem.New(mem.Options{})
	for _, incarnation := range []byte{1, 2} {
		b.SetRule(rule)
		d, err := openAs(t, b, incarnation)
		for tries := 0; fsapi.FailureOf(err) == fsapi.FailureUnavailable && tries < 10; tries++ {
			d, err = openAs(t, b, incarnation)
		}
		must(t, err)
		b.SetRule(nil)
		if found, err := d.CheckRecords(t.Context(), false); err != nil || len(found) > 0 {
			t.Errorf("start %d, after %s: %v, %v", incarnation, fault, found, err)
		}
		must(t, d.Close())
	}
}

// TestTimeoutCostsNoRecord lets each request time out in turn, before and after it has taken effect.
func TestTimeoutCostsNoRecord(t *testing.T) {
	for _, late := range []bool{false, true} {
		for n, hit := int64(1), true; hit; n++ {
			var seen atomic.Int64
			startTwice(t, fmt.Sprintf("a timeout of request %d (late: %v)", n, late), func(mem.Request) mem.Outcome {
				if seen.Add(1) == n {
					return mem.Outcome{Err: fsapi.TimedOut, Late: late}
				}
				return mem.Outcome{}
			})
			hit = seen.Load() >= n
		}
	}
}

// The write of a second copy times out, and so does its repair by the next Open.
func TestTimeoutOfRepairCostsNoRecord(t *testing.T) {
	for _, name := range []string{"drive", "owner"} {
		var seen atomic.Int64
		startTwice(t, "two timeouts", func(r mem.Request) mem.Outcome {
			if r.Op == mem.Put && strings.HasSuffix(r.Key, name+ditto.Suffix) && seen.Add(1) <= 2 {
				return mem.Outcome{Err: fsapi.TimedOut}
			}
			return mem.Outcome{}
		})
	}
}

// MinIO reports a damaged object as an outage, which never ends. One bad copy must not cost the drive (D27).
func TestUnreadableSecondCopyStopsNothing(t *testing.T) {
	b := mem.New(mem.Options{})
	d, err := openAs(t, b, 1)
	must(t, err)
	must(t, d.Close())
	b.SetRule(func(r mem.Request) mem.Outcome {
		if r.Op == mem.Get && strings.HasSuffix(r.Key, ditto.Suffix) {
			return mem.Outcome{Err: fsapi.Busy}
		}
		return mem.Outcome{}
	})
	d, err = openAs(t, b, 2)
	must(t, err)
	must(t, d.Close())
}
