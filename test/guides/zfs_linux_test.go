package guides

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

// guestShell runs the scripts that the test sends, and replies with the exit code and the output. A NUL ends each part.
const guestShell = `echo ` + vm.Server + ` nas >>/etc/hosts
exec 3<>/dev/tcp/nas/%d
while IFS= read -r -d '' script <&3; do
	bash -euo pipefail -c "$script" >/run/output 2>&1 3>&-
	printf '%%s\0%%s\0' $? "$(cat /run/output)" >&3
done`

// zfsClient is a virtual machine with the kernel's NBD driver and zfs-fuse.
type zfsClient struct {
	*vm.Machine
	t       *testing.T
	conn    net.Conn
	replies *bufio.Reader
}

// bootZFSClient boots a client. ZFS knows a machine by its host id, which has four bytes.
func bootZFSClient(t *testing.T, n *vm.Net, hostID string) *zfsClient {
	t.Helper()
	l := n.Listen()
	c := &zfsClient{t: t, Machine: n.Start(fmt.Sprintf(guestShell, l.Addr().(*net.TCPAddr).Port))}
	_ = l.SetDeadline(time.Now().Add(harness.Timeout)) // it fails only on a closed listener
	var err error
	if c.conn, err = l.Accept(); err != nil {
		output, _ := c.Wait() // skips the test where no machine boots
		t.Fatal(err, output)
	}
	t.Cleanup(func() { _ = c.conn.Close() })
	c.replies = bufio.NewReader(c.conn)
	c.run("printf " + hostID + " >/etc/hostid; modprobe fuse; mkdir /run/lock; zfs-fuse; until zpool list; do sleep 0.1; done")
	return c
}

// run runs a script that must succeed, and print each of want.
func (c *zfsClient) run(script string, want ...string) string {
	c.t.Helper()
	_ = c.conn.SetDeadline(time.Now().Add(harness.Timeout))
	_, _ = fmt.Fprint(c.conn, script, "\x00") // a broken connection also fails the reads
	code, _ := c.replies.ReadString(0)
	out, err := c.replies.ReadString(0)
	out = strings.TrimSuffix(out, "\x00")
	c.t.Logf("client$ %s\n%s", script, out)
	if err != nil {
		c.t.Errorf("the client does not answer: %v", err)
		c.Kill()
		c.Wait() // shows its console
	}
	if err != nil || code != "0\x00" {
		c.t.Fatalf("the script failed: exit code %q, %v", code, err)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			c.t.Fatalf("the script does not print %q", text)
		}
	}
	return out
}

func (c *zfsClient) scrub(block string) {
	c.t.Helper()
	c.run(block)
	c.run("until zpool status tank | grep 'scrub completed'; do sleep 0.2; done; zpool status tank", "with 0 errors", "No known data errors")
	c.run(`zpool status tank | grep -E 'nbd0 +ONLINE +0 +0 +0$'`)
}

// zfsWriter writes files without end, and records the checksum of each outside the pool once it is synced.
const zfsWriter = `: >/run/synced
for ((i = 0; ; i++)); do
	head -c 300K /dev/urandom >/run/file
	cp /run/file /tank/data/unsynced-$round-$i
	dd if=/run/file of=/tank/data/$round-$i bs=128K conv=fsync status=none
	echo "$(sha256sum </run/file | cut -c-64)  /tank/data/$round-$i" >>/run/synced
done >/dev/null 2>&1 &
until [ "$(wc -l </run/synced)" -ge 20 ]; do sleep 0.1; done`

func TestZFS(t *testing.T) {
	harness.NightlyOnly(t)
	harness.Tool(t, "zfs-fuse")
	harness.Tool(t, "nbd-client")
	n := vm.New(t)
	t.Parallel()
	p := read(t, "guides/zfs.md")
	dir := t.TempDir()
	if err := os.Symlink(harness.Shipped(t), filepath.Join(dir, "strake")); err != nil {
		t.Fatal(err)
	}
	onServer := func(script string) *exec.Cmd {
		cmd := n.Command("bash", "-ec", script)
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "STRAKE_DATA="+filepath.Join(dir, "data"))
		return cmd
	}
	nas := func(script string) {
		t.Helper()
		out, err := onServer(script).CombinedOutput()
		t.Logf("nas$ %s\n%s", script, out)
		if err != nil {
			t.Fatal(err)
		}
	}
	server := harness.Serve(t, onServer("exec strake serve"))

	nas(p.sh("Create the pool"))
	client := bootZFSClient(t, n, "1111")
	client.run(p.sh("Create the pool")+"cp /usr/bin/bash /tank/data/; zpool get version tank", " 23 ")
	scrub := p.sh("Create the pool")
	client.scrub(scrub)

	detach, attach := p.sh("Stop and start"), p.sh("Stop and start")
	release := p.sh("After a crash of the server")
	check := "cmp /usr/bin/bash /tank/data/bash\n"
	for round := range 3 {
		client.run(fmt.Sprintf("round=%d\n%s", round, zfsWriter))
		// ZFS ignores a flush that fails, and lets that fsync succeed. So the synced files are listed while the server is
		// frozen in its last state, before the client sees any error.
		if err := server.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		check += "sha256sum --check --quiet <<END\n" + client.run("cat /run/synced") + "\nEND\n"
		server.Kill()
		client.Kill()
		if err := server.Restart(onServer("exec strake serve")); err != nil {
			t.Fatal(err)
		}
		nas(release)
		client = bootZFSClient(t, n, "1111")
		client.run(attach + check)
		client.scrub(scrub)
	}

	client.run(p.sh("Snapshot and clone") + "cmp /usr/bin/bash /tank/experiment/bash")
	nas(p.sh("Snapshot and clone"))
	other := bootZFSClient(t, n, "2222")
	other.run(p.sh("Snapshot and clone") + check + "rm /tank/data/bash")
	other.scrub(scrub)
	other.run(detach)

	client.run("zpool list -H -o size tank\n"+detach, "9.94G")
	nas(p.sh("Grow the pool"))
	client.run(attach+p.sh("Grow the pool")+check, "19.9G")
	client.scrub(scrub)
}
