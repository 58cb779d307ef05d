package kvtest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// faultyEngine is an engine with fault injection in its log. See Subject.Faulty.
type faultyEngine struct {
	kv.Engine
	fail func(kind fsapi.Kind)
}

// runFaults tests an engine whose log fails. During the fault the engine must refuse writes and keep serving
// reads. Afterwards it must recover by itself, without losing a committed batch.
func runFaults(t *testing.T, s Subject) {
	for _, c := range []struct {
		name string
		test func(t *testing.T, e faultyEngine, kind fsapi.Kind)
	}{
		{"RefusesThenRecovers", testRefusesThenRecovers},
		{"ReadersSurviveRecovery", testReadersSurviveRecovery},
		{"RepeatedFaults", testRepeatedFaults},
		{"WritersDuringFaults", testWritersDuringFaults},
		{"CloseWhileFailing", testCloseWhileFailing},
		{"CloseAfterFault", testCloseAfterFault},
	} {
		for _, kind := range []fsapi.Kind{fsapi.NoSpace, fsapi.IO} {
			t.Run(fmt.Sprintf("Log%s/%v", c.name, kind), func(t *testing.T) {
				e, fail := s.Faulty(t)
				c.test(t, faultyEngine{e, fail}, kind)
			})
		}
	}
}

// recoveryTimeout limits how long an engine may refuse writes after a fault has ended.
const recoveryTimeout = 20 * time.Second

// awaitRecovery retries a write until it commits, and returns its sequence number. If the log had failed, all
// batches that were committed before must be durable by then.
func (e faultyEngine) awaitRecovery(t *testing.T) kv.Seq {
	t.Helper()
	last := kv.Seq(0)
	if e.Stats().Failure != nil {
		last = e.LastSeq()
	}
	for end := time.Now().Add(recoveryTimeout); ; {
		seq, err := e.Update(context.Background(), kv.UpdateOptions{}, func(tx kv.Tx) error {
			tx.Put([]byte("back"), nil)
			return nil
		})
		if err == nil {
			if d := e.DurableSeq(); d < last {
				t.Fatalf("batch %d has committed, but only %d of the %d before the failure are durable", seq, d, last)
			}
			return seq
		}
		if time.Now().After(end) {
			t.Fatalf("still refused, although the log does not fail any more: %v", err)
		}
		time.Sleep(time.Millisecond)
	}
}

// failLog starts a fault and makes the engine detect it. It leaves one batch that is visible but not durable.
func (e faultyEngine) failLog(t *testing.T, kind fsapi.Kind) {
	t.Helper()
	put(t, e, "pending", "v")
	e.fail(kind)
	wantKind(t, e.Sync(context.Background()), kind)
}

func (e faultyEngine) healAndClose(t *testing.T) {
	t.Helper()
	e.fail(fsapi.Other)
	check(t, e.Close())
}

func testRefusesThenRecovers(t *testing.T, e faultyEngine, kind fsapi.Kind) {
	defer e.healAndClose(t)
	ctx := context.Background()
	put(t, e, "safe", "v")
	check(t, e.Sync(ctx))
	durable := e.DurableSeq()
	e.failLog(t, kind)
	for range 20 {
		_, err := e.Update(ctx, kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte("refused"), nil); return nil })
		wantKind(t, err, kind)
		wantKind(t, e.Sync(ctx), kind)
	}
	if s := e.Stats(); s.LogFailures == 0 || s.Failure == nil || fsapi.KindOf(s.Failure) != kind {
		t.Errorf("Stats reports %d failures, now %v", s.LogFailures, s.Failure)
	}
	if e.DurableSeq() != durable || e.LastSeq() != durable+1 {
		t.Fatalf("LastSeq is %d and DurableSeq is %d; want %d and %d", e.LastSeq(), e.DurableSeq(), durable+1, durable)
	}
	want := []pair{{"pending", "v"}, {"safe", "v"}}
	wantAll(t, e, "while the log fails", want)
	tl, err := e.Tail(durable + 1)
	check(t, err)
	defer tl.Close()
	e.fail(fsapi.Other)
	seq := e.awaitRecovery(t)
	for want := durable + 1; want <= seq; want++ {
		b, err := tl.Next(ctx)
		check(t, err)
		if b.Seq != want {
			t.Fatalf("tail gives batch %d, want %d", b.Seq, want)
		}
	}
	check(t, e.Sync(ctx))
	wantAll(t, e, "afterwards", append([]pair{{"back", ""}}, want...))
	if s := e.Stats(); s.Failure != nil {
		t.Errorf("Stats reports a failure that has ended: %v", s.Failure)
	}
}

