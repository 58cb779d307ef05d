package rollback

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/mem"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// settings implements Settings in memory, and counts batches as an engine does.
type settings struct {
	values  sync.Map
	batches atomic.Uint64
}

func (s *settings) Settings(_ context.Context, prefix string, fn func(string, []byte) bool) error {
	for name, value := range s.values.Range {
		if strings.HasPrefix(name.(string), prefix) && !fn(name.(string), value.([]byte)) {
			break
		}
	}
	return nil
}

func (s *settings) PutSetting(_ context.Context, name string, value []byte) error {
	s.values.Store(name, value)
	s.batches.Add(1)
	return nil
}

func (s *settings) DeleteSetting(_ context.Context, name string) error {
	s.values.Delete(name)
	return nil
}

// rig is a tracker of one drive.
type rig struct {
	*testing.T
	meta    settings
	ledger  *Ledger
	tracker *Tracker
	spec    Spec
	missing atomic.Int64 // what a verification finds
	passes  atomic.Int64
	since   atomic.Pointer[time.Time] // of the last one
}

func newRig(t *testing.T, s Spec) *rig {
	r := &rig{T: t}
	var err error
	if r.ledger, err = OpenLedger(t.Context(), &r.meta); err != nil {
		t.Fatal(err)
	}
	s.Drive, s.Lost = mem.New(mem.Options{}), func(_ context.Context, err error) (Mark, error) { return Mark{}, err }
	r.spec = s
	open := func(ctx context.Context, _ fsapi.DriveID) { r.tracker.Add(r.tracker.Prepare(ctx, s, true)) }
	r.tracker = NewTracker(Options{
		Ledger: r.ledger, Batches: r.meta.batches.Load, Reopen: open, Changed: func() {}, Clock: clock.Real, Log: slog.New(slog.DiscardHandler),
		Verify: func(_ context.Context, _ fsapi.DriveID, since time.Time) error {
			r.passes.Add(1)
			r.since.Store(&since)
			return nil
		},
		Missing: func(context.Context, fsapi.DriveID) int { return int(r.missing.Load()) },
	})
	open(t.Context(), 1)
	return r
}

