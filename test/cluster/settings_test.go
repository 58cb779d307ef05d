package cluster

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// TestSharedSettings: the first server's doors are those of every node, a change holds on all of them at once or
// on none, and one authority serves through a failover.
func TestSharedSettings(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one, two, three, client := all[0], all[1], all[2], n.machine()
	one.config("[rest]\nlisten = \"0.0.0.0:7420\"\n[s3]\nlisten = \"0.0.0.0:7421\"\n[webdav]\nlisten = \"" + one.address + ":7422\"\n")
	one.start()
	one.run("cluster", "init")
	two.join(one)
	three.join(one)
	n.voters(3, all...)
	one.prints("hot:2", "volume", "show", "main", "--json")
	everywhere := func(what, scheme, port, says string, args ...string) {
		t.Helper()
		for _, m := range all {
			if out, err := client.curl(append(args, scheme+"://"+m.address+port)...); !m.away && !strings.Contains(out, says) {
				t.Fatalf("%s, at %s: %q, %v", what, m.host, out, err)
			}
		}
	}
	everywhere("S3 after init, join, join", "http", ":7421/", "ListAllMyBucketsResult")
	mount := filepath.Join(t.TempDir(), "files")
	two.run("mount", mount)
	t.Cleanup(func() { _ = exec.Command("umount", "-l", mount).Run() })
	w := newAppender(t, filepath.Join(mount, "log"))
	endAppender := sync.OnceFunc(w.end) // also after a failure: it would wait for ever once the servers are gone
	t.Cleanup(endAppender)
	w.reach(5)

	// The address that only n1 has is not shared, and that is said until it is put right.
	const differs = "the nodes differ in webdav.listen"
	for _, command := range [][]string{{"status"}, {"cluster", "check"}} {
		if out, failure := two.try(command...); !strings.Contains(strings.ToLower(out), differs) {
			t.Errorf("%v: %s%s", command, out, failure)
		}
	}
	two.refused("node n2 cannot use these settings", "config", "set", "webdav.listen="+one.address+":7422")
	two.refused("node n3 cannot use these settings: webdav.listen=0.0.0.0:7425", "config", "set", "webdav.listen=0.0.0.0:7425", "tls.mode=own")
	everywhere("S3 after a refused change", "http", ":7421/", "ListAllMyBucketsResult")
	if out := three.run("config", "set", "webdav.listen=0.0.0.0:7422", "tls.mode=own"); !strings.Contains(out, "n1 keeps its own value of webdav.listen") {
		t.Error(out)
	}
	ca := filepath.Join(t.TempDir(), "ca.pem")
	client.fetch("-k", "-o", ca, "https://"+three.address+":7420/v1/ca.pem")
	everywhere("S3 with TLS", "https", ":7421/", "ListAllMyBucketsResult", "--cacert", ca)
	everywhere("the new door", "https", ":7422/", "WebDAV client", "--cacert", ca)
	if out, _ := two.try("status"); strings.Contains(out, "differ") {
		t.Error(out)
	}
	if out := two.run("config", "show"); !strings.Contains(out, "s3.listen = 0.0.0.0:7421  # shared") {
		t.Error(out)
	}
	w.reach(5)

	// A node that misses a change gets it when it is back.
	leader, _ := n.home(all...)
	leader.kill()
	leader.away = true
	next, _ := n.home(all...)
	everywhere("S3 after a failover", "https", ":7421/", "ListAllMyBucketsResult", "--cacert", ca)
	if out := next.run("config", "set", "tls.names=files.example.org"); !strings.Contains(out, "node "+leader.host+" did not answer") {
		t.Error(out)
	}
	client.fetch("--cacert", ca, "-o", ca+".extended", "https://"+next.address+":7420/v1/ca.pem") // it permits the new name
	ca += ".extended"
	leader.start()
	leader.away = false
	for _, m := range all {
		n.until(m.host+" has the shared name", func() string {
			if out, err := client.curl("--cacert", ca, "--connect-to", "::"+m.address+":7420", "https://files.example.org/readyz"); out != "ready\n" {
				return fmt.Sprint(out, err)
			}
			return ""
		})
	}
	w.reach(5)
	endAppender()
	w.check(next.run("cat", "/log"))
	two.run("umount", mount)

	// Without a leader a node starts with its doors, and says that it cannot serve.
	for _, m := range all {
		m.kill()
	}
	three.start()
	if out := three.run("config", "show"); !strings.Contains(out, "tls.mode = own  # shared") {
		t.Error(out)
	}
	if out, _ := three.curl("--unix-socket", filepath.Join(three.data, "run", "strake.sock"), "http://node/readyz"); !strings.Contains(out, "not ready") {
		t.Errorf("a node without a leader: %s", out)
	}
}
