package pebble

import (
	"fmt"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

func openWithStore(t *testing.T) (kv.Engine, *store) {
	t.Helper()
	o := small(osfstest.NewMem(osfstest.MemOptions{}), "/kv")
	o.setDefaults()
	if err := makeDir(o.FS, o.Dir); err != nil {
		t.Fatal(err)
	}
	base, err := newStore(o, fsAdapter{o.FS})
	if err != nil {
		t.Fatal(err)
	}
	e, err := (&walStore{store: base}).startEngine()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.Close() })
	return e, base
}

// Scans that start further on in one range share an iterator and its bounds. Others get new bounds.
func TestAscendingScansShareAnIterator(t *testing.T) {
	e, base := openWithStore(t)
	key := func(i int) string { return fmt.Sprintf("k%03d", i) }
	_, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
		for i := 0; i < 200; i += 2 {
			tx.Put([]byte(key(i)), []byte("v"))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	sr, err := base.NewReader()
	if err != nil {
		t.Fatal(err)
	}
	defer sr.Close()
	r, bounds := sr.(*reader), map[string]bool{}
	scan := func(from, to int, want ...int) {
		t.Helper()
		var got []string
		err := r.Scan([]byte(key(from)), []byte(key(to)), func(k, _ []byte) (bool, error) {
			got = append(got, string(k))
			return len(got) < 2, nil
		})
		if err != nil || !slices.EqualFunc(got, want, func(k string, i int) bool { return k == key(i) }) {
			t.Fatalf("from %d to %d: %v, %v; want %v", from, to, got, err, want)
		}
		bounds[fmt.Sprintf("%p %s %s", r.it, r.lower, r.upper)] = true
	}
	for i := 10; i < 90; i += 2 {
		scan(i-1, 100, i, i+2)
	}
	scan(97, 100, 98)
	scan(99, 100)
	scan(20, 100, 20, 22)
	if len(bounds) != 1 {
		t.Errorf("%d iterators or bounds, want 1", len(bounds))
	}
	scan(0, 100, 0, 2)
	scan(97, 150, 98, 100)
	scan(97, 99, 98)
}

// A key that is deleted again and again is known to be absent without a search, and only in the snapshots that lack it.
func TestOftenDeletedKeys(t *testing.T) {
	e, base := openWithStore(t)
	key := []byte("journal")
	put := func(tx kv.Tx) { tx.Put(key, []byte("v")) }
	add := func(tx kv.Tx) { tx.Add(key, 1) }
	remove := func(tx kv.Tx) { tx.Delete(key) }
	restart := func(tx kv.Tx) { remove(tx); add(tx) }
	steps := []struct {
		do     func(kv.Tx)
		exists bool
	}{{put, true}, {remove, false}, {put, true}, {remove, false}, {add, true}, {restart, true}, {remove, false}, {remove, false}, {put, true}, {remove, false}}
	var readers []kv.StoreReader
	known := 0
	for _, step := range steps {
		seq, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error { step.do(tx); return nil })
		if err != nil {
			t.Fatal(err)
		}
		r, err := base.NewReader()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		readers = append(readers, r)
		for i, r := range readers {
			if _, ok, err := r.Get(key); err != nil || ok != steps[i].exists {
				t.Errorf("the snapshot of step %d after step %d: %v, %v", i, len(readers)-1, ok, err)
			}
		}
		if base.cur.Load().deleted.has(key, uint64(seq)) {
			known++
		}
	}
	if known != 4 {
		t.Errorf("%d deletions were remembered, want all but the first of 5", known)
	}
}
