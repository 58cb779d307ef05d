//go:build linux

package containers

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// engine is a Docker daemon of the test's own. It has one image, host, whose programs are those of this machine.
type engine struct {
	t      *testing.T
	socket string
}

const makeImage = `cd "$0"; mkdir -m 755 etc usr; mkdir -m 1777 tmp
for dir in bin lib lib64; do ln -s usr/$dir .; done
echo db:x:1000:1000::/tmp:/bin/sh >etc/passwd; chmod 644 etc/passwd
tar c . | docker -H "$1" import - host`

// newEngine starts a daemon in dir, whose path must be short enough for sockets.
func newEngine(t *testing.T, dir string) *engine {
	t.Helper()
	for _, name := range []string{"dockerd", "docker", "runc"} {
		harness.Tool(t, name)
	}
	e := &engine{t, "unix://" + filepath.Join(dir, "docker.sock")}
	daemon := harness.Start(t, exec.Command("dockerd", "--data-root", filepath.Join(dir, "docker"), "--exec-root", filepath.Join(dir, "exec"),
		"--pidfile", filepath.Join(dir, "pid"), "-H", e.socket, "--bridge=none", "--iptables=false", "--ip6tables=false", "--shutdown-timeout=1"))
	t.Cleanup(func() { _ = daemon.Stop() }) // unlike a kill, it ends the containers
	if err := daemon.Await(func() error { return e.command("info").Run() }); err != nil {
		t.Skipf("no Docker daemon can run here: %v", err)
	}
	if out, err := exec.Command("sh", "-ec", makeImage, t.TempDir(), e.socket).CombinedOutput(); err != nil {
		t.Fatalf("make the image: %v, %s", err, out)
	}
	return e
}

func (e *engine) command(args ...string) *exec.Cmd {
	return exec.Command("docker", append([]string{"-H", e.socket}, args...)...)
}

// run runs a command of Docker, which must succeed, and returns what it prints.
func (e *engine) run(args ...string) string {
	e.t.Helper()
	out, err := e.command(args...).CombinedOutput()
	if err != nil {
		e.t.Fatalf("docker %q: %v, %s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// container returns the arguments of Docker for a container that has dir at /data. args are flags, the image and a command.
func container(dir string, args ...string) []string {
	return append([]string{"run", "--network=none", "--user=1000:1000", "-v", "/usr:/usr:ro", "-v", dir + ":/data"}, args...)
}
