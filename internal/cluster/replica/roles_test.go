package replica

import (
	"context"
	"encoding/json"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/sites"
)

func (s *site) fails(kind fsapi.Kind, err error) {
	s.Helper()
	if fsapi.KindOf(err) != kind {
		s.Errorf("%s: %v, want %v", s.name, err, kind)
	}
}

// TestOneReplicaTakesOver lets a second replica ask for the place that the first one has.
func TestOneReplicaTakesOver(t *testing.T) {
	a := newSite(t, "a")
	a.ok(a.origin.Freeze(t.Context(), "b", false))
	a.fails(fsapi.Invalid, a.origin.Freeze(t.Context(), "c", false))
	a.fails(fsapi.Invalid, a.origin.Freeze(t.Context(), "c", true)) // as after a switch that failed
	if !a.fs.Frozen() {
		t.Error("the volume can be changed beside the one that took its place")
	}
	a.ok(a.origin.Freeze(t.Context(), "b", true))
	if a.fs.Frozen() {
		t.Error("the volume cannot be changed again")
	}
}

// TestFollowFailsAfterSwitch lets a volume whose place was taken begin to follow in vain.
func TestFollowFailsAfterSwitch(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	a.ok(a.origin.Freeze(t.Context(), "b", false))
	for i := range 30 { // names that are taken make it fail
		name := "before-following-" + time.Now().Add(time.Duration(i)*time.Second).UTC().Format("2006-01-02T15:04:05Z")
		for _, try := range []string{"", "-2", "-3"} {
			_, err := a.meta.CreateSnapshot(t.Context(), a.vol, meta.Snapshot{Name: name + try})
			a.ok(err)
		}
	}
	_, err := Begin(t.Context(), a.options(), State{Volume: a.vol, Name: "a"}, b.origin)
	a.fails(fsapi.Exist, err)
	if !a.fs.Frozen() {
		t.Error("the volume can be changed beside the one that took its place")
	}
}

// TestAnotherVolumeHasTheName finds another volume where the source was: it must not replace what came from the source.
func TestAnotherVolumeHasTheName(t *testing.T) {
	a, b, c := newSite(t, "a"), newSite(t, "b"), newSite(t, "c")
	f := b.follows(a.origin)
	a.work(&sites.Worker{FS: a.fs, Rand: rand.New(rand.NewPCG(6, 0))}, 50)
	moment := b.arrive(f)
	f = New(b.options(), mustState(b), c.origin)
	for range 2 {
		b.fails(fsapi.Invalid, f.Sync(t.Context()))
	}
	b.same(a.look(moment.Name), b.look(""))
}

// cancelledWhen is a context that counts as cancelled while a condition holds.
type cancelledWhen struct {
	context.Context
	holds func() bool
}

func (c cancelledWhen) Err() error {
	if c.holds() {
		return context.Canceled
	}
	return nil
}

func TestQuotasComeBack(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	dir, err := a.fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "dir", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	a.ok(err)
	want := meta.Quota{Bytes: 1 << 30, Inodes: 10}
	a.ok(a.fs.SetQuota(t.Context(), fsapi.Root, dir.Ino, local.Quota(want)))
	f := b.follows(a.origin)
	b.arrive(f)
	_, err = f.Promote(t.Context())
	b.ok(err)
	f = a.follows(b.origin)
	a.arrive(f)
	// The caller hangs up just when the quota is back. A promotion that reports success must be complete.
	_, err = f.Promote(cancelledWhen{t.Context(), func() bool {
		all, _ := a.meta.Quotas(t.Context(), a.vol)
		return len(all) > 0
	}})
	if a.ok(err); a.fs.Frozen() {
		t.Error("the promoted volume is read-only")
	}
	all, err := a.meta.Quotas(t.Context(), a.vol)
	a.ok(err)
	if len(all) != 1 || all[dir.Ino] != want {
		t.Errorf("quotas are %v", all)
	}
	a.sound()
}

// TestNothingIsLeftBehind has snapshots at both ends that processes took and did not live to give up.
func TestNothingIsLeftBehind(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	f := b.follows(a.origin)
	w := &sites.Worker{FS: a.fs, Rand: rand.New(rand.NewPCG(7, 0))}
	a.work(w, 20)
	b.arrive(f)
	for _, s := range []*site{a, b} {
		for _, name := range []string{"replica-b-2026-01-02T03:04:05.678Z", "replica-b-of-mine", "replica-b-2-2026-01-02T03:04:05.678Z"} {
			_, err := s.meta.CreateSnapshot(t.Context(), s.vol, meta.Snapshot{Name: name, Auto: true})
			s.ok(err)
		}
	}
	for range 3 {
		a.work(w, 20)
		moment := b.arrive(f)
		b.same(a.look(moment.Name), b.look(""))
	}
	for _, s := range []*site{a, b} {
		all, err := s.fs.Snapshots(t.Context())
		s.ok(err)
		n := 0
		for _, sn := range all {
			if !sn.Deleting {
				n++
			}
		}
		if n != 4 { // two moments, and two that are somebody else's
			s.Errorf("%s has %d snapshots: %+v", s.name, n, all)
		}
	}
}

func TestStateFitsIntoSetting(t *testing.T) {
	a := newSite(t, "a")
	s := State{Volume: a.vol, SourceAccess: json.RawMessage(`"` + strings.Repeat("x", 16<<10) + `"`), Quotas: map[fsapi.Ino]meta.Quota{}}
	for i := range maxQuotas {
		s.Quotas[fsapi.MaxIno-fsapi.Ino(i)] = meta.Quota{Bytes: math.MaxInt64, Inodes: math.MaxInt64}
	}
	a.ok(s.save(t.Context(), a.meta))
}
