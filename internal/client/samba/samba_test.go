package samba

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// What others wrote stays, byte for byte.
func TestBlock(t *testing.T) {
	const own = "[global]\r\n  workgroup = HOME ; a note\n[media]\npath = /srv\n"
	with := func(text, block string) string {
		t.Helper()
		out, err := withBlock(text, block)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	first := with(own, "[a]\n")
	if got, want := with(first+"[later]\n", "[b]\n"), own+beginMark+"[b]\n"+endMark+"[later]\n"; got != want {
		t.Errorf("replaced: %q, want %q", got, want)
	}
	for _, text := range []string{first, strings.TrimSuffix(first, "\n"), own} {
		if got := with(text, ""); got != own {
			t.Errorf("removed from %q: %q", text, got)
		}
	}
	if got := with("path = /srv", "[a]\n"); !strings.HasPrefix(got, "path = /srv\n#") {
		t.Errorf("after a last line without an end: %q", got)
	}
	for _, text := range []string{own + beginMark + "[mine]\n", own + endMark, first + first, strings.Replace(first, ": 'strake", "", 1)} {
		if out, err := withBlock(text, "[b]\n"); err == nil {
			t.Errorf("damaged marks in %q became %q", text, out)
		}
	}
}

func TestObstacles(t *testing.T) {
	hash := strings.Repeat("a", 32)
	want := []struct{ name, hash, obstacle string }{
		{"anna", hash, ""}, {"Anna", hash, "only in case"}, {"Owner", hash, "left alone"}, {"bob", "", "sign in"},
		{"@staff", hash, "cannot carry"}, {"a=b", hash, "cannot carry"}, {"-x", hash, "cannot carry"},
	}
	var users []api.SambaUser
	for _, w := range want {
		users = append(users, api.SambaUser{Name: w.name, NTHash: w.hash})
	}
	for i, p := range people(users, map[string]string{"owner": hash}) {
		if w := want[i].obstacle; !strings.Contains(p.Obstacle, w) || w == "" && p.Obstacle != "" {
			t.Errorf("%s: %q, want %q", p.Name, p.Obstacle, w)
		}
	}
}
