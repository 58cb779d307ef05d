package cluster

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/netfs"
)

// votersWithDoors starts three voters that write back only on demand.
func (n *network) votersWithDoors() []*machine {
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(doors + "[write]\nflush_age = \"1h\"\n")
	}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	return all
}

// dirtyMapping keeps a dirty mapped page of a new file until it is killed.
const dirtyMapping = `
import mmap, os, signal, sys
f = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.ftruncate(f, 6)
m = mmap.mmap(f, 6)
m[:] = b"cached"
print(flush=True)
signal.pause()
`

func TestSnapshotHasPagesOfAllMounts(t *testing.T) {
	harness.NightlyOnly(t)
	harness.Tool(t, "python3")
	n := newNetwork(t)
	all := n.votersWithDoors()
	leader := n.voters(3, all...)
	follower := all[(slices.Index(all, leader)+1)%3]
	mounts := map[string]string{"leader": leader.mountOn("main"), "follower": follower.mountOn("main"), "remote": n.machine().mount(follower, all[0])}
	for name, dir := range mounts {
		writer := exec.CommandContext(t.Context(), "python3", "-c", dirtyMapping, filepath.Join(dir, name))
		out, err := writer.StdoutPipe()
		if err == nil {
			err = writer.Start()
		}
		if err != nil || !bufio.NewScanner(out).Scan() {
			t.Fatalf("map a file on the mount of %s: %v", name, err)
		}
		t.Cleanup(func() { _ = writer.Wait() })
	}
	leader.run("snapshot", "create", "s")
	for name := range mounts {
		if got := leader.run("cat", "/.strake/snapshots/s/"+name); got != "cached" {
			t.Errorf("the snapshot has %q from the mount of %s", got, name)
		}
	}
}

// A node misses a failover while its 9P client has unsynced writes. The file is whole, or is reported.
func TestNinePNodeMissesFailover(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all, client := n.votersWithDoors(), n.machine()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	data := make([]byte, 1<<20)
	rand.Read(data)
	for _, path := range []string{"/plain", "/locked"} {
		leader := n.voters(3, all...)
		node := all[(slices.Index(all, leader)+1)%3]
		ok(netfs.NFS{Export: client.export(leader, "2049")}.Create(path, nil, true))
		f, err := netfs.NineP{Export: client.export(node, "564")}.Open(path)
		ok(err)
		if path == "/locked" {
			_, err = f.TryLock()
			ok(err)
		}
		ok(f.Pwrite(0, data))
		n.bridge.IP("link set " + node.host + " down")
		leader.kill()
		leader.start()
		stored := leader.run("cat", path) // it waits for the end of the grace period
		t.Logf("%s had %d bytes without its node", path, len(stored))
		n.bridge.IP("link set " + node.host + " up")
		_ = f.Close() // as Linux does
		arrivedOrReported := func() string {
			got := leader.run("cat", path)
			out, err := leader.command(t.Context(), "flush", "--data", leader.data).CombinedOutput()
			whole, reported := bytes.Equal([]byte(got), data), err != nil && strings.Contains(string(out), path)
			if whole && err == nil || got == stored && reported {
				t.Logf("flush: %s", out)
				return ""
			}
			return fmt.Sprintf("%d bytes; flush: %v: %s", len(got), err, out)
		}
		n.until(path+" arrives or is reported", arrivedOrReported)
		leader = n.voters(3, all...)
		leader.kill()
		leader.start()
		n.until("the next leader agrees", arrivedOrReported)
		leader.run("rm", path)
		leader.run("flush")
	}
}
