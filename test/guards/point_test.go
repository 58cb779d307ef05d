package guards

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// pointGuards are the halves of the rule that makes each copy a whole backup (D34). Their test is a script of test/chaos.
var pointGuards = map[string][]guard{
	"blob/upkeep/completepoint.go": {
		{"there is a point", "if «!own || !hotter» {", true, "backlog"},
	},
	"blob/upkeep/collect.go": {
		{"a replacement keeps them too", "if «slices.ContainsFunc(s.Copies, mayBeRead)» {", false, "replace-in-outage"},
	},
	"blob/upkeep/collectpoint.go": {
		{"its bytes stay", "c.Readable() && «gc.points.needs(c.Tier, meta.Seq(gc.lag.deathOf(s.ID)))»", false, "backlog"},
	},
}

func TestChaosNeedsTheCompletePoint(t *testing.T) {
	harness.NightlyOnly(t)
	binary := filepath.Join(t.TempDir(), "chaos.test")
	build := exec.Command("go", "test", "-c", "-vet=off", "-tags", "chaos", "-ldflags=-s -checklinkname=0", // as tools/chaos does
		"-overlay", writeOverlay(t, pointGuards), "-o", binary, "../chaos")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	run := func(script, off string) (string, error) {
		cmd := exec.Command(binary, "-test.run", "^TestScripts$", "-scripts", "../chaos/testdata/"+script+".chaos", "-schedules", "2")
		cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GUARD_OFF="+off)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	for _, list := range pointGuards {
		for _, g := range list {
			if out, err := run(g.test, ""); err != nil {
				t.Errorf("%s does not pass with all guards:\n%s", g.test, out)
			}
			out, _ := run(g.test, g.name) // the verdict is in the output
			if t.Log(out); !strings.Contains(out, "recovery: instant") {
				t.Errorf("no recovery of %s fails without the guard %q", g.test, g.name)
			}
		}
	}
}
