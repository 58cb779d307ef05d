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

	"github.com/strakefs/strake/bench/rig"
)

// The switch is a bridge in this process's namespace. Clients run here, and have no limit of their own. The
// addresses are from the block for benchmarks (RFC 2544, C.2.2).
const (
	bridge        = "switch"
	clientAddress = "198.18.0.254"
)

func makeSwitch(ctx context.Context) error {
	return rig.Commands(ctx,
		"ip link add "+bridge+" type bridge",
		"ip address add "+clientAddress+"/24 dev "+bridge,
		"ip link set "+bridge+" up")
}

// network is the machines of one turn.
type network struct {
	ctx   context.Context
	o     *options
	dir   string
	nodes []*rig.Machine
}

// add connects machines to the switch, by links that are not limited yet.
func (n *network) add(count int) error {
	for i := 1; i <= count; i++ {
		name := "n" + strconv.Itoa(i)
		m := &rig.Machine{Name: name, Address: "198.18.0." + strconv.Itoa(i), Dir: filepath.Join(n.dir, name), Namespace: fmt.Sprintf("strake-scaleout-%d-%d", os.Getpid(), i)}
		if err := errors.Join(os.MkdirAll(m.Dir, 0o700), rig.Commands(n.ctx, "ip netns add "+m.Namespace)); err != nil {
			return err
		}
		n.nodes = append(n.nodes, m)
		in := "ip -n " + m.Namespace
		if err := rig.Commands(n.ctx,
			fmt.Sprintf("ip link add %s type veth peer name eth0 address 02:00:00:00:00:%02x netns %s", name, i, m.Namespace),
			"ip link set "+name+" master "+bridge+" up",
			in+" address add "+m.Address+"/24 dev eth0", in+" link set eth0 up", in+" link set lo up"); err != nil {
			return err
		}
	}
	return nil
}

// limit slows every link down, each way.
func (n *network) limit() error {
	shape := fmt.Sprintf(" root tbf rate %dmbit burst 128k latency 40ms", n.o.mbit)
	for _, m := range n.nodes {
		if err := rig.Commands(n.ctx, "tc qdisc add dev "+m.Name+shape, "tc -n "+m.Namespace+" qdisc add dev eth0"+shape); err != nil {
			return err
		}
	}
	return nil
}

// carried returns the bytes that each link has carried so far: two counts for each, one each way.
func (n *network) carried() (counts []float64, err error) {
	for _, m := range n.nodes {
		out, err := rig.Output(exec.CommandContext(n.ctx, "ip", "-json", "-stats", "link", "show", "dev", m.Name))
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
		m.Kill()
		errs = append(errs, rig.Commands(context.Background(), "ip link delete "+m.Name, "ip netns delete "+m.Namespace))
	}
	if !n.o.keep {
		errs = append(errs, os.RemoveAll(n.dir))
	}
	return errors.Join(errs...)
}
