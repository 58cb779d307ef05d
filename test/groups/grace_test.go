package groups

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// TestGraceInOtherGroup wants warnings, with the name that users know, about a volume of a further group.
func TestGraceInOtherGroup(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("volume", "create", "far", "--group", "1")
	r.run("--data", filepath.Join(r.data, "groups", "1"), "drive", "add", "second", filepath.Join(r.dir, "second"), "--tier", "cold", "--reserve", "1MiB")
	local := filepath.Join(r.dir, "f")
	if err := os.WriteFile(local, bytes.Repeat([]byte("data"), 1<<18), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("volume", "set", "far", "--policy", "copies=hot:1,cold:1")
	r.run("put", local, "/f", "--volume", "far")
	r.says("permanent copy on drive second", "volume", "set", "far", "--policy", "copies=hot:1", "--rename", "near", "--json")
	r.run("volume", "set", "near", "--policy", "copies=hot:1,cold:1")
	r.says("permanent copy on drive second", "policy", "set", "/", "copies=hot:1", "--volume", "near", "--json")
	r.says("of / in volume near", "gc", "--surplus", "--json")
	if out := r.run("gc", "--surplus", "--json"); strings.Contains(out, "warning") {
		t.Errorf("the period has not ended:\n%s", out)
	}
}
