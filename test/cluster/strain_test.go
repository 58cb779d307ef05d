package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
)

// strained forms three voters with two copies of all data, and returns the leader first. The client has the bucket /bkt.
func (n *network) strained(all []*machine) (nodes []*machine, c web) {
	harness.Tool(n.t, "curl")
	all[0].start()
	all[0].run("cluster", "init")
	all[1].join(all[0])
	all[2].join(all[0])
	all[0].drives(3)
	all[0].run("policy", "set", "/", "copies=hot:2", "trash=off")
	all[0].run("cluster", "voters", "n1", "n2", "n3")
	leader := n.voters(3, all...)
	leader.serving(all...)
	leader.run("user", "create", "ann", "--policy", "readwrite")
	key := told[api.AccessKey](leader, "access-key", "create", "ann")
	c = web{n.machine(), key.ID + ":" + key.Secret}
	c.want("200", leader, "/bkt", "-X", "PUT")
	return append([]*machine{leader}, slices.DeleteFunc(all, func(m *machine) bool { return m == leader })...), c
}

// reports waits until a problem of the status has a text, or until none has.
func (m *machine) reports(text string, want bool) {
	m.t.Helper()
	m.until(fmt.Sprintf("%q is reported: %v", text, want), func() string {
		out, failure := m.try("status")
		if !strings.Contains(out, "strake ") || strings.Contains(out, text) != want {
			return out + failure
		}
		return ""
	})
}

// TestFullCluster: while only one node has room for two copies, or too few voters for the metadata, each node refuses
// writes. Reads and deletions go on, and writes come back with the room.
func TestFullCluster(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for i, m := range all {
		mounted(t, m.data, "size=512M,mode=700")
		mounted(t, m.data+"-disk", "size="+[]string{"512M", "40M", "40M"}[i])
		m.config(doors + fmt.Sprintf("[gc]\ndelay = \"1s\"\ninterval = \"1s\"\n[[drive]]\nname = \"disk\"\npath = \"%s-disk/strake\"\nreserve = \"4MiB\"\n", m.data))
	}
	nodes, c := n.strained(all)
	leader, follower := nodes[0], nodes[1]
	dir := filepath.Join(t.TempDir(), "files")
	follower.run("mount", dir)
	t.Cleanup(func() { _ = exec.Command("umount", "-l", dir).Run() })
	upload := regexp.MustCompile(`<UploadId>(.*)</UploadId>`).FindStringSubmatch(c.want("200", follower, "/bkt/parts?uploads=", "-X", "POST"))[1]

	var files []string
	for status := "200"; status != "507"; {
		file := n.file(8 << 20)
		switch status, _ = c.s3(follower, fmt.Sprint("/bkt/", len(files)), "-T", file); status {
		case "200":
			files = append(files, file)
		case "507":
		default:
			t.Fatalf("upload %d: status %s", len(files), status)
		}
	}
	large := n.file(16 << 20) // more than two drives may have left
	refused := func() {
		t.Helper()
		for _, m := range nodes {
			c.want("507", m, "/bkt/more", "-T", large)
			c.want("507", m, "/bkt/parts?partNumber=1&uploadId="+upload, "-T", large)
			c.same(c.want("200", m, fmt.Sprint("/bkt/", len(files)-1)), files[len(files)-1])
		}
		data, _ := os.ReadFile(large)
		if err := create(filepath.Join(dir, "more"), data); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a write at a node's mount: %v", err)
		}
		if err := os.Remove(filepath.Join(dir, "more")); err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Error(err)
		}
	}
	accepted := func() {
		t.Helper()
		n.until("there is room again", func() string {
			if status, body := c.s3(follower, "/bkt/more", "-T", large); status != "200" {
				return status + body
			}
			return ""
		})
		c.same(c.want("200", leader, "/bkt/more"), large)
	}
	refused()
	for i := range len(files) - 1 {
		c.want("204", nodes[i%3], fmt.Sprint("/bkt/", i), "-X", "DELETE")
	}
	accepted()

	t.Log("the disks of the voters' metadata fill up")
	fill := func(m *machine) {
		room, err := osfs.OS{}.StatFS(m.data)
		if err == nil {
			err = m.outside(t.Context(), "fallocate", "-l", fmt.Sprint(room.Avail-room.Floor()*2/3), m.data+"/filler").Run()
		}
		if err != nil {
			t.Fatal(err)
		}
		follower.reports("voter "+m.host+" is nearly full", true)
	}
	fill(nodes[1])
	c.want("200", follower, "/bkt/small", "-T", n.file(100))
	fill(nodes[2])
	follower.reports("writes are refused", true)
	refused()
	c.want("507", follower, "/bkt/another", "-T", n.file(100))
	c.want("204", follower, "/bkt/more", "-X", "DELETE")
	if err := os.Remove(nodes[2].data + "/filler"); err != nil {
		t.Fatal(err)
	}
	accepted()
}

