package pebble

import (
	"fmt"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// Scans that start further on in one range share an iterator and its bounds. Others get new bounds.
func TestAscendingScansShareAnIterator(t *testing.T) {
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
	defer e.Close()
	key := func(i int) string { return fmt.Sprintf("k%03d", i) }
	_, err = e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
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
