package kv

import (
	"errors"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// commitMiB commits n batches of two operations, of which isEvent keeps the small one.
func commitMiB(t *testing.T, e Engine, n int, sync bool) {
	t.Helper()
	for range n {
		if _, err := e.Update(t.Context(), UpdateOptions{Sync: sync}, func(tx Tx) error {
			tx.Put([]byte("data"), make([]byte, 1<<20))
			tx.Put([]byte("event"), nil)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
}

func isEvent(key []byte) bool { return string(key) == "event" }

func TestAbridge(t *testing.T) {
	e := newStub(t, &stub{}, Config{TailBytes: 9 << 20})
	abridge := func(upTo, from Seq, wantOps ...int) {
		t.Helper()
		e.Abridge(upTo, isEvent)
		tail, err := e.AbridgedTail(from)
		if err != nil {
			t.Fatal(err)
		}
		defer tail.Close()
		var got []int
		for range wantOps {
			b, err := tail.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, len(b.Ops))
		}
		if !slices.Equal(got, wantOps) {
			t.Errorf("operations from batch %d: %v, want %v", from, got, wantOps)
		}
	}
	behind, _ := e.Tail(1)
	commitMiB(t, e, 7, false)
	abridge(7, 1, 2) // not durable
	commitMiB(t, e, 1, true)
	abridge(2, 1, 1, 1, 2)
	abridge(8, 1, 1, 1, 1, 1, 1, 1, 2, 2)
	if _, err := behind.Next(t.Context()); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("an open tail at an abridged batch: %v", err)
	}
	if _, err := e.Tail(4); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("a new tail at an abridged batch: %v", err)
	}
	commitMiB(t, e, 2, true)
	abridge(10, 3, 1, 1, 1, 1, 2) // that tail has shown a need
	if _, err := e.AbridgedTail(2); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("a tail beyond TailBytes: %v", err)
	}
}

func TestAbridgedBatchesHideNoConflict(t *testing.T) {
	e, runs := newStub(t, &stub{}, Config{}), 0
	_, err := e.Update(t.Context(), UpdateOptions{}, func(tx Tx) error {
		if runs++; runs > 2 {
			return errors.New("the retry met abridged batches, too")
		}
		err := tx.Scan([]byte("x"), []byte("y"), func(_, _ []byte) (bool, error) { return true, nil })
		commitMiB(t, e, 6, true)
		e.Abridge(e.LastSeq(), isEvent)
		tx.Put([]byte("x"), nil)
		return err
	})
	if err != nil || runs != 2 {
		t.Errorf("%d runs: %v", runs, err)
	}
}
