package lru

import "testing"

func TestCache(t *testing.T) {
	removed := ""
	c := Cache[int, string]{Limit: 10, OnRemove: func(v string) { removed += v }}
	for _, step := range []struct {
		name    string
		do      func()
		removed string
	}{
		{"fill to the limit", func() { c.Put(1, "a", 3); c.Put(2, "b", 3); c.Put(3, "c", 4) }, ""},
		{"a read protects", func() { c.Get(1); c.Put(4, "d", 4) }, "bc"},
		{"a replacement frees its old weight", func() { c.Put(4, "e", 7) }, "d"},
		{"shrink", func() { c.Shrink(7) }, "a"},
		{"too heavy", func() { c.Put(5, "f", 11) }, "ef"},
		{"empty again", func() { c.Put(6, "g", 10) }, ""},
	} {
		removed = ""
		if step.do(); removed != step.removed {
			t.Fatalf("%s: removed %q, want %q", step.name, removed, step.removed)
		}
	}
	if v, ok := c.Get(6); v != "g" || !ok || !c.Remove(6) {
		t.Errorf("the last entry is missing: %q, %v", v, ok)
	}
	if _, ok := c.Get(6); ok || c.Remove(6) {
		t.Error("a removed entry remains")
	}
}
