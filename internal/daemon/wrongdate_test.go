package daemon

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// datedStore is a store whose date a test sets, and whose janitor runs every millisecond.
type datedStore struct {
	t      *testing.T
	cfg    config.Config
	date   clocktest.Skewed
	passes atomic.Int64 // that the janitor has begun
	s      *stack
	v      *volumes.Volume
}

func (d *datedStore) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// restart opens the store with a date that is ahead.
func (d *datedStore) restart(ahead time.Duration) {
	if d.s != nil {
		d.must(d.s.close(d.t.Context()))
	}
	d.date.SetOffset(ahead)
	d.s = newStack(nil, d.cfg, slog.New(slog.DiscardHandler), nil)
	d.s.store.Machine.Uptime = host.Uptime // each start is a boot
	d.s.store.Clock = clocktest.WithTimers(&d.date, func(wait time.Duration) <-chan time.Time {
		if wait == time.Minute {
			d.passes.Add(1)
			wait = time.Millisecond
		}
		return time.After(wait)
	})
	d.must(d.s.open(d.t.Context(), datadir.OpenOrCreate))
	d.v = d.s.store.Volumes.All()[0]
}

func (d *datedStore) write(name string) fsapi.Attr {
	a, f, err := d.v.Local.Create(d.t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	d.must(err)
	data := make([]byte, 2<<20)
	rand.Read(data)
	_, err = f.WriteAt(d.t.Context(), data, 0)
	d.must(errors.Join(err, f.Sync(d.t.Context(), false), f.Close()))
	return a
}

func (d *datedStore) trash(name string) {
	d.write(name)
	d.must(d.v.Local.Unlink(d.t.Context(), fsapi.Root, fsapi.RootIno, name))
}

// expired says which of the things that a test has left to age are gone.
type expired struct{ trash, segment, snapshot, retention bool }

// fill makes one of each thing that ages. The result runs their deleters.
func (d *datedStore) fill() func() expired {
	ctx := d.t.Context()
	gc := func() api.GCReport {
		r, err := d.s.admin.Metadata.GC(ctx, api.GC{})
		d.must(err)
		return r
	}
	oldestSnapshot := func() string {
		_, err := d.s.store.Volumes.SetSchedule(ctx, api.ScheduleSet{Volume: d.v.Name(), Monthly: new(1)})
		d.must(err)
		list, err := d.v.Local.Snapshots(ctx)
		d.must(err)
		for list[0].Deleting {
			list = list[1:]
		}
		return list[0].Name
	}
	snapshot := oldestSnapshot()
	d.trash("condemned")
	_, err := d.v.Local.EmptyTrash(ctx, 0, time.Time{})
	if d.must(err); gc().Condemned == 0 {
		d.t.Fatal("no segment was condemned")
	}
	d.trash("trashed")
	r := policy.Retained{Mode: policy.Compliance, Until: d.s.store.Meta.RetentionNow().Add(time.Hour)}
	d.must(d.v.Local.Setxattr(ctx, fsapi.Root, d.write("retained").Ino, fsapi.RetentionXattr, []byte(r.String()), 0))
	return func() expired {
		begun := d.passes.Load()
		harness.Until(d.t, "the janitor has made a whole pass", func() bool { return d.passes.Load() > begun+2 })
		trash, _, err := d.v.Local.Trash(ctx, 0)
		d.must(err)
		return expired{len(trash) == 0, gc().Deleted > 0, oldestSnapshot() != snapshot, d.v.Local.Unlink(ctx, fsapi.Root, fsapi.RootIno, "retained") == nil}
	}
}

// TestWrongDateDeletesNothing checks D29.
func TestWrongDateDeletesNothing(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	step := func(d *datedStore, ahead time.Duration) { d.date.SetOffset(ahead) }
	for name, c := range map[string]struct {
		set           func(*datedStore, time.Duration)
		before, after time.Duration
		wasOff        bool
	}{
		"ahead while running":  {set: step, after: year},
		"ahead at a start":     {set: (*datedStore).restart, after: year, wasOff: true},
		"behind while running": {set: step, before: -year},
		"behind at a start":    {set: (*datedStore).restart, before: -year},
	} {
		t.Run(name, func(t *testing.T) {
			d := &datedStore{t: t, cfg: config.Default()}
			d.cfg.Data.Dir, d.cfg.GC.Delay, d.cfg.Write.FlushAge = t.TempDir(), time.Hour, time.Hour
			right := time.Until(time.Date(2030, 6, 15, 0, 0, 0, 0, time.UTC)) // no month ends during the test
			d.restart(right)
			defer func() { d.must(d.s.close(t.Context())) }()
			c.set(d, right+c.before)
			expire := d.fill()
			c.set(d, right+c.after)
			if got := expire(); got != (expired{}) {
				t.Fatalf("expired: %+v", got)
			}
			if c.wasOff {
				d.must(meta.AcceptDate(t.Context(), d.s.store.Meta))
				if got := expire(); got != (expired{true, true, true, true}) {
					t.Errorf("expired after the date was accepted: %+v", got)
				}
				return
			}
			d.write("before the correction")
			d.date.SetOffset(right)
			if at := d.write("after it").Btime; at.Sub(d.date.Now()).Abs() > time.Hour {
				t.Errorf("a new file is dated %v", at)
			}
		})
	}
}

// lockForAWeek locks a file by policy, and a snapshot. The result reports how many of the changes that they forbid were
// refused, of all.
func (d *datedStore) lockForAWeek() func() (refused, all int) {
	const week = 7 * 24 * time.Hour
	ctx, fs := d.t.Context(), d.v.Local
	dir, err := fs.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "dir"}, {Kind: vfs.OpPut, Path: "dir/f"}})
	d.must(err)
	file := dir[1].Ino
	d.must(fs.Setxattr(ctx, fsapi.Root, dir[0].Ino, vfs.PolicyXattr, []byte("retention=compliance:7d"), 0))
	_, err = fs.Setattr(ctx, fsapi.Root, file, vfs.SetAttr{Mode: new(uint32(0o444))})
	d.must(err)
	r, err := fs.Retention(ctx, file)
	r.Until = r.Until.Add(time.Second) // an extension to a date must not end the period
	d.must(errors.Join(err, fs.SetRetention(ctx, fsapi.Root, file, r, policy.Override{})))
	_, err = fs.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "kept", Until: d.s.store.Meta.RetentionNow().Add(week), Period: week})
	d.must(err)
	return func() (refused, all int) {
		fs := d.v.Local
		for _, hold := range []string{" hold=on", " hold=off"} { // which must not disturb the period
			text, err := fs.Getxattr(ctx, fsapi.Root, file, fsapi.RetentionXattr)
			d.must(err)
			d.must(fs.Setxattr(ctx, fsapi.Root, file, fsapi.RetentionXattr, []byte(strings.TrimSuffix(string(text), " hold=on")+hold), 0))
		}
		_, moveErr := fs.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: "dir", To: "moved"}})
		errs := []error{
			moveErr, d.s.store.Meta.CheckVolumeDeletable(ctx, d.v.ID), fs.DeleteSnapshot(ctx, fsapi.Root, "kept"),
			fs.SetRetention(ctx, fsapi.Root, file, policy.Retained{Mode: policy.Compliance, Until: d.date.Now().AddDate(0, 0, -1)}, policy.Override{}),
			fs.Unlink(ctx, fsapi.Root, dir[0].Ino, "f"),
		}
		for _, err := range errs {
			if errors.Is(err, fsapi.Immutable) {
				refused++
			} else {
				d.must(err)
			}
		}
		return refused, len(errs)
	}
}