// throttle limits the link of a machine to 1 Mbit/s in both directions, until the result is called.
func (m *machine) throttle() (end func()) {
	tc := func(verb string, args ...string) {
		for device, ns := range map[string]*harness.Netns{m.host: m.bridge, "eth0": m.ns} {
			if out, err := ns.CommandContext(m.t.Context(), "tc", append([]string{"qdisc", verb, "dev", device, "root"}, args...)...).CombinedOutput(); err != nil {
				m.t.Skipf("this machine does not let a test slow a link down: %v %s", err, out)
			}
		}
	}
	tc("add", "tbf", "rate", "1mbit", "burst", "32k", "latency", "100ms")
	return func() { tc("del") }
}

// TestSlowNode: uploads and downloads at other nodes go around a node behind a slow link, status names it, and it is used
// again when it has recovered. A request that went over that link would take longer than the client waits.
func TestSlowNode(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(doors)
	}
	nodes, c := n.strained(all)
	leader, follower, slow := nodes[0], nodes[1], nodes[2]
	const size = 10 << 20
	for bucket, copies := range map[string]string{"/three": "hot:3", "/shards": "hot:2+1"} {
		c.want("200", leader, bucket, "-X", "PUT")
		leader.run("policy", "set", bucket, "copies="+copies)
	}
	old := n.file(2 * size)
	c.want("200", slow, "/shards/old", "-T", old) // so that node has its first half

	end := slow.throttle()
	for i, bucket := range []string{"/three", "/bkt", "/shards"} {
		file := n.file(size)
		c.want("200", nodes[(i+1)%2], bucket+"/new", "-T", file)
		c.same(c.want("200", nodes[i%2], bucket+"/new"), file)
	}
	c.same(c.want("200", follower, "/shards/old"), old)
	follower.reports("node "+slow.host+" is slow", true)
	if out := follower.run("cluster", "status"); !regexp.MustCompile(slow.host+` +voter +online, slow`).MatchString(out) || strings.Count(out, ", slow") != 1 {
		t.Errorf("cluster status:\n%s", out)
	}
	if is := leader.counts(`strake_node_slow{node="` + slow.host + `"}`); is != 1 {
		t.Errorf("the metric is %v", is)
	}
	end()
	follower.reports("is slow", false)
	leader.whole()

	t.Log("the leader's link is slow")
	end = leader.throttle()
	defer func() { end() }()
	n.until("status names the leader, and the command that moves the lead", func() string {
		// The link also drops Raft's heartbeats, so the others may elect a new leader before status names the old one.
		if elected, _ := n.home(nodes...); elected != leader {
			t.Logf("%s has lost the lead to %s, whose link is slow from now on", leader.host, elected.host)
			end()
			leader, follower = elected, leader
			follower.reports("is slow", false)
			end = leader.throttle()
		}
		c.s3(follower, "/three/last", "-T", n.file(600<<10)) // it may wait for the leader
		if out, failure := follower.try("status"); !regexp.MustCompile("the leader " + leader.host + " is slow.*'strake cluster move n").MatchString(out) {
			return out + failure
		}
		return ""
	})
}
