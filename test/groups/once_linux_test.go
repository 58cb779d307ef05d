package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
)

// TestGroupsAreReportedAsOne has all data in group 1, and asks without --group.
func TestGroupsAreReportedAsOne(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full", "full")
	n := c.nodes[0]
	c.run(n, "cluster", "group", "create")
	g := c.awaitGroup("is ready", func(g api.ClusterGroup) bool { return g.Note == "" })
	c.run(n, "volume", "create", "far", "--group", "1")
	data, file := make([]byte, 4<<20), filepath.Join(c.dir, "file")
	rand.Read(data)
	c.ok(os.WriteFile(file, data, 0o600))

	t.Log("top and trace show its calls")
	var activity api.Activity
	c.ok(c.call(&activity, "GET", "/v1/admin/activity", nil))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	seen := errors.New("seen")
	if err := client.Follow(ctx, client.Dial("", "", n.data), "GET", "/v1/admin/trace", api.TraceReq{Volume: "far"}, func(e api.TraceEvent) error {
		if e.Began {
			c.run(n, "put", file, "/file", "--volume", "far")
		} else if e.Volume == "far" {
			return seen
		}
		return nil
	}); !errors.Is(err, seen) {
		t.Fatal(err)
	}
	harness.Eventually(t, "top lists a file of group 1", func() error {
		c.run(n, "ls", "/", "--volume", "far")
		c.ok(c.call(&activity, "GET", "/v1/admin/activity", api.ActivityReq{Seconds: 30}))
		if !slices.ContainsFunc(activity.Files, func(f api.FileRate) bool { return f.Volume == "far" }) || activity.GroupErrors != "" {
			return fmt.Errorf("%+v", activity)
		}
		return nil
	})

	t.Log("its data is counted")
	c.run(n, "debug", "quiesce")
	var pending api.PendingList
	var durability api.Durability
	var drives api.Drives
	c.ok(c.call(&pending, "GET", "/v1/admin/pending", nil))
	c.ok(c.call(&drives, "GET", "/v1/admin/drives", nil))
	c.ok(c.call(&durability, "GET", "/v1/admin/durability", api.DurabilityReq{SiteLoss: new(0.0)}))
	stored := pending.Redundancy.Stored.Bytes
	if stored < int64(len(data)) || len(durability.Policies) != 1 || durability.Policies[0].Bytes < int64(len(data)) {
		t.Errorf("%d bytes are stored, with %+v", stored, durability.Policies)
	}
	if loss := durability.Chance.Loss; loss == nil || *loss == 0 {
		t.Errorf("two disks may fail, but the chance of loss is %+v", durability.Chance)
	}
	var listed int64
	for _, d := range drives.Drives {
		for page, after := (api.Replicas{More: true}), ""; page.More; {
			page = api.Replicas{}
			c.ok(c.call(&page, "GET", "/v1/admin/drives/replicas", api.ReplicasReq{Name: d.Name, After: after, Limit: 1}))
			for _, r := range page.Replicas {
				listed, after = listed+r.Bytes, r.Segment
			}
		}
	}
	if listed < 2*int64(len(data)) {
		t.Errorf("the drives list replicas of %d bytes", listed)
	}

	t.Log("its events reach the one list and the one audit log, once")
	c.run(n, "snapshot", "create", "once", "--volume", "far")
	c.run(n, "job", "start", "scrub", "deep", "--group", "1")
	c.run(n, "debug", "quiesce")
	if out := c.run(n, "notice", "list"); strings.Count(out, "Group 1: A deep scrub") == 0 || strings.Contains(out, "Group 1: The server") {
		t.Errorf("the notices are:\n%s", out)
	}
	if out := c.run(n, "audit"); strings.Count(out, "(group 1)") != 1 || strings.Count(out, "/v1/admin/snapshots") != 1 || strings.Contains(out, "groups/events") {
		t.Errorf("the audit log is:\n%s", out)
	}
	for _, n := range c.nodes {
		dir := datadir.Layout{Path: n.data}.Group(1)
		for _, path := range []string{dir.Notices(), dir.Audit()} {
			if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("group 1 keeps %s: %v", path, err)
			}
		}
	}

	t.Log("metrics and advice name its volume as users do")
	var metrics strings.Builder
	c.ok(client.Dial("", "", c.leader().data).Download(t.Context(), "/metrics", nil, &metrics))
	for _, series := range []string{`volume_used_bytes{group="1",volume="far"}`, `unrepaired_parts{group="1"} 0`, "unrepaired_parts 0"} {
		if !strings.Contains(metrics.String(), series) {
			t.Errorf("the metrics lack %s", series)
		}
	}
	if out := c.run(n, "policy", "set", "/", "copies=hot:1", "--volume", "far"); strings.Count(out, "(job ") != strings.Count(out, "(job 100000") {
		t.Errorf("the job has a number of group 0:\n%s", out)
	}
	harness.Eventually(t, "the check advises a command that works", func() error {
		if out, _ := c.try(n, "cluster", "check"); !strings.Contains(out, "--volume far'") || strings.Contains(out, "need --group") {
			return errors.New(out)
		}
		return nil
	})
	if out, _ := c.try(n, "status"); strings.Contains(out, "volume far.") {
		t.Errorf("status shows an internal name:\n%s", out)
	}

	t.Log("a new leader raises no alarm, and is not ready without its part")
	n = c.nodes[slices.IndexFunc(c.nodes, func(o *node) bool { return o != c.leader() })]
	n.server.Kill()
	run := filepath.Dir(datadir.Layout{Path: n.data}.Group(1).Socket())
	c.ok(errors.Join(os.RemoveAll(run), os.WriteFile(run, nil, 0o600)))
	n.server = harness.Serve(t, c.serve(n))
	ready := func() error { return client.Dial("", "", n.data).Download(t.Context(), "/readyz", nil, io.Discard) }
	harness.Eventually(t, "it leads", func() error { _, err := c.try(n, "cluster", "move", n.name); return err })
	harness.Eventually(t, "it is not ready", func() error {
		if err := ready(); err == nil || !strings.Contains(err.Error(), "its part in group 1") {
			return fmt.Errorf("/readyz: %w", err)
		}
		return nil
	})
	c.ok(os.Remove(run))
	harness.Eventually(t, "it is ready", ready)
	if out := c.run(n, "notice", "list"); strings.Contains(out, "not asked yet") {
		t.Errorf("the notices are:\n%s", out)
	}

	t.Log("a group that is down everywhere takes no node out of service")
	n = c.leader()
	c.named("n4").server.Kill()
	c.named(g.Voters[slices.IndexFunc(g.Voters, func(v string) bool { return v != n.name && v != "n4" })]).server.Kill()
	harness.Eventually(t, "top names the missing group, and the nodes are ready", func() error {
		if err := c.call(&activity, "GET", "/v1/admin/activity", nil); err != nil || !strings.Contains(activity.GroupErrors, "group 1") {
			return fmt.Errorf("%q: %w", activity.GroupErrors, err)
		}
		for _, n := range slices.Concat(c.nodes, c.nodes) { // the first probe may get an older verdict
			if !n.server.Exited() {
				resp, err := client.Dial("", "", n.data).Do(t.Context(), http.MethodGet, "/readyz", nil, nil, nil)
				if err != nil {
					return err
				}
				resp.Body.Close()
			}
		}
		return nil
	})
}