// TestLocksDoNotBeginInThePast: a machine without a clock battery was off for ten days.
func TestLocksDoNotBeginInThePast(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, c := range map[string]struct{ atStart, atLock time.Duration }{
		"corrected before the lock": {0, 10 * day},
		"date of the shutdown":      {0, 0},
		"1970":                      {time.Until(time.Unix(60, 0)), time.Until(time.Unix(60, 0))},
	} {
		t.Run(name, func(t *testing.T) {
			d := &datedStore{t: t, cfg: config.Default()}
			d.cfg.Data.Dir = t.TempDir()
			d.restart(0)
			defer func() { d.must(d.s.close(t.Context())) }()
			d.restart(c.atStart)
			d.date.SetOffset(c.atLock)
			try := d.lockForAWeek()
			d.date.SetOffset(10 * day)
			d.restart(16 * day)
			d.must(meta.AcceptDate(t.Context(), d.s.store.Meta))
			if refused, all := try(); refused != all {
				t.Fatalf("after six days, only %d of %d changes are refused", refused, all)
			}
			d.restart(17*day + time.Hour)
			d.must(meta.AcceptDate(t.Context(), d.s.store.Meta))
			if refused, _ := try(); refused != 0 {
				t.Errorf("after seven days, %d changes are refused", refused)
			}
		})
	}
}
