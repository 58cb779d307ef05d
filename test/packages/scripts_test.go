package packages

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestRemovalWithoutSystemd(t *testing.T) {
	script, err := os.ReadFile("../../deploy/packages/preremove")
	if err != nil {
		t.Fatal(err)
	}
	empty := t.TempDir()
	cmd := exec.Command("sh", "-c", strings.ReplaceAll(string(script), "/run/systemd", empty), "preremove", "remove")
	cmd.Env = []string{"PATH=" + empty}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
