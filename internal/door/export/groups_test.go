package export

import (
	"context"
	"errors"
	"os"
	"os/user"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

type stillClock struct {
	clock.Clock
	now time.Time
}

func (c *stillClock) Now() time.Time { return c.now }

// The host is asked once a minute, and its last answer outlasts a failure. Strake's own groups hold at once.
func TestGroupsCache(t *testing.T) {
	var (
		own, host []uint32
		failure   error
		asked     int
		now       stillClock
	)
	g := &Groups{Own: func(uint32) []uint32 { return own }, Clock: &now, Host: func(context.Context, uint32) ([]uint32, error) {
		asked++
		return host, failure
	}}
	want := func(lookups int, gids ...uint32) {
		t.Helper()
		if got := g.Of(t.Context(), 1000, []uint32{9}); !slices.Equal(got, gids) || asked != lookups {
			t.Fatalf("groups %v after %d lookups, want %v after %d", got, asked, gids, lookups)
		}
	}
	want(1, 9)
	own, host = []uint32{1}, []uint32{2}
	want(1, 1)
	now.now = now.now.Add(groupsAge)
	want(2, 1, 2)
	own, host, failure = nil, nil, errors.New("timeout")
	now.now = now.now.Add(groupsAge)
	want(3, 2)
	for uid := range uint32(maxGroupUsers) {
		g.Of(t.Context(), 2000+uid, nil)
	}
	want(4+maxGroupUsers, 9)
}

func TestHostGroups(t *testing.T) {
	me, err := user.Current()
	if err != nil {
		t.Skip(err)
	}
	primary, _ := parseGIDs([]string{me.Gid})
	for _, path := range []string{os.Getenv("PATH"), t.TempDir()} { // with id(1), and without
		t.Setenv("PATH", path)
		if gids, err := HostGroups(t.Context(), uint32(os.Getuid())); err != nil || !slices.Contains(gids, primary[0]) {
			t.Errorf("PATH=%s: the groups of %s are %v: %v", path, me.Username, gids, err)
		}
		if gids, err := HostGroups(t.Context(), 2000000123); gids != nil || err != nil {
			t.Errorf("PATH=%s: the groups of nobody are %v: %v", path, gids, err)
		}
	}
}
