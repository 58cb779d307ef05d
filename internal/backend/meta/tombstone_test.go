package meta

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// removed makes and removes a name in the root, and returns its cookie.
func removed(f *fixture, name string) uint64 {
	f.t.Helper()
	ino := f.make(fsapi.RootIno, name, fsapi.TypeRegular)
	f.is(f.remove(fsapi.RootIno, name, UnlinkToTrash), nil)
	return uint64(ino)
}

// wantName checks the name at a cookie of the root; "": it has none.
func wantName(f *fixture, cookie uint64, want string) {
	f.t.Helper()
	var got string
	f.view(func(tx *Tx) (err error) {
		if got, err = tx.NameAtCookie(fsapi.RootIno, cookie); errors.Is(err, fsapi.NotExist) {
			return nil
		}
		return err
	})
	if got != want {
		f.t.Errorf("cookie %d has the name %q, want %q", cookie, got, want)
	}
}

func TestTombstonesExpire(t *testing.T) {
	f := newFixture(t)
	sweepAfter := func(d time.Duration) {
		f.clock.Advance(d)
		f.is(f.s.ExpireTombstones(t.Context(), f.vol), nil)
	}
	old := removed(f, "old")
	sweepAfter(0)
	sweepAfter(tombstoneAge - time.Minute)
	wantName(f, old, "old")
	young := removed(f, "young")
	sweepAfter(2 * time.Minute)
	wantName(f, old, "")
	wantName(f, young, "young")

	// A long outage.
	f.restart()
	sweepAfter(24 * time.Hour)
	wantName(f, young, "young")
	sweepAfter(tombstoneGrace)
	wantName(f, young, "")

	// Too many.
	old = removed(f, "old")
	sweepAfter(2 * time.Minute)
	young = removed(f, "young")
	v, err := f.s.loadVolumeState(t.Context(), f.vol)
	f.is(err, nil)
	v.tombstones.count.Add(2 * maxTombstones)
	sweepAfter(0)
	wantName(f, old, "")
	wantName(f, young, "young")

	// The clock was ahead.
	f.clock.Advance(startOfTests().Sub(f.clock.Now()))
	f.restart()
	sweepAfter(0)
	sweepAfter(tombstoneGrace)
	wantName(f, young, "")
}

// TestTombstoneIsNotSearched: the cost grows neither with the directory nor with the number of removals.
func TestTombstoneIsNotSearched(t *testing.T) {
	f, c := newCounted(t)
	const minutes = 3
	names := map[uint64]string{}
	for minute := range minutes {
		for i := range 100 {
			name := fmt.Sprint(minute, "-", i)
			names[removed(f, name)] = name
			f.make(fsapi.RootIno, name, fsapi.TypeRegular)
		}
		f.clock.Advance(time.Minute)
	}
	for cookie, name := range names {
		if n := c.Reads(func() { wantName(f, cookie, name) }); n > 2*(maxCookieLead+1)+2*minutes {
			t.Fatalf("to find %q, %d keys were read", name, n)
		}
	}
}

// TestReceivedRemovalLeavesTombstone: a site replica is listed while its source changes.
func TestReceivedRemovalLeavesTombstone(t *testing.T) {
	f := newFixture(t)
	ino := f.make(fsapi.RootIno, "name", fsapi.TypeRegular)
	key := append(be64([]byte{tabDentry}, uint64(fsapi.RootIno)), "name"...)
	f.do(func(tx *Tx) error { return tx.Receive([]Entry{{Key: key}}, false) })
	wantName(f, uint64(ino), "name")
}
