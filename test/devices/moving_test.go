package devices

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// connection is that part of strake status --json.
type connection struct {
	Connected, Mounted, Saved bool
	Server, User              string
}

// status checks what strake status says of the connection, and its exit code.
func (m *machine) status(code int, want connection) {
	m.Helper()
	cmd := m.Command(m.strake, "status", "--json")
	out, _ := cmd.Output() // the exit code is checked below
	var got struct{ Connection connection }
	if err := json.Unmarshal(out, &got); err != nil || got.Connection != want || cmd.ProcessState.ExitCode() != code {
		m.Fatalf("strake status: %v, want exit code %d and %+v:\n%s", cmd.ProcessState, code, want, out)
	}
}

// link joins two machines by a cable that carries no multicast. The end of peer stays down.
func (m *machine) link(name, address string, peer *machine, peerAddress string) {
	m.IP("link add "+name+" type veth peer name "+name+" netns "+peer.Netns.Name, "addr add "+address+" dev "+name, "link set "+name+" multicast off up")
	peer.IP("addr add "+peerAddress+" dev "+name, "link set "+name+" multicast off")
}

func TestMovingBetweenNetworks(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	harness.FUSE(t)
	t.Parallel()
	strake := harness.Program(t)
	nas, laptop := newMachine(t, strake), newMachine(t, strake)
	nas.link("lan", "10.98.0.1/24", laptop, "10.98.0.2/24")
	laptop.IP("link set lan up")
	harness.Serve(t, nas.Command(strake, "serve"))
	nas.run("", "network", "open")
	nas.addPerson("Anna")
	dir := laptop.Path("Strake")
	t.Cleanup(func() { _ = laptop.Command(strake, "umount", "--force", dir).Run() })
	laptop.run("", "connect", "--no-login", nas.code().Code, "10.98.0.1")
	at := func(host string) connection { return connection{true, true, true, "https://" + host + ":7420", "anna"} }
	save := func(name string) {
		t.Helper()
		harness.Eventually(t, "the mount saves "+name, func() error {
			return laptop.Command("dd", "if=/dev/zero", "count=1", "conv=fsync", "of="+filepath.Join(dir, "home/anna", name)).Run()
		})
		nas.run("", "stat", "/home/anna/"+name)
	}
	save("home")
	laptop.status(0, at("10.98.0.1"))
	laptop.run("everything is saved", "status", "--check")

	nas.link("vpn", "100.64.0.1/24", laptop, "100.64.0.2/24")
	harness.Until(t, "the mount has learned the new address", func() bool {
		saved, err := os.ReadFile(laptop.Path(".config/strake/connection.json"))
		return err == nil && strings.Contains(string(saved), "100.64.0.1")
	})
	laptop.IP("link set lan down", "link set vpn up")
	save("away")
	laptop.status(0, at("100.64.0.1"))
	laptop.IP("link set vpn down", "link set lan up")
	save("back")

	// The server moves while the laptop has no network.
	laptop.IP("link set lan down")
	nas.IP("link del lan", "link del vpn")
	nas.link("new", "10.99.0.1/24", laptop, "10.99.0.2/24")
	laptop.IP("link set new up")
	away := at("10.98.0.1")
	away.Connected = false
	laptop.status(1, away)
	laptop.run("10.99.0.1", "connect", "--server", "10.99.0.1")
	save("moved")
	if out := nas.run("10.99.0.1", "status"); strings.Contains(out, "10.98.0.1") {
		t.Errorf("status shows the old address:\n%s", out)
	}

	laptop.run("", "umount", dir)
	unmounted := at("10.99.0.1")
	unmounted.Mounted = false
	laptop.status(3, unmounted)
}
