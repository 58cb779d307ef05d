package kv

import "testing"

// TestMarks: a mark vouches for a group until that is written, in no older view and in no other engine.
func TestMarks(t *testing.T) {
	open := func() Engine {
		e, err := NewEngine(&stub{}, Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		return e
	}
	view := func(e Engine, fn func(m CacheValidator)) {
		if err := e.View(t.Context(), func(r Reader) error { fn(r.(CacheValidator)); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	e, group := open(), []byte("thirteen byte")
	write := func() {
		_, err := e.Update(t.Context(), UpdateOptions{}, func(tx Tx) error {
			if _, ok := tx.(CacheValidator).CacheToken(); ok {
				t.Error("an Update has a mark")
			}
			tx.Delete([]byte("thirteen bytes and more"))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	var mark CacheToken
	expect := func(when string, want bool) func(CacheValidator) {
		return func(m CacheValidator) {
			if got := m.Unchanged(group, mark); got != want {
				t.Errorf("%s: unchanged is %v", when, got)
			}
		}
	}
	take := func(m CacheValidator) { mark, _ = m.CacheToken() }
	view(e, expect("without a mark", false))
	view(e, take)
	view(e, expect("at once", true))
	view(open(), expect("in another engine", false))
	write()
	view(e, expect("after a write", false))
	view(e, func(older CacheValidator) {
		older.CacheToken()
		write()
		view(e, take)
		expect("in an older view", false)(older)
	})
	view(e, expect("with a new mark", true))

	f, err := Follow(&stub{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	view(f, take)
	view(f, expect("in a follower", false))
}
