package cluster

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// TestDiskIsFreed: a client has a disk alone, by way of a node that is cut off then. It can have the disk again by way of
// another, long before TCP gives the old connection up.
func TestDiskIsFreed(t *testing.T) {
	harness.Tool(t, "qemu-io")
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	client := n.machine()
	for _, m := range all {
		m.config(door + "[nbd]\nlisten = \"0.0.0.0:10809\"\n")
	}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)
	home.run("device", "create", "disk", "1GiB")
	way := all[0]
	if way == home {
		way = all[1]
	}
	use := func(m *machine, more ...string) *exec.Cmd {
		return client.outside(t.Context(), "qemu-io", append([]string{"-f", "raw", "-c", "write -f 0 4k"}, append(more, "nbd://"+m.address+":10809/disk:exclusive")...)...)
	}

	holds := use(way, "-c", "sleep 600000")
	if err := holds.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = holds.Process.Kill()
		_ = holds.Wait()
	})
	home.prints("nbd", "lock", "list") // a probe that came first could have the holder refused
	n.until("the client has the disk", func() string {
		if out, err := use(home).CombinedOutput(); err == nil || !strings.Contains(string(out), "in use") {
			return string(out)
		}
		return ""
	})
	n.bridge.IP("link set " + way.host + " down")
	n.until("the disk is free", func() string {
		if out, err := use(home).CombinedOutput(); err != nil {
			return string(out)
		}
		return ""
	})
}