// TestStatusLacksGroup: status must not vouch for the copies of a group that it could not ask.
func TestStatusLacksGroup(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full")
	c.run(c.nodes[0], "cluster", "group", "create")
	c.awaitGroup("is ready", func(g api.ClusterGroup) bool { return g.Note == "" })
	var status api.Status
	harness.Until(t, "all copies are counted", func() bool {
		return c.call(&status, "GET", "/v1/status", nil) == nil && status.Redundancy.State == api.RedundancyFull
	})

	leader := c.leader()
	for _, n := range c.nodes { // group 1 loses its majority, and group 0 keeps it
		if n == leader {
			continue
		}
		c.ok(n.server.Stop())
		run := filepath.Dir(datadir.Layout{Path: n.data}.Group(1).Socket())
		c.ok(errors.Join(os.RemoveAll(run), os.WriteFile(run, nil, 0o600)))
		n.server = harness.Serve(t, c.serve(n))
	}
	harness.Eventually(t, "status says that not all copies are counted", func() error {
		if err := c.call(&status, "GET", "/v1/status", nil); err != nil {
			return err
		}
		if status.Redundancy.State != api.RedundancyCounting {
			return fmt.Errorf("redundancy is %q, with the problems %q", status.Redundancy.State, status.Problems)
		}
		return nil
	})
}
