package transfer

import (
	"slices"
	"testing"
)

func TestNames(t *testing.T) {
	all := []string{`..\up`, "a:b", "dot.", "Same", "same", "\u00e4", "a\u0308"}
	for goos, want := range map[string][]string{
		"linux":   all,
		"darwin":  {`..\up`, "a:b", "dot.", "Same", "\u00e4"},
		"windows": {"Same", "\u00e4", "a\u0308"},
	} {
		n := Names{goos: goos}
		if got := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return n.Admit(name) != nil }); !slices.Equal(got, want) {
			t.Errorf("%s admits %q, want %q", goos, got, want)
		}
	}
}
