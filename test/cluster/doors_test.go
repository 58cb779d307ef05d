package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// doors has a server open every port to other machines.
const doors = `
[rest]
listen = "0.0.0.0:7420"
[s3]
listen = "0.0.0.0:7421"
[webdav]
listen = "0.0.0.0:7422"
[nfs]
listen = "0.0.0.0:2049"
portmap = "off"
[nbd]
listen = "0.0.0.0:10809"
[ninep]
listen = "0.0.0.0:564"
[[export]]
path = "/"
clients = ["10.0.0.0/8"]
squash = "none"
any_port = true
`

// TestEveryDoor: clients come to any node, whichever is the home, and stay when the home dies.
func TestEveryDoor(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine(), n.machine()}
	client := n.machine()
	one, lends := all[0], all[3]
	for _, m := range all {
		m.config(doors + nestedExport)
	}
	always := filepath.Join(t.TempDir(), "always")
	all[2].config(doors + nestedExport + "[fuse]\nmount = \"" + always + "\"\n")
	t.Cleanup(func() { _ = exec.Command("umount", "-l", always).Run() })
	one.start()
	one.run("cluster", "init", "--manual")
	for _, m := range all[1:] {
		m.join(one)
	}
	one.drives(4)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)
	token, err := os.ReadFile(filepath.Join(one.data, "token"))
	if err != nil {
		t.Fatal(err)
	}
	file := n.file(3 << 20)
	at := func(m *machine, args ...string) []string {
		return append(args, "--server", "http://"+m.address+":7420", "--token", strings.TrimSpace(string(token)))
	}
	client.run(at(lends, "put", file, "/file")...)
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		if got := client.run(at(m, "cat", "/file")...); got != string(want) {
			t.Errorf("by %s: %d bytes", m.host, len(got))
		}
		for port, says := range map[string]string{"7421": "<Code>NoSuchBucket</Code>", "7422": "over TLS only"} {
			out, err := client.outside(t.Context(), "curl", "-si", "--max-time", "10", "http://"+m.address+":"+port+"/none/file").CombinedOutput()
			if err != nil || !strings.Contains(string(out), says) {
				t.Errorf("port %s of %s: %v %s", port, m.host, err, out)
			}
		}
	}

	// Who administers a node that has the keys needs no token there; one that has none is no way in.
	two := all[1]
	if two == home {
		two = all[2]
	}
	two.holds("/file", file)
	home.serving(two)
	client.renamesExport(two, home)
	lends.refused("is not its leader", "ls", "/")
	lends.refused("is not its leader", "token", "create", "thief")

	n.until("the mount of n3's configuration is there", func() string {
		if got, err := os.ReadFile(filepath.Join(always, "file")); string(got) != string(want) {
			return fmt.Sprintf("%d bytes, %v", len(got), err)
		}
		return ""
	})

	// A mount there follows the home by itself, and reads from the node's own drives.
	dir := filepath.Join(t.TempDir(), "files")
	two.run("mount", dir)
	t.Cleanup(func() {
		_, _ = two.try("umount", "--force", dir)
		_ = exec.Command("umount", "-l", dir).Run()
	})
	one.run("policy", "set", "/", "copies=hot:4")
	one.run("put", file, "/near")
	home.whole()
	n.until("n2 reads what it has by itself", func() string {
		if out, err := exec.Command("sh", "-c", "dd iflag=direct bs=1M status=none if="+filepath.Join(dir, "near")+" | cmp - "+file).CombinedOutput(); err != nil {
			t.Fatalf("%v %s", err, out)
		}
		if n := two.counts("strake_near_read_bytes_total"); n < 1<<20 {
			return fmt.Sprint(n, " bytes")
		}
		return ""
	})
	w := newAppender(t, filepath.Join(dir, "log"))
	w.reach(20)

	// Disks and mounts of 9P at both other voters go on, whichever of them leads next.
	var stay []*attached
	for _, m := range all[:3] {
		if m != home {
			stay = append(stay, client.attach(m))
		}
	}
	stay[0].seenAt(stay[1].node)
	stay[1].seenAt(home)
	home.run("device", "create", "moves", "1GiB")
	client.followAddress(stay[0].node, stay[1].node, "moves")

	home.kill()
	home.away = true
	if got := client.run(at(two, "cat", "/file")...); got != string(want) { // who comes meanwhile waits
		t.Errorf("after the home died: %d bytes", len(got))
	}
	two.run("put", file, "/again")
	two.holds("/again", file)
	stay[0].seenAt(stay[1].node)
	stay[0].detach(stay[1].node)
	stay[1].write()
	stay[1].detach(stay[0].node)
	w.reach(20)
	home.start()
	home.away = false
	n.voters(3, all...)
	two.kill() // the mount goes on without the server beside it
	two.away = true
	w.reach(20)
	two.start()
	two.away = false
	w.reach(20)
	w.end()
	w.check(two.run("cat", "/log"))
	two.run("umount", dir)
}

// outside is a program of the system in the machine's network.
func (m *machine) outside(ctx context.Context, name string, args ...string) *exec.Cmd {
	return m.ns.CommandContext(ctx, name, args...)
}
