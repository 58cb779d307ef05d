package meta

import (
	"bytes"
	"fmt"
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
	sent   SnapshotRange

	unverified bool
}

func newLockedStore(t *testing.T) *lockedStore {
	return lockOn(t, &lockedStore{fixture: newFixture(t)})
}

func lockOn(t *testing.T, l *lockedStore) *lockedStore {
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
	l.s, err = Open(l.t.Context(), l.e, Options{
		Clock: l.clock, Uptime: func() time.Duration { return l.uptime }, unverified: func() bool { return l.unverified },
	})
	l.ok(err)
}

func (l *lockedStore) jump(days time.Duration) {
	l.clock.Advance(days * oneDay)
	l.ok(SaveDateCorrection(l.t.Context(), l.s, oneDay))
}

func (l *lockedStore) run(days time.Duration) { l.uptime += days * oneDay; l.jump(days) }

func (l *lockedStore) endsOn(day int) {
	l.t.Helper()
	l.ok(l.s.View(l.t.Context(), l.vol, func(tx *Tx) error {
		in, err := tx.Inode(l.file)
		l.ok(err)
		got, err := tx.Retention(in)
		if !got.Until.Equal(onDay(day)) {
			l.t.Errorf("the lock ends on %v, want %v", got.Until, onDay(day))
		}
		return err
	}))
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
	l.sendTo(l.newReplica(0))
	l.jump(-1000)
	l.endsOn(7)
}

// A mount, and the S3 door for a volume in another metadata group, set a legal hold by writing back the attribute.
func TestHoldDoesNotStoreMistakenJump(t *testing.T) {
	l := newLockedStore(t)
	l.jump(1000)
	l.ok(l.retain(l.file, policy.Retained{Mode: policy.Compliance, Until: onDay(1007), Hold: true}, false))
	l.endsOn(1007)
	l.jump(-1000)
	l.endsOn(7)
}

// The S3 door, and a command on the server's machine, send an end by the date that has jumped.
func TestCallersEndDoesNotStoreMistakenJump(t *testing.T) {
	for asked, kept := range map[int]int{1007: 7, 500: 500, 2000: 2000} {
		l := newLockedStore(t)
		l.jump(1000)
		l.file = l.make(fsapi.RootIno, "new", fsapi.TypeRegular)
		l.ok(l.retain(l.file, policy.Retained{Mode: policy.Compliance, Until: onDay(asked), Period: 7 * oneDay}, false))
		_, err := l.s.CreateSnapshot(t.Context(), l.vol, Snapshot{Name: "new", Until: onDay(asked), Period: 7 * oneDay})
		l.ok(err)
		l.endsOn(max(asked, 1007))
		l.jump(-1000)
		l.run(7)
		l.endsOn(kept)
		if s, err := l.s.SnapshotByName(t.Context(), l.vol, "new"); err != nil || !s.Until.Equal(onDay(kept)) {
			t.Errorf("the snapshot is kept until %v (%v), want %v", s.Until, err, onDay(kept))
		}
	}
}

func TestIdleStoreRemembersThatLockHasEnded(t *testing.T) {
	l := newLockedStore(t)
	l.jump(10)
	l.run(8)
	l.reboot()
	l.ok(l.remove(fsapi.RootIno, "f", UnlinkDelete))
}

// A machine without a clock battery loses power, and next boots with a date that is five days later.
func TestRebootWithUnverifiedDate(t *testing.T) {
	for verified, end := range map[bool]int{false: 12, true: 7} {
		l := lockOn(t, &lockedStore{fixture: newFixture(t), unverified: true})
		l.unverified = !verified
		l.jump(0) // the store is idle
		l.clock.Advance(5 * oneDay)
		l.unverified = false
		l.reboot()
		l.ok(AcceptDate(t.Context(), l.s))
		l.endsOn(end)
		if s, err := l.s.SnapshotByName(t.Context(), l.vol, "kept"); err != nil || !s.Until.Equal(onDay(end)) {
			t.Errorf("the snapshot is kept until %v (%v), want %v", s.Until, err, onDay(end))
		}
	}
}

