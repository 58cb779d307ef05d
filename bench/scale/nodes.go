package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// node is one of a cluster whose addresses are on this machine alone.
type node struct {
	o             *options
	name, address string
	cmd           *exec.Cmd // nil: it does not run
}

func (n *node) data() string           { return n.o.dir + "/" + n.name }
func (n *node) config() string         { return n.data() + ".toml" }
func (n *node) client() *client.Client { return client.Dial("", "", n.data()) }

// pids are its server, and those of its parts in groups.
func (n *node) pids() []int {
	if n.cmd == nil {
		return nil
	}
	return append([]int{n.cmd.Process.Pid}, children(n.cmd.Process.Pid)...)
}

// command runs the program on the node.
func (n *node) command(ctx context.Context, args ...string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, n.o.strake, append(args, "--json", "--data", n.data())...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("strake %v on %s: %s%s", args[:2], n.name, out, exit.Stderr)
	}
	return out, err
}

// start starts its server, whose log is beside the data directory.
func (n *node) start() error {
	log, err := os.OpenFile(n.data()+".log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	cmd := exec.Command(n.o.strake, append([]string{"serve", "--data", n.data(), "--config", n.config()}, n.o.serve...)...)
	cmd.Stderr = log
	if err = cmd.Start(); err == nil {
		n.cmd = cmd
	}
	return errors.Join(err, log.Close())
}

// crash ends all processes of a node at once.
func (s *server) crash(n *node) (err error) {
	pids := n.pids()
	s.ended += computed(pids)
	for _, pid := range pids {
		if kerr := syscall.Kill(pid, syscall.SIGKILL); !errors.Is(kerr, syscall.ESRCH) {
			err = errors.Join(err, kerr)
		}
	}
	if n.cmd != nil {
		_ = n.cmd.Wait() // it was killed
	}
	n.cmd = nil
	return err
}

func (s *server) stopNodes() (err error) {
	for _, n := range s.nodes {
		err = errors.Join(err, s.crash(n))
	}
	return err
}

// until tries until there is no error, for five minutes.
func until(ctx context.Context, try func() error) error {
	for end := time.Now().Add(5 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
	}
}

// insist gives the first node a command, until it is ready for that.
func (s *server) insist(ctx context.Context, args ...string) (out []byte, err error) {
	err = until(ctx, func() (err error) {
		out, err = s.nodes[0].command(ctx, args...)
		return err
	})
	return out, err
}

// found makes a cluster of three nodes that keep the metadata, with its groups.
func (s *server) found(ctx context.Context) error {
	if err := os.MkdirAll(s.o.dir, 0o755); err != nil {
		return err
	}
	for i := 1; i <= 3; i++ {
		if err := s.join(ctx, &node{o: s.o, name: fmt.Sprint("n", i), address: fmt.Sprintf("127.0.8.%d:7425", i)}); err != nil {
			return err
		}
	}
	s.client = s.nodes[0].client()
	commands := [][]string{{"policy", "set", "/", "copies=hot:2"}, {"cluster", "voters", "n1", "n2", "n3"}}
	for range s.o.groups - 1 {
		commands = append(commands, []string{"cluster", "group", "add"})
	}
	for _, args := range commands {
		if _, err := s.insist(ctx, args...); err != nil {
			return err
		}
	}
	return s.well(ctx)
}

// join starts a new node of the cluster.
func (s *server) join(ctx context.Context, n *node) error {
	config := fmt.Sprintf("[cluster]\nname = %q\nlisten = %[2]q\naddress = %[2]q\n", n.name, n.address)
	for _, door := range []string{"rest", "s3", "webdav", "nfs"} {
		config += "[" + door + "]\nlisten = \"off\"\n"
	}
	if err := os.WriteFile(n.config(), []byte(config), 0o600); err != nil {
		return err
	}
	if s.nodes = append(s.nodes, n); len(s.nodes) == 1 {
		if err := n.start(); err != nil {
			return err
		}
		_, err := s.insist(ctx, "cluster", "init")
		return err
	}
	var invited struct{ Invite string }
	out, err := s.insist(ctx, "cluster", "invite", "--address", s.nodes[0].address)
	if err == nil {
		err = json.Unmarshal(out, &invited)
	}
	if err == nil {
		_, err = n.command(ctx, "cluster", "join", "--config", n.config(), invited.Invite)
	}
	if err != nil {
		return err
	}
	return n.start()
}

// well waits until all nodes have the metadata, and all groups are online.
func (s *server) well(ctx context.Context) error {
	return until(ctx, func() error {
		c, err := client.Call[api.Cluster](ctx, s.client, "GET", "/v1/cluster", nil)
		for i := range c.Nodes {
			if n := &c.Nodes[i]; !n.Voter || n.State != "online" {
				return fmt.Errorf("node %s is %s", n.Name, n.State)
			}
		}
		l, gerr := client.Call[api.ClusterGroups](ctx, s.client, "GET", "/v1/cluster/groups", nil)
		for _, g := range l.Groups {
			if g.State != "online" {
				return fmt.Errorf("group %d is %s: %s", g.GroupID, g.State, g.Note)
			}
		}
		return errors.Join(err, gerr)
	})
}
