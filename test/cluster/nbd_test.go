package cluster

import (
	"bufio"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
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

// TestQEMUFollowsFailures: QEMU has an unflushed write at a virtual address when something fails. Its next flush succeeds only
// if the write is there, and must succeed if its own node has survived.
func TestQEMUFollowsFailures(t *testing.T) {
	harness.NightlyOnly(t)
	harness.Tool(t, "qemu-io")
	const virtual = "10.20.0.200"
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

	for _, failure := range []string{"leader", "node", "session"} {
		leader := n.voters(3, all...)
		others := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == leader })
		at, next := others[0], others[1]
		leader.run("nbd", "create", failure, "1GiB", "--exclusive")
		at.ns.IP("addr add " + virtual + "/32 dev eth0")
		client.ns.IP("neigh flush all")
		guest := client.outside(t.Context(), "qemu-io", "-t", "writeback", "--image-opts",
			"driver=nbd,server.type=inet,server.host="+virtual+",server.port=10809,reconnect-delay=120,export="+failure)
		in, errIn := guest.StdinPipe()
		out, errOut := guest.StdoutPipe()
		if err := errors.Join(errIn, errOut, guest.Start()); err != nil {
			t.Fatal(err)
		}
		replies := bufio.NewScanner(out)
		write := func(command string) {
			fmt.Fprintln(in, command)
			if !replies.Scan() || !strings.Contains(replies.Text(), "wrote") || !replies.Scan() {
				t.Fatalf("%s: %s: %s", failure, command, replies.Text())
			}
		}
		write("write -P 7 0 4M")

		repair := at.start
		switch failure {
		case "leader":
			leader.kill()
			repair, next = leader.start, at
		case "node":
			at.kill()
		case "session":
			n.bridge.IP("link set " + at.host + " down")
			repair = func() { n.bridge.IP("link set " + at.host + " up") }
		}
		if next != at {
			at.ns.IP("addr del " + virtual + "/32 dev eth0")
			next.ns.IP("addr add " + virtual + "/32 dev eth0")
			client.ns.IP("neigh flush all")
		}
		write("write -P 8 8M 4k")
		next.refused("is in use", "rm", "/.nbd/"+failure)
		fmt.Fprintln(in, "flush")
		_ = in.Close()
		flushErr := guest.Wait()
		read := client.outside(t.Context(), "qemu-io", "-r", "-f", "raw", "-c", "read -P 7 0 4M", "nbd://"+virtual+"/"+failure)
		said, readErr := read.CombinedOutput()
		t.Logf("%s: flush: %v; read: %v", failure, flushErr, readErr)
		if flushErr == nil && readErr != nil || flushErr != nil && next == at {
			t.Errorf("%s: the flush returned %v, and the disk has: %s", failure, flushErr, said)
		}
		next.ns.IP("addr del " + virtual + "/32 dev eth0")
		repair()
	}
	// The node that was cut off must not deliver its old writes later as a conflict copy.
	leader := n.voters(3, all...)
	for _, m := range all {
		n.until(m.host+" serves disks", func() string {
			read := client.outside(t.Context(), "qemu-io", "-r", "-f", "raw", "-c", "read -P 8 8M 4k", "nbd://"+m.address+"/session")
			if out, err := read.CombinedOutput(); err != nil {
				return fmt.Sprint(err, string(out))
			}
			return ""
		})
	}
	if disks := told[api.Devices](leader, "nbd", "list").Devices; len(disks) != 3 {
		t.Errorf("the disks are %+v", disks)
	}
}
