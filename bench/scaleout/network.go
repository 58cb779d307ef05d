package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// The switch is a bridge in this process's namespace. Clients run here, and have no limit of their own. The
// addresses are from the block for benchmarks (RFC 2544, C.2.2).
const (
	bridge        = "switch"
	clientAddress = "198.18.0.254"
)

func makeSwitch(ctx context.Context) error {
	return commands(ctx,
		"ip link set lo up",
		"ip link add "+bridge+" type bridge",
		"ip address add "+clientAddress+"/24 dev "+bridge,
		"ip link set "+bridge+" up")
}

// network is the machines of one turn.
type network struct {
	ctx   context.Context
	o     *options
	dir   string
	nodes []*node
}

// node is one machine.
type node struct {
	name      string
	address   string
	dir       string
	namespace string
	server    *exec.Cmd // nil: none runs
}

// add connects machines to the switch, by links that are not limited yet.
func (n *network) add(count int) error {
	for i := 1; i <= count; i++ {
		name := "n" + strconv.Itoa(i)
		m := &node{name: name, address: "198.18.0." + strconv.Itoa(i), dir: filepath.Join(n.dir, name), namespace: fmt.Sprintf("strake-scaleout-%d-%d", os.Getpid(), i)}
		if err := errors.Join(os.MkdirAll(m.dir, 0o700), commands(n.ctx, "ip netns add "+m.namespace)); err != nil {
			return err
		}
		n.nodes = append(n.nodes, m)
		in := "ip -n " + m.namespace
		if err := commands(n.ctx,
			fmt.Sprintf("ip link add %s type veth peer name eth0 address 02:00:00:00:00:%02x netns %s", name, i, m.namespace),
			"ip link set "+name+" master "+bridge+" up",
			in+" address add "+m.address+"/24 dev eth0", in+" link set eth0 up", in+" link set lo up"); err != nil {
			return err
		}
	}
	return nil
}

// limit slows every link down, each way.
func (n *network) limit() error {
	shape := fmt.Sprintf(" root tbf rate %dmbit burst 128k latency 40ms", n.o.mbit)
	for _, m := range n.nodes {
		if err := commands(n.ctx, "tc qdisc add dev "+m.name+shape, "tc -n "+m.namespace+" qdisc add dev eth0"+shape); err != nil {
			return err
		}
	}
	return nil
}

// carried returns the bytes that each link has carried so far: two counts for each, one each way.
func (n *network) carried() (counts []float64, err error) {
	for _, m := range n.nodes {
		out, err := output(exec.CommandContext(n.ctx, "ip", "-json", "-stats", "link", "show", "dev", m.name))
		if err != nil {
			return nil, err
		}
		var links [1]struct {
			Stats64 struct{ Rx, Tx struct{ Bytes float64 } }
		}
		if err := json.Unmarshal([]byte(out), &links); err != nil {
			return nil, err
		}
		counts = append(counts, links[0].Stats64.Rx.Bytes, links[0].Stats64.Tx.Bytes)
	}
	return counts, nil
}

// busiest returns the seconds that the busiest link needs for the bytes that it carries during work. Unlike the time
// that work takes, that depends little on what else this machine does.
func (n *network) busiest(work func() error) (seconds float64, err error) {
	before, err := n.carried()
	if err != nil {
		return 0, err
	}
	if err := work(); err != nil {
		return 0, err
	}
	after, err := n.carried()
	for i := range after {
		seconds = max(seconds, (after[i]-before[i])*8/1e6/float64(n.o.mbit))
	}
	return seconds, err
}

func (n *network) close() error {
	var errs []error
	for _, m := range n.nodes {
		m.kill()
		errs = append(errs, commands(context.Background(), "ip link delete "+m.name, "ip netns delete "+m.namespace))
	}
	if !n.o.keep {
		errs = append(errs, os.RemoveAll(n.dir))
	}
	return errors.Join(errs...)
}

// until tries until there is no error, for five minutes.
func (n *network) until(try func() error) error {
	for end := time.Now().Add(5 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) || n.ctx.Err() != nil {
			return err
		}
	}
}

// command is one that runs on the machine.
func (m *node) command(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=/run/netns/" + m.namespace}, args...)...)
}

// serve starts the machine's server, which writes to the file log in its directory.
func (m *node) serve(ctx context.Context, env []string, args ...string) error {
	log, err := os.Create(filepath.Join(m.dir, "log"))
	if err != nil {
		return err
	}
	cmd := m.command(ctx, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), log, log
	if err = cmd.Start(); err == nil {
		m.server = cmd
	}
	return errors.Join(err, log.Close())
}

func (m *node) kill() {
	if m.server != nil {
		_ = m.server.Process.Kill() // it may have ended
		_ = m.server.Wait()
		m.server = nil
	}
}

// commands runs command lines whose words have no spaces, until one fails.
func commands(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		words := strings.Fields(line)
		if _, err := output(exec.CommandContext(ctx, words[0], words[1:]...)); err != nil {
			return err
		}
	}
	return nil
}

// output is what a command prints. An error includes its complaints.
func output(cmd *exec.Cmd) (string, error) {
	var complaints strings.Builder
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %s\n%s%s", strings.Join(cmd.Args, " "), err.Error(), out, &complaints)
	}
	return strings.TrimSpace(string(out)), nil
}