// testReadersSurviveRecovery checks that a view and a snapshot from before a fault show the same keys after it.
func testReadersSurviveRecovery(t *testing.T, e faultyEngine, kind fsapi.Kind) {
	defer e.healAndClose(t)
	const keys = 3000
	for i := range keys {
		put(t, e, fmt.Sprintf("k%04d", i), string(make([]byte, 300)))
	}
	s, err := e.Snapshot()
	check(t, err)
	defer func() { _ = s.Close() }() // if the test fails, the engine's Close would wait for the snapshot
	count := func(r kv.Reader) (n int) {
		check(t, r.Scan(nil, nil, func(_, _ []byte) (bool, error) { n++; return true, nil }))
		return n
	}
	read(t, e, func(r kv.Reader) {
		if got := get(t, r, "k0000"); len(got) != 300 {
			t.Fatalf("value of %d bytes", len(got))
		}
		e.failLog(t, kind)
		e.fail(fsapi.Other)
		e.awaitRecovery(t)
		// The recovered engine no longer needs the deleted keys, but must keep them for the older readers.
		for i := range keys {
			update(t, e, func(tx kv.Tx) { tx.Delete(fmt.Appendf(nil, "k%04d", i)) })
		}
		check(t, e.Sync(context.Background()))
		if n := count(r); n != keys {
			t.Errorf("the view from before the failure shows %d of %d keys", n, keys)
		}
		if n := count(s); n != keys {
			t.Errorf("the snapshot from before the failure shows %d of %d keys", n, keys)
		}
	})
	check(t, s.Close())
	read(t, e, func(r kv.Reader) {
		if n := count(r); n != 2 {
			t.Errorf("%d keys are left, want 2", n)
		}
	})
}

// testRepeatedFaults checks that successive recoveries neither lose a write nor apply an Add twice.
func testRepeatedFaults(t *testing.T, e faultyEngine, kind fsapi.Kind) {
	defer e.healAndClose(t)
	const rounds, each = 6, 20
	for round := range rounds {
		for i := range each {
			update(t, e, func(tx kv.Tx) {
				tx.Add([]byte("n"), 1)
				tx.Put(fmt.Appendf(nil, "%d/%d", round, i), nil)
			})
		}
		e.failLog(t, kind)
		e.fail(fsapi.Other)
		e.awaitRecovery(t)
	}
	read(t, e, func(r kv.Reader) {
		if n := counter(t, r, "n"); n != rounds*each {
			t.Errorf("the counter is %d, want %d", n, rounds*each)
		}
		if n := len(scan(t, r, "", "")); n != rounds*each+3 {
			t.Errorf("%d keys, want %d", n, rounds*each+3)
		}
	})
}

// testWritersDuringFaults turns the fault on and off while several goroutines write and sync. Each committed
// transaction must take effect once and a refused one not at all, and replaying the tail must give the same
// state.
func testWritersDuringFaults(t *testing.T, e faultyEngine, kind fsapi.Kind) {
	defer e.healAndClose(t)
	tl, err := e.Tail(1)
	check(t, err)
	defer tl.Close()
	const writers, each = 4, 300
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for on := false; ; on = !on {
			select {
			case <-done:
				return
			case <-time.After(3 * time.Millisecond):
			}
			if on {
				e.fail(fsapi.Other)
			} else {
				e.fail(kind)
			}
		}
	})
	var work sync.WaitGroup
	for w := range writers {
		work.Go(func() { e.write(t, kind, w, each) })
	}
	work.Wait()
	close(done)
	wg.Wait()
	e.fail(fsapi.Other)
	e.awaitRecovery(t)
	want := map[string]string{}
	read(t, e, func(r kv.Reader) {
		for _, p := range scan(t, r, "", "") {
			want[p.K] = p.V
		}
		if n := counter(t, r, "n"); n != writers*each {
			t.Errorf("the counter is %d, want %d", n, writers*each)
		}
	})
	if diff := cmp.Diff(want, replay(t, tl, int(e.LastSeq()))); diff != "" {
		t.Errorf("the tail leads to another state (-engine +tail):\n%s", diff)
	}
}

// write commits n transactions as writer w, and retries those that are refused. An error that comes with a
// sequence number is not retried: the transaction has committed, and only its sync failed.
func (e faultyEngine) write(t *testing.T, kind fsapi.Kind, w, n int) {
	ctx := context.Background()
	for i := range n {
		for end := time.Now().Add(recoveryTimeout); ; {
			seq, err := e.Update(ctx, kv.UpdateOptions{Sync: i%5 == 0}, func(tx kv.Tx) error {
				tx.Put(fmt.Appendf(nil, "%d/%d", w, i), nil)
				tx.Add([]byte("n"), 1)
				return nil
			})
			if err == nil && i%5 == 0 && e.DurableSeq() < seq {
				t.Errorf("batch %d acknowledged as durable at DurableSeq %d", seq, e.DurableSeq())
			}
			if err == nil || seq != 0 {
				break
			}
			if fsapi.KindOf(err) != kind || time.Now().After(end) {
				t.Errorf("writer %d: %v", w, err)
				return
			}
			time.Sleep(time.Millisecond)
		}
	}
}

// testCloseWhileFailing checks that Close returns an error if committed batches are not durable.
func testCloseWhileFailing(t *testing.T, e faultyEngine, kind fsapi.Kind) {
	e.failLog(t, kind)
	wantKind(t, e.Close(), kind)
	_, err := e.Update(context.Background(), kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte("k"), nil); return nil })
	wantKind(t, err, fsapi.Closed)
}

// testCloseAfterFault checks that Close retries the log, and makes all batches durable if the fault has ended.
func testCloseAfterFault(t *testing.T, e faultyEngine, kind fsapi.Kind) {
	e.failLog(t, kind)
	e.fail(fsapi.Other)
	last := e.LastSeq()
	check(t, e.Close())
	if e.DurableSeq() != last {
		t.Errorf("closed without an error, with batches to %d of %d durable", e.DurableSeq(), last)
	}
}
