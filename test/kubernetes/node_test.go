//go:build linux

package kubernetes

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

var running = flag.String("node", "", "directory of a node that runs already and has the images; it is left running")

// patience bounds each wait. kubelet repeats a failed mount after up to two minutes.
const patience = 6 * time.Minute

// node is a running Kubernetes, as one test uses it.
type node struct {
	t   *testing.T
	dir string
}

// here is the absolute path of a file near this package, which holds on the node, too.
func here(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(name)
	check(t, err)
	return path
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startNode starts Kubernetes with the images of the chart, until the test ends.
func startNode(t *testing.T) node {
	if *running != "" {
		return node{t, *running}
	}
	n := node{t, t.TempDir()}
	check(t, os.Mkdir(filepath.Join(n.dir, "bin"), 0o755))
	for _, from := range []string{"kubernetes/bin", "sidecars/bin"} {
		programs, err := filepath.Glob(servers.Find(t, from) + "/*")
		check(t, err)
		for _, p := range programs {
			check(t, os.Symlink(p, filepath.Join(n.dir, "bin", filepath.Base(p))))
		}
	}
	check(t, os.Symlink(servers.Find(t, "sidecars/crd"), filepath.Join(n.dir, "crd")))
	p := harness.Start(t, exec.Command(here(t, "node"), n.dir))
	t.Cleanup(func() { check(t, p.Stop()) }) // which fails if a process is left
	check(t, harness.Poll(patience, func() error {
		if _, err := os.Stat(filepath.Join(n.dir, "enter")); !p.Exited() {
			return err
		}
		return nil
	}))
	if p.Exited() {
		t.Fatal(p.Output(), n.logs())
	}
	n.importImages()
	return n
}

func (n node) importImages() {
	image := func(name, program string) { n.sh("%q %q %q", here(n.t, "image"), name, program) }
	image("docker.io/library/busybox:test", harness.Tool(n.t, "busybox"))
	strake := filepath.Join(n.t.TempDir(), "strake")
	check(n.t, os.Symlink(harness.Program(n.t), strake))
	image("docker.io/library/strake:one", strake)
	n.sh("ctr -n k8s.io images tag docker.io/library/strake:one docker.io/library/strake:two")
	self, err := os.Executable()
	check(n.t, err)
	for program, name := range sidecars(n.t) {
		path := filepath.Join(n.dir, "bin", program)
		if err := os.Symlink(self, path); !errors.Is(err, syscall.EEXIST) {
			check(n.t, err)
			n.t.Logf("%s is a stand-in", program)
		}
		image(name, path)
	}
}

// sidecars are the images of the chart's sidecars, by their programs.
func sidecars(t *testing.T) map[string]string {
	values, err := os.ReadFile(chart + "/values.yaml")
	check(t, err)
	images := map[string]string{}
	for _, m := range regexp.MustCompile(`\S+/sig-storage/(\S+):\S+`).FindAllStringSubmatch(string(values), -1) {
		images[m[1]] = m[0]
	}
	return images
}

// try runs a script on the node, and returns its standard output.
func (n node) try(format string, args ...any) (string, error) {
	script := fmt.Sprintf(format, args...)
	cmd := exec.Command(filepath.Join(n.dir, "enter"), "timeout", "-s", "KILL", fmt.Sprint(2*patience.Seconds()), "bash", "-euo", "pipefail", "-c", script)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// sh is try for a script that must succeed.
func (n node) sh(format string, args ...any) string {
	n.t.Helper()
	out, err := n.try(format, args...)
	check(n.t, err)
	return out
}

// until repeats a script until it succeeds.
func (n node) until(format string, args ...any) {
	n.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(2 * time.Second) { // kubectl is too heavy for harness.Poll
		if _, err := n.try(format, args...); err == nil || time.Now().After(end) {
			check(n.t, err)
			return
		}
	}
}

// step runs a subtest. Later steps build on it, so its failure ends the test.
func (n node) step(name string, run func(node)) {
	n.t.Helper()
	if !n.t.Run(name, func(t *testing.T) { run(node{t, n.dir}) }) {
		state, _ := n.try(`set +e; kubectl get -A pods,pvc; kubectl get -A events --field-selector type=Warning | tail -n 20
			kubectl -n strake logs -l app.kubernetes.io/name=strake --all-containers --prefix --tail 8; true`)
		n.t.Fatal(state, n.logs())
	}
}

func (n node) logs() string {
	out, _ := exec.Command("sh", "-c", `tail -n 5 "$0"/log/* | cut -c -300`, n.dir).CombinedOutput() // for a failure's report only
	return "\n" + string(out)
}
