package harness

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Netns is a network namespace that lasts until the test ends. It reaches only what the test connects to it.
type Netns struct {
	Name string // as ip-netns(8) knows it

	t testing.TB
}

// NewNetns returns a namespace that has only its loopback interface. It needs Linux and root.
func NewNetns(t testing.TB) *Netns {
	t.Helper()
	Root(t)
	Tool(t, "ip")
	Tool(t, "nsenter")
	n := &Netns{Name: "strake-" + strings.ToLower(rand.Text()[:8]), t: t}
	if out, err := exec.Command("ip", "netns", "add", n.Name).CombinedOutput(); err != nil {
		Missing(t, fmt.Sprintf("a network namespace (%s)", bytes.TrimSpace(out)))
	}
	t.TempDir() // so that the test's directories are removed after the processes that write to them
	t.Cleanup(func() {
		Eventually(t, "no process is left in the network namespace", n.killAll)
		n.ip("netns delete " + n.Name)
	})
	n.IP("link set lo up")
	return n
}

func (n *Netns) path() string { return "/run/netns/" + n.Name }

// killAll kills the other processes in the namespace, and returns nil if there were none. The server of a metadata
// group, for one, outlives a killed parent by some seconds.
func (n *Netns) killAll() error {
	ns, err := os.Stat(n.path())
	if err != nil {
		return err
	}
	links, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is valid
	for _, link := range links {
		pid, _ := strconv.Atoi(strings.Split(link, "/")[2])
		if in, statErr := os.Stat(link); statErr == nil && os.SameFile(in, ns) && pid != os.Getpid() {
			err = fmt.Errorf("process %d is still there", pid)
			if p, findErr := os.FindProcess(pid); findErr == nil {
				_, _ = p.Kill(), p.Release() // it may have just ended
			}
		}
	}
	return err
}

func (n *Netns) ip(command string) {
	n.t.Helper()
	if out, err := exec.Command("ip", strings.Fields(command)...).CombinedOutput(); err != nil {
		n.t.Fatalf("ip %s: %v: %s", command, err, out)
	}
}

// IP runs commands of ip(8) in the namespace, which must succeed.
func (n *Netns) IP(commands ...string) {
	n.t.Helper()
	for _, c := range commands {
		n.ip("-n " + n.Name + " " + c)
	}
}

// Connect joins n and peer by a cable. Each gets an interface eth0 with its address, in a /24 network.
func (n *Netns) Connect(address string, peer *Netns, peerAddress string) {
	n.t.Helper()
	n.IP("link add eth0 type veth peer name eth0 netns "+peer.Name, "addr add "+address+"/24 dev eth0", "link set eth0 up")
	peer.IP("addr add "+peerAddress+"/24 dev eth0", "link set eth0 up")
}

// Command is exec.Command for a program that runs in the namespace. The process is the program itself, so it gets signals.
func (n *Netns) Command(program string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", n.enterArgs(program, args)...)
}

// CommandContext is Command with a context, as in exec.CommandContext.
func (n *Netns) CommandContext(ctx context.Context, program string, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", n.enterArgs(program, args)...)
}

func (n *Netns) enterArgs(program string, args []string) []string {
	return append([]string{"--net=" + n.path(), "--", program}, args...)
}
