package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/ditto"
)

// TestVotersTryTheirStart: a voter that could not start a term does not count, and one that has lost its password gets it again.
func TestVotersTryTheirStart(t *testing.T) {
	const auditLog = "audit.log"
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	if n.group != 0 {
		t.Skip("only group 0 has an audit log")
	}
	leader, _ := n.home(all...)
	followers := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == leader })
	leader.safe()

	leader.run("token", "create", "audited", "--role", "read")
	hasEvent := func(m *machine) bool {
		text, _ := os.ReadFile(filepath.Join(m.data, auditLog))
		return strings.Contains(string(text), "audited")
	}
	if !slices.ContainsFunc(followers, hasEvent) {
		t.Error("a command has returned before another voter had its audit event")
	}

	for _, m := range followers {
		path := filepath.Join(m.data, auditLog)
		n.until("the audit log is a directory", func() string { // a late copy may create the file again
			if err := errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700)); err != nil {
				return err.Error()
			}
			return ""
		})
	}
	v, code := leader.check()
	stops := func(l api.ClusterLoss) bool { return l.Name == leader.host && l.CausesOutage }
	if code != "1" || !slices.ContainsFunc(v.Losses, stops) || !slices.ContainsFunc(v.Findings, func(f api.ClusterFinding) bool { return f.Kind == "voter_cannot_lead" }) {
		t.Errorf("the check exits with %s: %+v", code, v)
	}
	leader.refused("cannot open its audit log", "cluster", "move", followers[0].host)
	if r, _ := leader.drill("--without", leader.host); !strings.Contains(r.Fault, "could not become the leader") {
		t.Errorf("the drill: %+v", r)
	}
	for _, m := range followers {
		if err := os.Remove(filepath.Join(m.data, auditLog)); err != nil {
			t.Fatal(err)
		}
	}
	if r, _ := leader.drill("--without", leader.host); !r.OK {
		t.Errorf("the second drill: %+v", r)
	}
	leader.safe()

	password := filepath.Join(followers[0].data, "password")
	if err := errors.Join(os.Remove(password), os.Remove(password+ditto.Suffix)); err != nil {
		t.Fatal(err)
	}
	n.until("the voter has its password again", func() string {
		if _, err := os.Stat(password); err != nil {
			return err.Error()
		}
		return ""
	})

	blocked := n.file(1)
	followers[1].stop()
	followers[1].config(door + "[fuse]\nmount = \"" + blocked + "/mnt\"\n")
	followers[1].start()
	leader.prints(followers[1].host+" cannot mount "+blocked, "status")
}