// run runs the tracker until stop is called, or the test ends.
func (r *rig) run() (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	running.Go(func() { r.tracker.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	r.Cleanup(stop)
	return stop
}

func (r *rig) mark() Mark {
	m, err := ReadMark(r.Context(), r.spec.Drive)
	if err != nil {
		r.Fatal(err)
	}
	return m
}

func TestAge(t *testing.T) {
	r := Record{Done: 5, Next: 6}
	for _, c := range []struct {
		what  string
		mark  Mark
		known bool
		want  Age
	}{
		{"a crash before the mark", Mark{Generation: 5}, true, Current},
		{"a crash after it", Mark{Generation: 6}, true, Current},
		{"an image of this run", Mark{Generation: 4}, true, Older},
		{"an image of an earlier run", Mark{Generation: 4}, false, Older},
		{"an image from before there were marks", Mark{}, false, Older},
		{"the run went on", Mark{Generation: 7}, true, Newer},
		{"a last mark of the store that had it", Mark{Generation: 7, Store: "theirs"}.For("mine"), true, Current},
		{"a copy has claimed it", Mark{Generation: 6}, false, Newer},
		{"a damaged mark", Mark{damaged: true}, true, Older},
		{"a damaged mark of a copy", Mark{damaged: true}, false, Newer},
	} {
		if got := r.Age(c.mark, c.known); got != c.want {
			t.Errorf("%s: age %d, want %d", c.what, got, c.want)
		}
	}
}

// TestOwnBatches: raising a generation is no change that raises it again.
func TestOwnBatches(t *testing.T) {
	r := newRig(t, Spec{Every: time.Second})
	d := r.tracker.find(1)
	if _, advance := r.tracker.schedule(d, 1); advance {
		t.Error("an idle store raises the generation")
	}
	r.meta.batches.Add(1)
	if _, advance := r.tracker.schedule(d, 1); !advance {
		t.Error("a store that changed does not")
	}
}

// TestKnock: an idle server on another machine answers, and a dead one does not.
func TestKnock(t *testing.T) {
	r := newRig(t, Spec{Every: time.Hour, Poll: time.Millisecond, Costly: true, Shared: true})
	knock := func(text string, poll time.Duration) bool {
		m := r.mark()
		if err := r.spec.Drive.Replace(t.Context(), KnockName, []byte(text)); err != nil {
			t.Fatal(err)
		}
		answered, err := Process{}.Answered(t.Context(), clock.Real, r.spec.Drive, m, poll)
		if err != nil {
			t.Fatal(err)
		}
		return answered
	}
	stop := r.run()
	if !knock("one", 10*time.Second) {
		t.Error("a running server does not answer")
	}
	stop()
	if knock("two", time.Millisecond) {
		t.Error("a dead server answers")
	}
}

// A copy of the store waits for the rare polls of an idle server. A machine that has lost power does not wait for itself.
func TestKnockAtIdleServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Spec{Every: time.Hour, Poll: 10 * time.Second, IdlePoll: 5 * time.Minute, Costly: true, Shared: true})
		knock := func(original, starting Process, want bool, least, most time.Duration) {
			t.Helper()
			time.Sleep(time.Minute)
			m, began := r.mark(), time.Now()
			m.Process = original
			if err := r.spec.Drive.Replace(t.Context(), KnockName, []byte(began.String())); err != nil {
				t.Fatal(err)
			}
			got, err := starting.Answered(t.Context(), clock.Real, r.spec.Drive, m, r.spec.Poll)
			if took := time.Since(began); got != want || err != nil || took < least || took > most {
				t.Errorf("answered: %v after %v, %v", got, took, err)
			}
		}
		stop, original := r.run(), Process{Machine: "a", Dir: "1"}
		knock(original, Process{Machine: "b", Dir: "1"}, true, time.Minute, 6*time.Minute)
		knock(original, Process{Machine: "a", Dir: "2"}, true, time.Minute, 6*time.Minute)
		knock(Process{Dir: "1"}, Process{Dir: "1"}, true, time.Minute, 6*time.Minute)
		time.Sleep(time.Minute) // it is idle again
		stop()
		knock(original, Process{}, false, 5*time.Minute, 6*time.Minute)
		knock(original, original, false, 25*time.Second, 25*time.Second)
	})
}

// TestIdlePolls: they leave the mark alone, and the first one after a change finds an older image.
func TestIdlePolls(t *testing.T) {
	r := newRig(t, Spec{Poll: time.Second, IdleCheck: time.Hour})
	d, image := r.tracker.find(1), r.mark()
	if err := errors.Join(r.tracker.advance(t.Context(), d, false), writeMarks(t.Context(), d.Drive, image)); err != nil {
		t.Fatal(err)
	}
	if age, err := r.tracker.step(t.Context(), d, false); age != Current || err != nil {
		t.Errorf("an idle poll has read the mark: age %d, %v", age, err)
	}
	r.meta.batches.Add(1)
	if age, err := r.tracker.step(t.Context(), d, false); age != Older || err != nil || r.mark().Generation != image.Generation {
		t.Errorf("after a change: age %d, %v", age, err)
	}
}

func TestCatchUpWaitsForReopen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Spec{Every: time.Second, Poll: time.Second})
		d, image, open := r.tracker.find(1), r.mark(), r.tracker.o.Reopen
		if err := errors.Join(r.tracker.advance(t.Context(), d, false), writeMarks(t.Context(), d.Drive, image)); err != nil {
			t.Fatal(err)
		}
		closed := make(chan struct{})
		r.tracker.o.Reopen = func(ctx context.Context, id fsapi.DriveID) {
			r.tracker.Remove(id)
			close(closed)
			time.Sleep(time.Second)
			open(ctx, id)
		}
		r.run()
		<-closed
		if err := r.tracker.CatchUp(t.Context()); err != nil || !r.tracker.Reconciled(1) {
			t.Errorf("CatchUp returns %v before the drive is reconciled", err)
		}
	})
}

