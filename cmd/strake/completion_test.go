package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client/manual"
)

// Bash offers every command and no alias, and completes after an alias as after its command.
func TestCompletion(t *testing.T) {
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	manual.BashCompletion(&script, k.Model, aliases)
	offered := func(typed string) []string {
		bash := exec.Command("bash")
		bash.Stdin = strings.NewReader(script.String() + "COMP_WORDS=(strake " + typed + ` ""); COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _strake; echo "${COMPREPLY[@]}"`)
		out, err := bash.Output()
		if err != nil {
			t.Fatalf("after %q: %v", typed, err)
		}
		return strings.Fields(string(out))
	}
	top := offered("")
	for _, name := range names(k.Model.Node) {
		if !slices.Contains(top, name) {
			t.Errorf("%s is not offered", name)
		}
	}
	for _, a := range aliases {
		last := strings.LastIndex(a.Old, " ") + 1
		if slices.Contains(offered(a.Old[:last]), a.Old[last:]) {
			t.Errorf("the alias %s is offered", a.Old)
		}
		if got, want := offered(a.Old), offered(a.Command()); !slices.Equal(got, want) {
			t.Errorf("after %s: %v, want %v", a.Old, got, want)
		}
	}
	for _, typed := range []string{"--data /d drive", "--data drive drive", "--data = /d --json drive", "--server http : //nas : 7420 drive", "drive --group 1"} {
		if got, want := offered(typed), offered("drive"); !slices.Equal(got, want) {
			t.Errorf("after %s: %v, want %v", typed, got, want)
		}
	}
	if got := offered("--data"); !slices.Contains(got, "testdata") || slices.Contains(got, "drive") {
		t.Errorf("after --data: %v, want file names", got)
	}
	if got := offered("paired list"); !slices.Contains(got, "--user") {
		t.Errorf("after paired list: %v", got)
	}
}
