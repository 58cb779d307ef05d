package cluster

import (
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/vm"
)

var (
	nfs4Rounds = flag.Int("nfs4.rounds", 0, "how often TestNFS4Restarts and TestNFS4Failovers go through all their faults; 0: the short form")
	nfs4Also   = flag.String("nfs4.also", "", "further programs for these tests, of: git,postgres,fsx (which must be on the PATH)")
)

// nfs4Config has a grace period that outlasts the test's patience: only the clients' reclaims can end it.
const nfs4Config = `
[nfs]
listen = "0.0.0.0:2049"
lease = "10s"
grace = "10m"
[[export]]
path = "/"
clients = ["10.20.0.0/24"]
squash = "none"
`

// TestNFS4Restarts: programs on a kernel's NFSv4 mounts get no error, and lose neither data nor locks, when the server is
// killed or stopped.
func TestNFS4Restarts(t *testing.T) {
	n := newNetwork(t)
	one := n.machine()
	one.config(nfs4Config)
	one.start()
	k := n.kernel(one.address, one.address)
	k.goesOn("at the start", one)
	for range max(1, *nfs4Rounds) {
		one.kill()
		one.start()
		k.goesOn("killed", one)
		one.stop()
		one.start()
		k.goesOn("stopped", one)
	}
	k.end()
}

// TestNFS4Failovers is the same in a cluster. The first client mounts an address that moves between two nodes, and the second
// mounts the third node.
func TestNFS4Failovers(t *testing.T) {
	if *nfs4Rounds == 0 {
		t.Skip("it takes minutes: give -nfs4.rounds")
	}
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(nfs4Config)
	}
	other, door, third := all[0], all[1], all[2]
	other.start()
	other.run("cluster", "init")
	door.join(other)
	third.join(other)
	other.safe()
	address := func(verb string) { door.ns.IP("addr " + verb + " " + sharedAddress + "/24 dev eth0") }
	moveAddress := func() {
		address("del")
		door, other = other, door
		address("add")
		// An ARP request from the address stands for the announcement that keepalived makes.
		door.ns.IP("route replace " + kernelAddress + " dev eth0 src " + sharedAddress)
		door.ns.IP("neigh flush to " + kernelAddress)
		if out, err := door.ns.Command("bash", "-c", "echo >/dev/udp/"+kernelAddress+"/9").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	address("add")
	k := n.kernel(sharedAddress, third.address)
	k.goesOn("at the start", third)
	lead := func(m *machine) {
		third.safe()
		if leader, _ := n.home(all...); leader != m {
			leader.run("cluster", "move", m.host)
			k.goesOn("the leader moved", third)
			third.safe()
		}
	}
	for range *nfs4Rounds {
		third.safe()
		moveAddress()
		k.goesOn("the address left a node that lives", third)
		moveAddress()
		k.goesOn("the address came back", third)

		lead(other)
		other.kill()
		k.goesOn("the leader was killed, and the client's node lives", third)
		other.start()

		lead(other)
		door.kill()
		door.start()
		k.goesOn("the client's node was killed and started", third)

		lead(other)
		door.kill()
		moveAddress()
		k.goesOn("the client's node was killed, and its address moved", third)
		other.start()

		lead(door)
		door.kill()
		moveAddress()
		k.goesOn("the client's node was killed as the leader, and its address moved", third)
		other.start()
	}
	k.end()
}

const kernelAddress = "10.20.0.100"

// kernel is a virtual machine that runs TestNFS4Programs.
type kernel struct {
	*network
	vm   *vm.Machine
	conn net.Conn
}

// kernel boots a machine with two mounts. Their minor versions differ, which makes them two clients.
func (n *network) kernel(first, second string) *kernel {
	n.t.Helper()
	v := vm.New(n.t)
	for _, args := range []string{"link add cluster type veth peer name vm netns " + n.bridge.Name, "link set cluster master br0 up"} {
		if out, err := v.Command("ip", strings.Fields(args)...).CombinedOutput(); err != nil {
			n.t.Fatalf("ip %s: %v\n%s", args, err, out)
		}
	}
	n.bridge.IP("link set vm master br0 up")
	self, err := os.Executable()
	if err != nil {
		n.t.Fatal(err)
	}
	l := v.Listen()
	k := &kernel{network: n, vm: v.Start(fmt.Sprintf(`set -e
trap 'dmesg | grep NFS: || true' EXIT
ip addr add `+kernelAddress+`/24 dev vec0
mkdir -p %[1]s %[2]s
mount -t nfs -o vers=4.2,wsize=65536 %[3]s:/ %[1]s
mount -t nfs -o vers=4.1 %[4]s:/ %[2]s
PATH='%[5]s' GODEBUG=asyncpreemptoff=1 %[6]s=%[7]s %[8]s -test.run '^TestNFS4Programs$' -test.timeout 0 -nfs4.also '%[9]s'
umount %[1]s %[2]s`, firstMount, secondMount, first, second, os.Getenv("PATH")+":/usr/sbin", programsEnv, l.Addr(), self, *nfs4Also))}
	for k.conn == nil {
		if k.vm.Ended() {
			out, _ := k.vm.Wait()
			n.t.Fatalf("the machine has ended:\n%s", out)
		}
		_ = l.SetDeadline(time.Now().Add(time.Second))
		k.conn, _ = l.Accept()
	}
	return k
}

// goesOn waits until every program has made steps that began after the call, and logs the longest since the last call. Then
// a server must list the locks that are kept, and no grace period.
func (k *kernel) goesOn(after string, ask *machine) {
	k.t.Helper()
	var r progress
	_, err := k.conn.Write([]byte{0})
	if err == nil {
		err = json.NewDecoder(k.conn).Decode(&r)
	}
	if err != nil {
		out, _ := k.vm.Wait()
		k.t.Fatalf("%s: %v\n%s", after, err, out)
	}
	k.t.Logf("%s: the longest steps took %v", after, r.Longest)
	if r.Failure != "" {
		k.t.Fatalf("%s: %s\n%s", after, r.Failure, ask.run("lock", "list"))
	}
	locks := told[api.Locks](ask, "lock", "list").Locks
	has := func(path, kind string) bool {
		return slices.ContainsFunc(locks, func(l api.Lock) bool { return l.Kind == kind && (path == "" || l.Path == path) })
	}
	if has("", api.LockGrace) || !has("/kept", "") {
		k.t.Errorf("%s: the locks are %+v", after, locks)
	}
	if !has("/alone.db", api.LockDelegation) || !has("/delegated", api.LockDelegation) {
		k.t.Errorf("%s: a delegation is missing: %+v", after, locks)
	}
}

// end has the programs check what they have left.
func (k *kernel) end() {
	k.t.Helper()
	k.conn.Close()
	if out, ok := k.vm.Wait(); !ok {
		k.t.Errorf("the programs, or their kernel:\n%s", out)
	}
}
