package iam_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// records are the settings of a metadata store, in memory.
type records map[string][]byte

func (r records) PutSetting(_ context.Context, name string, value []byte) error {
	r[name] = value
	return nil
}

func (r records) DeleteSetting(_ context.Context, name string) error {
	delete(r, name)
	return nil
}

func (r records) Settings(_ context.Context, prefix string, fn func(name string, value []byte) bool) error {
	for name, value := range r {
		if strings.HasPrefix(name, prefix) && !fn(name, value) {
			break
		}
	}
	return nil
}

// testClock records every wait and ends it immediately.
type testClock struct {
	*clocktest.Manual
	mu    sync.Mutex
	waits []time.Duration
}

func (c *testClock) After(d time.Duration) <-chan time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waits = append(c.waits, d)
	ch := make(chan time.Time, 1)
	ch <- c.Now()
	return ch
}

// rig is a table with what it stands on.
type rig struct {
	testing.TB
	*iam.Table
	records records
	clock   *testClock
}

var storeKey = []byte("0123456789abcdef0123456789abcdef")

func newRig(t testing.TB) *rig {
	r := &rig{TB: t, records: records{}, clock: &testClock{Manual: clocktest.NewManual(time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC))}}
	r.open()
	return r
}

// open opens the table, again as after a restart.
func (r *rig) open() {
	r.Helper()
	var err error
	r.Table, err = iam.Open(r.Context(), r.records, storeKey, r.clock)
	r.ok(err)
}

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) fails(want fsapi.Kind, err error) {
	r.Helper()
	if !errors.Is(err, want) {
		r.Fatalf("got %v, want %v", err, want)
	}
}

// user makes somebody with policies of their own, and says who that is once signed in.
func (r *rig) user(name string, policies ...string) *iam.Identity {
	r.Helper()
	u := iam.User{Name: name, Uid: 1000, Gid: 1000}
	for i, text := range policies {
		p := name + "-" + string(rune('a'+i))
		r.ok(r.PutPolicy(r.Context(), p, []byte(text)))
		u.Policies = append(u.Policies, p)
	}
	r.ok(r.CreateUser(r.Context(), u))
	k, err := r.CreateKey(r.Context(), iam.AccessKey{User: name})
	r.ok(err)
	_, who, err := r.Key(k.ID)
	r.ok(err)
	return who
}
