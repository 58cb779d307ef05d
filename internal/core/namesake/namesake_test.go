package namesake

import (
	"strings"
	"testing"
)

func TestMark(t *testing.T) {
	for name, want := range map[string]string{
		"essay.txt":                       "essay (2).txt",
		".profile":                        ".profile (2)",
		"notes of 1. day in the new home": "notes of 1. day in the new home (2)",
		strings.Repeat("ä", 125) + ".txt": strings.Repeat("ä", 123) + " (2).txt",
	} {
		if got := Mark(name, "2"); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}
