package vm

import (
	"fmt"
	"net"
	"os/exec"
	"sync"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// Server is the address of this machine in a Net. Clients call it "server", too.
const Server = "10.9.0.1"

// Net is a network of its own, with this machine and virtual ones in it. Nothing else
// reaches it, and nothing goes out of it. Safe for concurrent use.
type Net struct {
	t    testing.TB
	ns   *harness.Netns
	root string // files for machines

	mu   sync.Mutex
	last int // machine; guarded by mu
}

// New makes a network until the end of the test. Where no machine can run, the test is
// skipped; where tools/needs could prepare one, it fails.
func New(t testing.TB) *Net {
	t.Helper()
	n := &Net{t: t, root: find(t), last: 1, ns: harness.NewNetns(t)}
	n.ns.IP("link add br0 type bridge", "addr add "+Server+"/24 dev br0", "link set br0 up")
	return n
}

// Command is a command of this machine that has no other network. Servers run in it.
func (n *Net) Command(name string, args ...string) *exec.Cmd {
	return n.ns.Command(name, args...)
}

// Listen opens a free TCP port of Server until the test ends, so that machines can call the test.
func (n *Net) Listen() *net.TCPListener {
	n.t.Helper()
	var l *net.TCPListener
	if err := n.ns.Do(func() (err error) {
		l, err = net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(Server)})
		return err
	}); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = l.Close() })
	return l
}

// join gives the network a new machine, and says which device and address are its own.
func (n *Net) join() (device, address string) {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last++
	device, address = fmt.Sprintf("tap%d", n.last), fmt.Sprintf("10.9.0.%d", n.last)
	n.ns.IP("tuntap add "+device+" mode tap", "link set "+device+" master br0 up")
	return device, address
}
