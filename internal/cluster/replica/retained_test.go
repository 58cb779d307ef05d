package replica

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// hold makes a file under legal hold in a new directory.
func (s *site) hold(dir string) {
	s.Helper()
	attrs, err := s.fs.Batch(s.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: dir}, {Kind: vfs.OpPut, Path: dir + "/f", Data: []byte("x")}})
	s.ok(err)
	s.ok(s.fs.SetRetention(s.Context(), fsapi.Root, attrs[1].Ino, policy.Retained{Hold: true}, policy.Override{}))
}

// Retained files that arrived are protected after a promotion. Those that never did leave the
// former source only when that is asked for.
func TestRetainedFilesAcrossSites(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	rename := func(s *site, name string) error {
		return s.fs.Rename(t.Context(), fsapi.Root, fsapi.RootIno, name, fsapi.RootIno, "moved", 0)
	}
	_, err := b.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "own"}})
	b.ok(errors.Join(err, rename(b, "own"), b.fs.Rmdir(t.Context(), fsapi.Root, fsapi.RootIno, "moved")))
	a.hold("arrived")
	f := b.follows(a.origin)
	b.arrive(f)
	a.hold("late")
	_, err = f.Promote(t.Context())
	b.ok(err)
	if err := rename(b, "arrived"); !errors.Is(err, fsapi.Immutable) {
		t.Errorf("rename of a directory that arrived with a retained file: %v", err)
	}

	o, state := a.options(), State{Volume: a.vol, Name: a.name, SourceLabel: "the test"}
	_, err = Begin(t.Context(), o, state, b.origin)
	if !errors.Is(err, fsapi.Immutable) || !strings.Contains(err.Error(), "/late/f") || strings.Contains(err.Error(), "/arrived/f") {
		t.Fatalf("following: %v; want a refusal that names /late/f only", err)
	}
	o.MoveRetained = true
	f, err = Begin(t.Context(), o, state, b.origin)
	a.ok(err)
	a.arrive(f)
	s, _ := f.State()
	_, err = vfs.Walk(t.Context(), a.fs, fsapi.Root, "/.strake/snapshots/"+s.DivergedSnapshot+"/late/f", true)
	a.ok(err)
}

const week, years = 7 * 24 * time.Hour, 1000 * 24 * time.Hour

// datedSite is a site whose date jumps when it is advanced.
type datedSite struct {
	*site
	date   *clocktest.Manual
	uptime atomic.Int64
}

func newDatedSite(t *testing.T, name string, ahead time.Duration) *datedSite {
	s := &datedSite{date: clocktest.NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).Add(ahead))}
	s.site = newSiteWith(t, name, meta.Options{Clock: s.date, Uptime: func() time.Duration { return time.Duration(s.uptime.Load()) }})
	return s
}

func (s *datedSite) lockForAWeek(name string) {
	attrs, err := s.fs.Batch(s.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: name}})
	s.ok(err)
	r := policy.Retained{Mode: policy.Compliance, Until: s.meta.RetentionNow().Add(week), Period: week}
	s.ok(s.fs.SetRetention(s.Context(), fsapi.Root, attrs[0].Ino, r, policy.Override{}))
}

// lastsAWeek accepts the date, and checks that remove is refused for exactly a week from now.
func (s *datedSite) lastsAWeek(remove func() error) {
	s.Helper()
	run := func(d time.Duration) { s.uptime.Add(int64(d)); s.date.Advance(d) }
	s.ok(meta.AcceptDate(s.Context(), s.meta))
	run(week - time.Second)
	if err := remove(); !errors.Is(err, fsapi.Immutable) {
		s.Fatalf("the lock has ended early: %v", err)
	}
	run(time.Second)
	s.ok(remove())
}

// The source's date jumps by years, rightly or not. The replica's date is right.
func TestPromotedReplicaKeepsThePeriod(t *testing.T) {
	for name, behind := range map[string]time.Duration{"correction": years, "mistake": 0} {
		t.Run(name, func(t *testing.T) {
			a, b := newDatedSite(t, "a", -behind), newDatedSite(t, "b", 0)
			a.lockForAWeek("f")
			a.date.Advance(years)
			f := b.follows(a.origin)
			b.arrive(f)
			_, err := f.Promote(t.Context())
			b.ok(err)
			b.lastsAWeek(func() error { return b.fs.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, "f") })
		})
	}
}

// The snapshot that takes over retained files from a former source lasts as long as they would have.
func TestDivergedSnapshotKeepsThePeriod(t *testing.T) {
	for name, c := range map[string]struct{ before, after time.Duration }{"correction": {0, years}, "mistake": {years, -years}} {
		for _, shared := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", shared sync point ", shared), func(t *testing.T) {
				a, b := newDatedSite(t, "a", 0), newSite(t, "b")
				if shared {
					f := b.follows(a.origin)
					b.arrive(f)
					_, err := f.Promote(t.Context())
					b.ok(err)
				}
				a.lockForAWeek("f")
				a.date.Advance(c.before)
				o := a.options()
				o.MoveRetained = true
				f, err := Begin(t.Context(), o, State{Volume: a.vol, Name: a.name}, b.origin)
				a.ok(err)
				a.arrive(f)
				a.date.Advance(c.after)
				s, _ := f.State()
				a.lastsAWeek(func() error { return a.fs.DeleteSnapshot(t.Context(), fsapi.Root, s.DivergedSnapshot) })
			})
		}
	}
}