func TestExtensionOutlastsOlderLeader(t *testing.T) {
	l := newLockedStore(t)
	l.jump(10)
	l.ok(l.s.PutSettingJSON(t.Context(), ageClockSetting, map[string]time.Time{"wall": onDay(10), "trusted": onDay(10)}))
	l.reboot()
	l.endsOn(17)
}

// newReplica returns another store, whose date is the given day.
func (l *lockedStore) newReplica(day time.Duration) *lockedStore {
	b := &lockedStore{fixture: newFixture(l.t), file: l.file}
	b.ok(b.s.SkipInodeNumbers(l.t.Context(), b.vol, 1000))
	b.clock.Advance(day * oneDay)
	b.reboot()
	return b
}

// page returns the changes since the last call, as they are on the wire.
func (l *lockedStore) page() []byte {
	l.sent = SnapshotRange{From: l.sent.To, To: l.snapshot(fmt.Sprint("after-", l.sent.To))}
	list, _, err := l.s.ReplicationEntries(l.t.Context(), l.vol, l.sent, nil, 1<<20)
	l.ok(err)
	return AppendEntries(nil, list)
}

func (l *lockedStore) sendTo(b *lockedStore) {
	list, err := ReadEntries(l.page())
	l.ok(err)
	b.do(func(tx *Tx) error { return tx.Receive(list, false) })
}

func TestExtensionTravels(t *testing.T) {
	a := newLockedStore(t)
	b := a.newReplica(0)
	for i := range 3 {
		a.sendTo(b)
		a.endsOn(7 + 10*i)
		b.endsOn(7 + 10*i)
		a.jump(10)
		b.jump(10)
	}
	a.clean()
	b.clean()
}

// The replica has the right date, and keeps the lock for seven days whatever the source's date does.
func TestReplicaKeepsTheWholePeriod(t *testing.T) {
	for name, c := range map[string]struct{ today, jumpBefore, jumpAfter time.Duration }{
		"corrected":               {today: 10, jumpBefore: 10},
		"corrected by years":      {today: 1000, jumpBefore: 1000},
		"corrected after a pass":  {today: 1000, jumpAfter: 1000},
		"lost before correction":  {today: 10},
		"mistaken jump":           {jumpBefore: 100},
		"mistaken jump of years":  {jumpBefore: 1000},
		"mistaken after one pass": {jumpAfter: 1000},
	} {
		t.Run(name, func(t *testing.T) {
			a := newLockedStore(t)
			b := a.newReplica(c.today)
			a.jump(c.jumpBefore)
			a.sendTo(b)
			a.jump(c.jumpAfter)
			a.ok(AcceptDate(t.Context(), a.s))
			a.sendTo(b)
			b.reboot()
			b.endsOn(int(c.today) + 7)
			b.clean()

			a.jump(-c.jumpBefore - c.jumpAfter)
			a.ok(AcceptDate(t.Context(), a.s))
			a.run(7)
			a.endsOn(7)
		})
	}
}

// An earlier release takes Entry.Left for an entry of its own.
func TestOlderReplicaIgnoresPeriods(t *testing.T) {
	a := newLockedStore(t)
	b := a.newReplica(0)
	page := a.page()
	list, err := ReadEntries(page)
	a.ok(err)
	var plain []Entry
	for _, e := range list {
		plain = append(plain, Entry{Key: e.Key, Value: e.Value})
		if e.Left > 0 {
			plain = append(plain, Entry{Key: putUint(e.leftKeyPrefix(), uint64(e.Left))})
		}
	}
	if len(plain) != len(list)+1 || !bytes.Equal(AppendEntries(nil, plain), page) {
		t.Fatalf("%v is not sent as %v", list, plain)
	}
	b.do(func(tx *Tx) error { return tx.Receive(plain, false) })
	b.endsOn(7)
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