// TestOlderImage: it counts for nothing, also after a restart, until no copy is missing.
func TestOlderImage(t *testing.T) {
	harness.Slow(t)
	r := newRig(t, Spec{Every: time.Second, Poll: time.Second})
	image := r.mark()
	r.run()
	r.meta.batches.Add(1)
	harness.Until(r, "the generation grows", func() bool { return r.ledger.Record(1).Done > image.Generation })
	r.missing.Store(1)
	if err := writeMarks(t.Context(), r.spec.Drive, image); err != nil {
		t.Fatal(err)
	}
	if r.tracker.Check(t.Context()); r.tracker.Reconciled(1) {
		t.Fatal("it counts after the swap")
	}
	harness.Until(r, "it is verified", func() bool { return r.tracker.Missing(1) == 1 })
	restarted, err := OpenLedger(t.Context(), &r.meta)
	if err != nil || restarted.Record(1).Stale.IsZero() || r.tracker.Reconciled(1) {
		t.Fatalf("it counts with a copy missing: %v", err)
	}
	r.missing.Store(0)
	harness.Until(r, "it counts again", func() bool { return r.tracker.Reconciled(1) })
	if r.passes.Load() < 2 {
		t.Error("it was not verified again")
	}
	if !r.since.Load().After(restarted.Record(1).Stale) {
		t.Error("the same parts were read again")
	}
}

// TestTakenOver: the mark of another store makes a drive neither older nor newer.
func TestTakenOver(t *testing.T) {
	r := newRig(t, Spec{})
	d := r.tracker.find(1)
	if err := r.tracker.advance(t.Context(), d, false); err != nil {
		t.Fatal(err)
	}
	for _, generation := range []uint64{1, 99} {
		if err := writeMarks(t.Context(), d.Drive, Mark{Generation: generation, Store: "theirs"}); err != nil {
			t.Fatal(err)
		}
		if age, err := r.tracker.check(t.Context(), d); age != Current || err != nil || !d.due || !r.tracker.Reconciled(1) {
			t.Errorf("generation %d: age %d, %v, counts: %t", generation, age, err, r.tracker.Reconciled(1))
		}
	}
}

// TestMarkDuringTakeOver: the former owner raises the generation just before it loses the drive.
// That is a conflict unless the claim was forced.
func TestMarkDuringTakeOver(t *testing.T) {
	for forced, want := range map[bool]Age{true: Current, false: Newer} {
		r := newRig(t, Spec{})
		late := r.mark()
		if err := r.ledger.Admit(t.Context(), 1, late, forced); err != nil {
			t.Fatal(err)
		}
		late.Generation++
		if err := writeMarks(t.Context(), r.spec.Drive, late); err != nil {
			t.Fatal(err)
		}
		d := r.tracker.Prepare(t.Context(), r.spec, true)
		if age, err := r.tracker.check(t.Context(), d); age != want || err != nil || (r.mark().Generation > late.Generation) != forced {
			t.Errorf("forced %t: age %d, %v, generation %d after %d", forced, age, err, r.mark().Generation, late.Generation)
		}
	}
}

// writeMarks replaces both copies of a mark, as another image or another server does.
func writeMarks(ctx context.Context, d drive.Drive, m Mark) error {
	return errors.Join(writeMark(ctx, d, markName, m), writeMark(ctx, d, markName+ditto.Suffix, m))
}

func TestOnlyAnIdleServerIsWaitedForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Spec{Every: time.Hour, Poll: 10 * time.Second, IdlePoll: 5 * time.Minute, Costly: true, Shared: true})
		atWork := r.mark()
		if atWork.IdlePoll != 0 {
			t.Errorf("the mark after an advance asks to wait for %v", atWork.IdlePoll)
		}
		// A knock that comes just too late for the last quick poll is not read, like none at all.
		defer r.run()()
		if runs, err := (Process{}).Answered(t.Context(), clock.Real, r.spec.Drive, atWork, r.spec.Poll); !runs || err != nil {
			t.Errorf("a server that became idle counts as ended: %v", err)
		}
		if idle := r.mark(); idle.IdlePoll != r.spec.IdlePoll || idle.Generation != atWork.Generation {
			t.Errorf("the mark was %+v, and is %+v", atWork, idle)
		}
	})
}
