package cluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	restclient "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// network joins machines. Nothing else reaches them, and they reach nothing else.
type network struct {
	t      *testing.T
	bin    string
	bridge *harness.Netns // has br0, with one port for each machine
	last   int

	settings string // further tables for the configuration of each node of a trio

	volume     string     // that commands and clients use; "": the default one
	group      int        // whose leader and voters the story is about
	bystanders []*machine // see enterGroup
}

// newNetwork makes a network for machines that run the program, built with tags where there are any.
func newNetwork(t *testing.T, tags ...string) *network {
	t.Helper()
	harness.Slow(t)
	n := &network{t: t, bridge: harness.NewNetns(t)}
	n.bridge.IP("link add br0 type bridge", "link set br0 up")
	n.bin = harness.Program(t, tags...)
	return n
}

// machine is one host, with a data directory for a server.
type machine struct {
	*network
	host    string // name of the node
	ns      *harness.Netns
	address string
	data    string
	other   string           // its own version of the program; "": that of the network
	env     []string         // more of the server's environment
	server  *harness.Process // nil: it does not run
	away    bool             // it does not answer
	log     *os.File
}

func (n *network) machine() *machine {
	n.t.Helper()
	n.last++
	return n.machineAt(n.last)
}

// machineAt makes the machine whose name and address end in a number.
func (n *network) machineAt(number int) *machine {
	n.t.Helper()
	m := &machine{network: n, host: fmt.Sprintf("n%d", number), address: fmt.Sprintf("10.20.0.%d", number)}
	m.ns = harness.NewNetns(n.t)
	n.bridge.IP("link add "+m.host+" type veth peer name eth0 netns "+m.ns.Name, "link set "+m.host+" master br0 up")
	m.ns.IP("addr add "+m.address+"/24 dev eth0", "link set eth0 up")
	m.data = filepath.Join(n.t.TempDir(), m.host)
	log, err := os.Create(m.data + ".log")
	if err != nil {
		n.t.Fatal(err)
	}
	m.log = log
	m.env = []string{"STRAKE_CLOCK_AHEAD=" + m.data + ".clock"}
	m.clock(0)
	n.t.Cleanup(func() {
		if n.t.Failed() {
			if m.server != nil {
				_ = m.server.Signal(syscall.SIGCONT)
			}
			m.end((*harness.Process).Dump)
		}
		m.kill()
		log.Close()
		if text, err := os.ReadFile(log.Name()); err == nil && n.t.Failed() {
			n.t.Logf("%s:\n%s", m.host, text)
		}
	})
	return m
}

// clock sets the server's clock, which is that far ahead of the machine's then, if the program is built with the
// tag wrongclock.
func (m *machine) clock(ahead time.Duration) {
	m.t.Helper()
	f, err := os.OpenFile(m.data+".clock", os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		m.t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(int64(ahead.Seconds()))), 0); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := m.ns.CommandContext(ctx, cmp.Or(m.other, m.bin), m.scoped(args)...)
	cmd.Env = append(cmd.Environ(), "XDG_STATE_HOME="+m.data+".home", "XDG_CONFIG_HOME="+m.data+".home") // for the spools of mounts
	return cmd
}

// config writes the configuration file of the machine, and returns its path.
func (m *machine) config(text string) string {
	m.t.Helper()
	file := m.data + ".toml"
	text = fmt.Sprintf("[cluster]\nname = %q\n%s", m.host, text)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
	return file
}

// start starts the server, and returns when it is ready.
func (m *machine) start() {
	m.t.Helper()
	if _, err := os.Stat(m.data + ".toml"); err != nil {
		m.config("")
	}
	cmd := m.command(context.Background(), "serve", "--data", m.data, "--config", m.data+".toml")
	cmd.Env = append(os.Environ(), m.env...)
	server, err := harness.LaunchLogged(cmd, m.log)
	if err != nil {
		m.t.Fatal(err)
	}
	m.server = server
	if err := server.Ready(); err != nil {
		m.t.Fatal(err)
	}
}

// kill ends the server as a power cut does, and stop as people do.
func (m *machine) kill() { m.end((*harness.Process).Kill) }

func (m *machine) stop() { m.end(func(p *harness.Process) { _ = p.Stop() }) }

func (m *machine) end(how func(*harness.Process)) {
	if m.server != nil {
		how(m.server)
		m.server = nil
	}
}

// try runs a command of the program, and returns what it prints, and why it failed.
func (m *machine) try(args ...string) (out, failure string) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 2*bearable)
	defer cancel()
	cmd := m.command(ctx, append(args, "--data", m.data)...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), stderr.String() + err.Error()
	}
	return stdout.String(), ""
}

