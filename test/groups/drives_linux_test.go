package groups

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
)

func TestDrivesExistOnce(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full")
	n := c.nodes[0]
	if out := c.run(n, "cluster", "group", "create"); !strings.Contains(out, "s3.new_buckets=directories") {
		t.Errorf("there is no warning about new buckets: %s", out)
	}
	c.awaitGroup("is ready", func(g api.ClusterGroup) bool { return g.Note == "" })
	await := func(name, flags, what string, wanted func(api.Drive) bool) (d api.Drive) {
		t.Helper()
		harness.Eventually(t, "drive "+name+" "+what, func() error {
			out, err := c.try(n, strings.Fields("drive show --json "+name+" "+flags)...)
			if err == nil && (json.Unmarshal([]byte(out), &d) != nil || !wanted(d)) {
				return fmt.Errorf("it is %s", out)
			}
			return err
		})
		return d
	}
	refused := func(words string, args ...string) {
		t.Helper()
		if out, err := c.try(n, args...); err == nil || !strings.Contains(out, words) {
			t.Errorf("%v is not refused with %q: %s", args, words, out)
		}
	}
	var list api.Drives
	c.ok(c.call(&list, "GET", "/v1/admin/drives", nil))
	for _, d := range list.Drives {
		await(d.Name, "--group 1", "is the same disk", func(p api.Drive) bool { return p.Location == d.Location+"/.strake/groups/1" })
	}

	t.Log("a script that repeats each change for group 1 succeeds")
	bucket := func(name string) string {
		c.ok(os.Mkdir(filepath.Join(c.dir, name), 0o700))
		return "file://" + filepath.Join(c.dir, name)
	}
	again := func(args ...string) {
		t.Helper()
		c.run(n, args...)
		c.run(n, append(args, "--group", "1")...)
	}
	again("job", "rate", "900MiB")
	again("drive", "set", "main", "--calls", "48")
	again("drive", "add", "spare", bucket("spare"), "--tier", "warm", "--no-mirror")
	refused("another place or other settings", "drive", "add", "spare", bucket("other"), "--group", "1")
	again("drive", "evacuate", "spare")
	c.run(n, "drive", "add", "own", bucket("own"), "--tier", "warm", "--no-mirror", "--group", "1")
	if out := c.run(n, "drive", "list"); !strings.Contains(out, "only group 1 has it") {
		t.Errorf("the drive of group 1 is not marked:\n%s", out)
	}
	c.run(n, "drive", "remove", "own", "--wait", "--group", "1")
	part := *n
	part.data = filepath.Join(n.data, "groups", "1")
	for _, change := range []string{"cordon n3", "uncordon n3", "one-copy refuse", "learners --none"} {
		c.run(n, strings.Fields("cluster "+change)...)
		c.run(&part, strings.Fields("cluster "+change)...)
	}

	t.Log("group 1 uses the quota and the rate of a bucket")
	c.run(n, "drive", "add", "cloud", bucket("old"), "--tier", "cold", "--no-mirror", "--quota", "256MiB", "--rate", "2MiB")
	await("cloud", "--group 1", "is added", func(d api.Drive) bool { return d.Quota == 256<<20 })
	c.run(n, "volume", "create", "far", "--group", "1", "--policy", "copies=cold:1")
	data, file := make([]byte, 2<<20), filepath.Join(c.dir, "file")
	harness.Eventually(t, "the cluster map shows it as busy", func() error {
		rand.Read(data)
		c.ok(os.WriteFile(file, data, 0o600))
		c.run(n, "put", file, "/file", "--volume", "far")
		var m peer.Map
		text, err := os.ReadFile(datadir.Layout{Path: n.data}.ClusterMap())
		if err == nil && (json.Unmarshal(text, &m) != nil || len(m.Drives.Use[1].Writing) != 1) {
			return fmt.Errorf("it is %s", text)
		}
		return err
	})
	await("cloud", "", "has less room", func(d api.Drive) bool { return d.AvailBytes > 0 && d.AvailBytes <= 254<<20 })
	refused("/file", "drive", "remove", "cloud")

	t.Log("it follows a replacement and a removal")
	c.run(n, "drive", "set", "cloud", "--rate", "0")
	again("drive", "replace", "cloud", bucket("new"), "--wait")
	await("cloud", "--group 1", "has the data", func(d api.Drive) bool { return strings.Contains(d.Location, "/new/") && d.Segments > 0 })
	c.run(n, "drive", "remove", "n3/main", "--wait")
	if out := c.run(n, "drive", "list", "--group", "1"); strings.Contains(out, "n3/main") || strings.Contains(out, "cloud-old") {
		t.Errorf("group 1 still has a drive:\n%s", out)
	}
}
