package meta

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

const oneDay = 24 * time.Hour

// lockedStore has a file and a snapshot that were locked for seven days on day 0. Advancing its clock is a jump of the date.
type lockedStore struct {
	*fixture
	uptime time.Duration
	file   fsapi.Ino
}

func newLockedStore(t *testing.T) *lockedStore {
	l := &lockedStore{fixture: newFixture(t)}
	l.reboot()
	l.file = l.make(fsapi.RootIno, "f", fsapi.TypeRegular)
	l.ok(l.retain(l.file, policy.Retained{Mode: policy.Compliance, Until: onDay(7), Period: 7 * oneDay}, false))
	_, err := l.s.CreateSnapshot(t.Context(), l.vol, Snapshot{Name: "kept", Until: onDay(7), Period: 7 * oneDay})
	l.ok(err)
	return l
}

func onDay(n int) time.Time { return startOfTests().AddDate(0, 0, n) }

func (l *lockedStore) ok(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *lockedStore) reboot() {
	var err error
	l.s, err = Open(l.t.Context(), l.e, Options{Clock: l.clock, Uptime: func() time.Duration { return l.uptime }})
	l.ok(err)
}

func (l *lockedStore) jump(days time.Duration) {
	l.clock.Advance(days * oneDay)
	l.ok(SaveDateCorrection(l.t.Context(), l.s, oneDay))
}

func (l *lockedStore) run(days time.Duration) { l.uptime += days * oneDay; l.jump(days) }

func (l *lockedStore) endsOn(day int) {
	l.t.Helper()
	if got, err := l.s.RetainedUntil(l.t.Context(), l.vol); err != nil || !got.Equal(onDay(day)) {
		l.t.Errorf("the lock ends on %v (%v), want %v", got, err, onDay(day))
	}
}

func TestExplicitDateOnExtendedLock(t *testing.T) {
	for _, day := range []int{17, 18} {
		l := newLockedStore(t)
		l.jump(10)
		l.ok(l.retain(l.file, until(policy.Compliance, onDay(day)), false))
		l.clock.Advance(3 * oneDay)
		l.reboot()
		l.endsOn(day)
		l.run(7)
		l.endsOn(day)
	}
}

func TestMistakenJumpIsNotStored(t *testing.T) {
	l := newLockedStore(t)
	l.jump(1000)
	l.ok(l.retain(l.file, policy.Retained{Mode: policy.Compliance, Until: onDay(1007), SameEnd: true}, false))
	l.ok(StoreExtensions(t.Context(), l.s, l.vol))
	l.jump(-1000)
	l.endsOn(7)
}

func TestIdleStoreRemembersThatLockHasEnded(t *testing.T) {
	l := newLockedStore(t)
	l.jump(10)
	l.run(8)
	l.reboot()
	l.ok(l.remove(fsapi.RootIno, "f", UnlinkDelete))
}

func TestExtensionOutlastsOlderLeader(t *testing.T) {
	l := newLockedStore(t)
	l.jump(10)
	l.ok(l.s.PutSettingJSON(t.Context(), ageClockSetting, map[string]time.Time{"wall": onDay(10), "trusted": onDay(10)}))
	l.reboot()
	l.endsOn(17)
}

func TestExtensionTravels(t *testing.T) {
	a, b, ctx := newLockedStore(t), &lockedStore{fixture: newFixture(t)}, t.Context()
	b.ok(b.s.SkipInodeNumbers(ctx, b.vol, 1000))
	var between SnapshotRange
	for i, name := range []string{"first", "second", "third"} {
		a.ok(StoreExtensions(ctx, a.s, a.vol))
		between = SnapshotRange{From: between.To, To: a.snapshot(name)}
		list, _, err := a.s.ReplicationEntries(ctx, a.vol, between, nil, 1<<20)
		a.ok(err)
		b.do(func(tx *Tx) error { return tx.Receive(list, false) })
		a.endsOn(7 + 10*i)
		b.endsOn(7 + 10*i)
		a.jump(10)
	}
	a.clean()
	b.clean()
}

func TestRestoreReportsLostExtensions(t *testing.T) {
	present, older := newLockedStore(t), newLockedStore(t)
	present.jump(10)
	for _, want := range []int64{2, 0} {
		if loss, err := RetainedLostByRestore(t.Context(), present.e, older.e); err != nil || loss.Count != want {
			t.Errorf("lost: %v (%v), want %d", loss, err, want)
		}
		older.jump(10)
	}
}

func TestWholeVolumeKeepsPeriods(t *testing.T) {
	from, to, ctx := newLockedStore(t), &lockedStore{fixture: newFixture(t)}, t.Context()
	from.ok(from.e.View(ctx, func(r kv.Reader) error {
		_, err := Carry{From: r, To: to.s}.WholeVolume(ctx, from.vol)
		return err
	}))
	to.reboot()
	to.jump(10)
	if s, err := to.s.SnapshotByName(ctx, to.vol, "kept"); err != nil || !s.Until.Equal(onDay(17)) {
		t.Errorf("it is kept until %v (%v)", s.Until, err)
	}
}