func (m *machine) run(args ...string) string {
	m.t.Helper()
	out, failure := m.try(args...)
	if failure != "" {
		m.t.Fatalf("%s: strake %s: %s", m.host, strings.Join(args, " "), failure)
	}
	return out
}

// refused runs a command that must fail, and say why.
func (m *machine) refused(why string, args ...string) {
	m.t.Helper()
	if _, failure := m.try(args...); !strings.Contains(failure, why) {
		m.t.Errorf("%s: strake %s: %q, want %q", m.host, strings.Join(args, " "), failure, why)
	}
}

// told is what a command says as JSON.
func told[T any](m *machine, args ...string) (v T) {
	m.t.Helper()
	if err := json.Unmarshal([]byte(m.run(append(args, "--json")...)), &v); err != nil {
		m.t.Fatal(err)
	}
	return v
}

// get asks the machine's server without starting the program, which costs too much processor time for a poll.
func get[T any](m *machine, path string) (T, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 2*bearable)
	defer cancel()
	c := restclient.Dial("", "", m.data)
	defer c.CloseIdle()
	return restclient.Call[T](ctx, c, http.MethodGet, path, nil)
}

// until waits until problem returns "".
func (n *network) until(what string, problem func() string) {
	n.t.Helper()
	n.within(harness.Timeout, what, problem)
}

// within is until for work that may take longer than harness.Timeout.
func (n *network) within(timeout time.Duration, what string, problem func() string) {
	n.t.Helper()
	err := harness.Poll(timeout, func() error {
		if why := problem(); why != "" {
			return errors.New(why)
		}
		return nil
	})
	if err != nil {
		n.t.Fatalf("%s: %v", what, err)
	}
}

// invite is an invite of this home.
func (m *machine) invite(args ...string) string {
	m.t.Helper()
	return told[api.ClusterInvited](m, append([]string{"cluster", "invite"}, args...)...).Invite
}

// join makes a machine a node of a home's cluster, and starts it. flags are those of the invite.
func (m *machine) join(home *machine, flags ...string) {
	m.t.Helper()
	m.run("cluster", "join", "--name", m.host, home.invite(flags...))
	m.start()
}

// drives waits until the home has so many drives online. The third node's may have all servers restart as voters.
func (m *machine) drives(n int) {
	m.t.Helper()
	n += len(m.bystanders)
	m.until(fmt.Sprintf("%d drives are online", n), func() string {
		all, err := get[api.Drives](m, "/v1/admin/drives")
		if err != nil { // another may become the home right now
			return err.Error()
		}
		online, list, text := 0, all.Drives, ""
		for _, d := range list {
			if d.State == "online" && d.Error == "" {
				online++
			}
			text += fmt.Sprintf("%s is %s: %s; ", d.Name, d.State, d.Error)
		}
		if online == n && len(list) == n {
			return ""
		}
		return cmp.Or(text, "there are no drives")
	})
}

// quiesce waits until background work is at rest, and returns the status then.
func (m *machine) quiesce() (s api.Status) {
	m.t.Helper()
	m.run("debug", "quiesce")
	// Status does not wait long for a further group. It then lacks that group's counts, and says that survival is unknown.
	m.until("every metadata group is in the status", func() string {
		if s = told[api.Status](m, "status"); m.group != 0 && (s.Survival == nil || !s.Survival.Known) {
			return s.Summary
		}
		return ""
	})
	return s
}

// whole checks that all data has every copy once background work is at rest.
func (m *machine) whole() {
	m.t.Helper()
	if s := m.quiesce(); s.Redundancy.State != api.RedundancyFull || s.Redundancy.Stored.Segments == 0 {
		m.t.Fatalf("copies are missing: %+v %v", s.Redundancy, s.Problems)
	}
}

// file makes a file of random bytes.
func (n *network) file(size int) string {
	n.t.Helper()
	b := make([]byte, size)
	rand.Read(b)
	name := filepath.Join(n.t.TempDir(), "file")
	if err := os.WriteFile(name, b, 0o600); err != nil {
		n.t.Fatal(err)
	}
	return name
}

// holds checks that a file of the volume is the same as a local one.
func (m *machine) holds(path, local string) {
	m.t.Helper()
	want, err := os.ReadFile(local)
	if err != nil {
		m.t.Fatal(err)
	}
	if got := m.run("cat", path); got != string(want) {
		m.t.Errorf("%s has %d bytes, other than the %d written", path, len(got), len(want))
	}
}
