package docker_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// inside is the program of the test's image: write FILE TEXT, which then waits to be killed;
// read FILE; or fill FILE, with 8 MiB.
const inside = `package main

import ("fmt"; "math/rand"; "os")

func main() {
	var err error
	switch os.Args[1] {
	case "write":
		if err = os.WriteFile(os.Args[2], []byte(os.Args[3]), 0o644); err == nil {
			fmt.Println("written")
			select {}
		}
	case "read":
		var b []byte
		b, err = os.ReadFile(os.Args[2])
		fmt.Println(string(b))
	case "fill":
		b := make([]byte, 8<<20)
		rand.New(rand.NewSource(1)).Read(b)
		err = os.WriteFile(os.Args[2], b, 0o644)
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}
`

// engine is a Docker daemon of the test's own.
type engine struct {
	*rig
	host string
}

func newEngine(r *rig) *engine {
	r.t.Helper()
	e := &engine{r, "unix://" + filepath.Join(r.dir, "docker.sock")}
	log, err := os.Create(filepath.Join(r.dir, "docker.log"))
	if err != nil {
		r.t.Fatal(err)
	}
	defer log.Close()
	c := exec.Command("dockerd", "--data-root", filepath.Join(r.dir, "docker"), "--exec-root", filepath.Join(r.dir, "exec"), "--pidfile", filepath.Join(r.dir, "pid"),
		"-H", e.host, "--bridge=none", "--iptables=false", "--ip6tables=false")
	c.Stdout, c.Stderr = log, log
	if err := c.Start(); err != nil {
		r.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = c.Wait()
		close(ended)
	}()
	r.t.Cleanup(func() {
		_ = c.Process.Signal(syscall.SIGTERM)
		<-ended
	})
	for {
		if exec.Command("docker", "-H", e.host, "info").Run() == nil {
			return e
		}
		select {
		case <-ended:
			said, _ := os.ReadFile(log.Name())
			r.t.Skipf("no Docker daemon can run here: %s", said)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// docker runs a command of Docker and gives what it says, without spaces at the ends.
func (e *engine) docker(args ...string) string {
	e.t.Helper()
	out, err := exec.Command("docker", append([]string{"-H", e.host}, args...)...).CombinedOutput()
	if err != nil {
		out = append(out, err.Error()...)
	}
	return strings.TrimSpace(string(out))
}

// With a real Docker daemon, data outlives a killed container, quotas are enforced, and the plugin and the
// server recover from being killed.
func TestDocker(t *testing.T) {
	harness.Slow(t)
	for _, p := range []string{"dockerd", "docker", "runc"} {
		harness.Tool(t, p)
	}
	r := newRig(t)
	e := newEngine(r)
	name := filepath.Base(r.dir) // of the plugin: others may be there
	spec := "/etc/docker/plugins/" + name + ".spec"
	if err := os.MkdirAll(filepath.Dir(spec), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(spec, []byte("unix://"+r.socket()), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(spec) })

	image := t.TempDir()
	if err := os.WriteFile(filepath.Join(image, "main.go"), []byte(inside), 0o600); err != nil {
		t.Fatal(err)
	}
	build := exec.Command("sh", "-c", `cd "$0" && CGO_ENABLED=0 go build -o t main.go && tar c t | docker -H "$1" import - t`, image, e.host)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("image: %v, %s", err, out)
	}
	run := func(args ...string) string {
		t.Helper()
		return e.docker(append([]string{"run", "--network", "none", "-v", "data:/data"}, args...)...)
	}

	if out := e.docker("volume", "create", "-d", name, "-o", "quota=4MiB", "-o", "policy=compression=none", "data"); out != "data" {
		t.Fatal(out)
	}
	run("-d", "--name", "first", "t", "/t", "write", "/data/f", "hello")
	harness.Until(t, "the container has written", func() bool {
		if strings.Contains(e.docker("logs", "first"), "written") {
			return true
		}
		if out := e.docker("inspect", "-f", "{{.State.Running}}", "first"); out != "true" {
			t.Fatal(out, e.docker("logs", "first"))
		}
		return false
	})
	r.plugin.Kill()
	r.plug()
	e.docker("kill", "first")

	// A server that comes back while a container starts is waited for. Docker would make another
	// volume of the same name if it were told that there is none.
	r.run("flush")
	r.server.Kill()
	read := make(chan string)
	go func() {
		read <- e.docker("run", "--rm", "--network", "none", "-v", "data:/data", "t", "/t", "read", "/data/f")
	}()
	r.serve()
	if out := <-read; out != "hello" {
		t.Errorf("while the server starts, a container reads %q", out)
	}
	if out := run("--rm", "t", "/t", "fill", "/data/g"); !strings.Contains(out, "quota exceeded") {
		t.Errorf("beyond the quota: %q", out)
	}
	if out := e.docker("volume", "rm", "data"); !strings.Contains(out, "in use") {
		t.Errorf("removed while a container has it: %s", out)
	}
	e.docker("rm", "first")
	if out := e.docker("volume", "rm", "data"); out != "data" {
		t.Error(out)
	}
	if out := r.run("trash", "list"); !strings.Contains(out, "/docker/data") {
		t.Errorf("it is not in the trash: %s", out)
	}
}
