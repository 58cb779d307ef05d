package docker_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// rig is a server and a plugin on this machine.
type rig struct {
	t              *testing.T
	strake, dir    string
	server, plugin *harness.Process
	listen         string   // of the server
	via            []string // flags of the plugin that say where the server is
	http           *http.Client
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := prepareRig(t)
	r.serve()
	r.plug()
	return r
}

// prepareRig is a rig of which nothing runs yet.
func prepareRig(t *testing.T) *rig {
	t.Helper()
	harness.FUSE(t)
	bin := harness.Program(t)
	dir, err := os.MkdirTemp("", "d") // a socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{t: t, strake: bin, dir: dir, listen: "off"}
	r.via = []string{"--data", r.data()}
	r.http = &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", r.socket())
	}}}
	t.Cleanup(func() {
		if r.plugin != nil {
			_ = r.plugin.Stop() // the test may have killed it
			fmt.Fprint(t.Output(), r.plugin.Output())
		}
		if r.server != nil {
			_ = r.server.Signal(os.Interrupt) // SIGTERM would park the mounts that are in use
			harness.Until(t, "the server has exited", r.server.Exited)
			fmt.Fprint(t.Output(), r.server.Output())
		}
		if out, err := exec.Command("sh", "-c", `cut -d" " -f2 /proc/self/mounts | grep "^$0/" | sort -r | xargs -r umount -l`, dir).CombinedOutput(); err != nil {
			t.Errorf("unmount: %v, %s", err, out)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return r
}

func (r *rig) data() string   { return filepath.Join(r.dir, "data") }
func (r *rig) socket() string { return filepath.Join(r.dir, "p.sock") }

// start starts strake and waits until it prints a word.
func (r *rig) start(word string, args ...string) *harness.Process {
	r.t.Helper()
	p, err := harness.Launch(exec.Command(r.strake, args...))
	if err == nil {
		err = p.Await(func() error {
			if !strings.Contains(p.Output(), word) {
				return fmt.Errorf("it does not print %q", word)
			}
			return nil
		})
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return p
}

func (r *rig) serve() {
	r.server = r.start("ready", "serve", "--data", r.data(), "--listen", r.listen)
}

// killWithKeepers kills the server so that its mounts end.
func (r *rig) killWithKeepers() {
	r.t.Helper()
	if out, err := exec.Command("sh", "-ec", "kill -STOP $0; pkill -KILL -P $0", fmt.Sprint(r.server.Pid())).CombinedOutput(); err != nil {
		r.t.Fatalf("%v, %s", err, out)
	}
	r.server.Kill()
}

func (r *rig) plug() {
	r.plugin = r.start("volumes for Docker", append([]string{"docker", "--socket", r.socket(), "--mounts", filepath.Join(r.dir, "mounts")}, r.via...)...)
}

// run runs strake for the server.
func (r *rig) run(args ...string) string {
	r.t.Helper()
	out, err := exec.Command(r.strake, append(args, "--data", r.data())...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("strake %s: %v, %s", args, err, out)
	}
	return string(out)
}

// ask makes a plugin call as Docker does, and returns the response and its Err field.
func (r *rig) ask(call string, q map[string]any) (answer map[string]any, failed string) {
	r.t.Helper()
	b, err := json.Marshal(q)
	if err != nil {
		r.t.Fatal(err)
	}
	resp, err := r.http.Post("http://plugin/VolumeDriver."+call, "application/json", bytes.NewReader(b))
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		r.t.Fatal(err)
	}
	failed, _ = answer["Err"].(string)
	return answer, failed
}

// must calls ask, and fails the test on an error.
func (r *rig) must(call string, q map[string]any) map[string]any {
	r.t.Helper()
	a, failed := r.ask(call, q)
	if failed != "" {
		r.t.Fatalf("%s %v: %s", call, q, failed)
	}
	return a
}

// container is a shell with mounts of its own, as containers have them.
type container struct {
	t   *testing.T
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner
}

func newContainer(t *testing.T) *container {
	t.Helper()
	c := &container{t: t, cmd: exec.Command("unshare", "-m", "--propagation", "private", "sh")}
	in, err := c.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := c.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c.in, c.out = in, bufio.NewScanner(out)
	t.Cleanup(c.end)
	return c
}

func (c *container) end() {
	_ = c.in.Close()
	_ = c.cmd.Wait()
}

// open has the shell open descriptor 3 by a redirection.
func (c *container) open(redirection string) {
	c.t.Helper()
	if _, err := fmt.Fprintf(c.in, "exec 3%s; echo\n", redirection); err != nil {
		c.t.Fatal(err)
	}
	c.output()
}

// run runs a command there. What it prints is one line.
func (c *container) run(command string) string {
	c.t.Helper()
	c.start(command)
	return c.output()
}

func (c *container) start(command string) {
	c.t.Helper()
	if _, err := fmt.Fprintf(c.in, "echo $( (%s) 2>&1)\n", command); err != nil {
		c.t.Fatal(err)
	}
}

// output waits for the command that was started.
func (c *container) output() string {
	c.t.Helper()
	if !c.out.Scan() {
		c.t.Fatal("the container has ended")
	}
	return c.out.Text()
}
