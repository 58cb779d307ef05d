package admin

import (
	"testing"

	"github.com/strakefs/strake/internal/cluster/route"
)

func TestLocalize(t *testing.T) {
	names := map[route.RemoteName]string{{Group: 1, Name: "old.2"}: "new$1", {Group: 2, Name: "other.3"}: "other"}
	for text, want := range map[string]string{
		"file /old.2 (volume old.2) and /my old.2.zip":        "file /old.2 (volume new$1) and /my old.2.zip",
		"old.23, other.3 and old.2.":                          "old.23, other.3 and new$1.",
		"'strake job resume 7', 'strake job show 1000000007'": "'strake job resume 7 --group 1', 'strake job show 1000000007'",
		"'strake cluster move n2', 'strake drive remove a'":   "'strake cluster move n2 --group 1', 'strake drive remove a'",
	} {
		if got := Localize(names, 1, text); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}
