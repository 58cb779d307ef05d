package chaos

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestContentSearch(t *testing.T) {
	data := make([]byte, 3000)
	rand.NewChaCha8([32]byte{}).Read(data)
	search := newContentSearch(map[string][]byte{"f": data})
	search.scan(slices.Concat([]byte("other"), data[2001:], data[:700]))
	search.scan(data[700:2000])
	if got := search.missing(); !slices.Equal(got, []string{"1 of 3000 bytes of f"}) {
		t.Errorf("with one byte left out, missing are %v", got)
	}
	search.scan(data[1500:2500])
	if got := search.missing(); len(got) > 0 {
		t.Errorf("missing are %v", got)
	}
}
