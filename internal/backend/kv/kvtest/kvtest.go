// Package kvtest is the conformance suite of kv.Engine. It checks isolation, the order and durability of
// batches, and recovery from a failing log, however the engine stores that log.
//
// It owns the tests and benchmarks that all engines share. It must not know about any particular engine.
package kvtest

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Subject is the engine under test.
type Subject struct {
	// Open returns an empty engine. The suite closes it.
	Open func(t *testing.T) kv.Engine
	// Durable returns empty storage whose contents survive Close. It is nil for an engine that persists nothing.
	Durable func(t *testing.T) Place
	// Faulty returns an empty engine, which the suite closes, and a function that injects faults. After
	// fail(kind) the log fails with errors of that kind, until fail(fsapi.Other). Faulty is nil if the log cannot
	// fail.
	Faulty func(t *testing.T) (e kv.Engine, fail func(kind fsapi.Kind))
}

// Place is the persistent state of an engine, such as a directory or a bucket.
type Place interface {
	// Open opens an engine on this state. The suite has closed the previous one.
	Open(t *testing.T) kv.Engine
}

// Run runs the suite.
func Run(t *testing.T, s Subject) {
	for _, c := range []struct {
		name string
		test func(t *testing.T, e kv.Engine)
	}{
		{"ReadYourWrites", testReadYourWrites},
		{"EmptyUpdate", testEmptyUpdate},
		{"AbortLeavesNothing", testAbort},
		{"PanicReleases", testPanic},
		{"ReservedKeys", testReservedKeys},
		{"Misuse", testMisuse},
		{"ContextEnds", testContext},
		{"CountersVanishAtZero", testCounterZero},
		{"ViewIsStable", testViewStable},
		{"SnapshotIsStable", testSnapshotStable},
		{"BankTransfer", testBank},
		{"WriteSkewRefused", testWriteSkew},
		{"PhantomRefused", testPhantom},
		{"ScanStopsTracking", testScanStops},
		{"PeekDoesNotConflict", testPeek},
		{"UnchangedSinceIsRead", testUnchangedSince},
		{"UnchangedSinceIsConsistent", testUnchangedSinceView},
		{"UnchangedSinceBankTransfer", testUnchangedSinceBank},
		{"BlindAddsDoNotConflict", testBlindAdds},
		{"CounterReadConflicts", testCounterConflict},
		{"HotKeyProgress", testHotKey},
		{"StrictlyOrdered", testStrictOrder},
		{"SeqAndStampGrow", testSeqAndStamp},
		{"TailGapless", testTailGapless},
		{"TailStates", testTailStates},
		{"SyncMakesDurable", testSync},
		{"SyncBesideWriters", testSyncWithWriters},
		{"ClosedRefuses", testClosed},
		{"CloseWhileBusy", testCloseBusy},
		{"LargeValues", testLargeValues},
		{"Model", testModel},
		{"Transactions", testTransactionModel},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := s.Open(t)
			defer func() { check(t, e.Close()) }()
			c.test(t, e)
		})
	}
	if s.Durable != nil {
		t.Run("ReopenKeepsAll", func(t *testing.T) { testReopen(t, s.Durable(t)) })
		t.Run("ReopenModel", func(t *testing.T) { testReopenModel(t, s.Durable) })
	}
	if s.Faulty != nil {
		runFaults(t, s)
	}
}

func check(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// update runs one transaction that must commit.
func update(t testing.TB, e kv.Engine, fn func(tx kv.Tx)) kv.Seq {
	t.Helper()
	seq, err := e.Update(context.Background(), kv.UpdateOptions{}, func(tx kv.Tx) error { fn(tx); return nil })
	check(t, err)
	return seq
}

func put(t testing.TB, e kv.Engine, key, value string) kv.Seq {
	t.Helper()
	return update(t, e, func(tx kv.Tx) { tx.Put([]byte(key), []byte(value)) })
}

// get returns the value of key, or "-" if it does not exist.
func get(t testing.TB, r kv.Reader, key string) string {
	t.Helper()
	v, ok, err := r.Get([]byte(key))
	check(t, err)
	if !ok {
		return "-"
	}
	return string(v)
}

func counter(t testing.TB, r kv.Reader, key string) int64 {
	t.Helper()
	n, err := r.Counter([]byte(key))
	check(t, err)
	return n
}

func read(t testing.TB, e kv.Engine, fn func(r kv.Reader)) {
	t.Helper()
	check(t, e.View(context.Background(), func(r kv.Reader) error { fn(r); return nil }))
}

type pair struct{ K, V string }

// scan returns the pairs in [from, to). An empty to means no upper bound.
func scan(t testing.TB, r kv.Reader, from, to string) []pair {
	t.Helper()
	var hi []byte
	if to != "" {
		hi = []byte(to)
	}
	var got []pair
	check(t, r.Scan([]byte(from), hi, func(k, v []byte) (bool, error) {
		got = append(got, pair{string(k), string(v)})
		return true, nil
	}))
	return got
}

func wantKind(t testing.TB, err error, kind fsapi.Kind) {
	t.Helper()
	if err == nil || fsapi.KindOf(err) != kind {
		t.Fatalf("got error %v, want one of kind %q", err, kind)
	}
}

// wantAll checks that the engine contains exactly the pairs in want.
func wantAll(t *testing.T, e kv.Engine, what string, want []pair) {
	t.Helper()
	read(t, e, func(r kv.Reader) {
		if diff := cmp.Diff(want, scan(t, r, "", "")); diff != "" {
			t.Fatalf("%s (-want +got):\n%s", what, diff)
		}
	})
}

// wantValue checks the value of key. A want of "-" means that the key must not exist.
func wantValue(t *testing.T, e kv.Engine, key, want string) {
	t.Helper()
	read(t, e, func(r kv.Reader) {
		if got := get(t, r, key); got != want {
			t.Fatalf("%s is %q, want %q", key, got, want)
		}
	})
}
