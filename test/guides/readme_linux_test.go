package guides

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// The machine has the program, but no source. So make only prints what its targets would do, and the machine runs
// the command that starts the server.
func TestREADME(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "../README.md")
	dry := exec.Command("bash", "-euc", "make() { command make --dry-run HOME=/run/home \"$@\"; }\n"+p.sh("Strake"))
	dry.Dir = "../.."
	recipes, err := dry.CombinedOutput()
	serve := regexp.MustCompile(`(?m)^exec (bin/strake serve.*)$`).FindSubmatch(recipes)
	if err != nil || serve == nil || !strings.Contains(string(recipes), "tools/test fast") {
		t.Fatalf("make does not start the server and the tests: %v\n%s", err, recipes)
	}
	m.serve(string(serve[1]))

	m.disks("/mnt/disk2")
	m.run("mkdir photos; head -c 3M /dev/urandom >photos/cat.jpg")
	m.run(p.sh("Strake"), "disk2")

	// The second copy is what the README says it is.
	m.run("strake flush --copies")
	m.stop("TERM")
	m.run("rm -r /var/lib/strake/drives/main")
	m.serve(string(serve[1]))
	m.run("cmp photos/cat.jpg strake/photos/cat.jpg")
}
