package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// drill runs one, and returns its result with the lost files as VOLUME:PATH.
func (m *machine) drill(args ...string) (r api.DrillResult, lost []string) {
	m.t.Helper()
	out, failure := m.try(append([]string{"drill", "--all", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.OK != (failure == "") {
		m.t.Fatalf("%s: drill %v: %v\n%s%s", m.host, args, err, out, failure)
	}
	for _, f := range r.Losses {
		lost = append(lost, f.Volume+":"+f.Path)
	}
	slices.Sort(lost)
	return r, lost
}

// TestDrill: a drill without the leader names the files, of all groups, that are lost when the leader then dies.
func TestDrill(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one := all[0]
	one.config(noWriteBack)
	one.start()
	one.run("cluster", "init", "--manual")
	file, single := n.file(2<<20), n.file(2<<20)
	one.run("put", single, "/single") // while n1 has the only drive
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("volume", "create", "safe", "--policy", "copies=hot:2")
	one.run("put", file, "/file", "--volume", "safe")
	one.run("flush", "--copies")
	password := filepath.Join(t.TempDir(), "password")
	text, err := os.ReadFile(filepath.Join(one.data, "password"))
	if err == nil {
		err = os.WriteFile(password, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"main:/single"}

	one.refused("--password-file", "drill", "--without", "machine")
	if r, lost := one.drill("--without", "n1", "--password-file", password); !slices.Equal(lost, want) || !strings.HasPrefix(r.Metadata, "restored from n2/") {
		t.Errorf("without voters: %v, %+v", lost, r)
	}

	one.run("cluster", "voters", "n1", "n2", "n3")
	leader := n.voters(3, all...)
	leader.run("cluster", "group", "add")
	n.groups(1, all...)
	leader, _ = n.home(all...)
	leader.run("volume", "create", "far", "--group", "1", "--policy", "copies=hot:2")
	leader.run("put", file, "/file", "--volume", "far")
	leader.run("flush", "--copies")
	leader.in(1).run("flush", "--copies")
	if r, lost := all[1].drill("--without", "n2"); len(lost) > 0 || r.Files != 3 || r.ReadBytes != 6<<20 {
		t.Errorf("without n2: %v, %+v", lost, r)
	}
	if r, lost := all[1].drill("--without", "n1", "--without", "n2", "--password-file", password); !slices.Contains(lost, want[0]) || !strings.HasPrefix(r.Metadata, "restored from n3/") {
		t.Errorf("without a majority: %v, %+v", lost, r)
	}
	if r, lost := all[2].drill("--without", "n1"); !slices.Equal(lost, want) || r.Fault != "" {
		t.Errorf("without n1: %v, %+v", lost, r)
	}

	one.kill()
	one.away = true
	leader, _ = n.home(all[1:]...)
	leader.same("safe", "/file", file)
	leader.same("far", "/file", file)
	n.until("the single copy is missed", func() string {
		if r := told[api.Status](leader, "status").Redundancy; r.Lost.Segments != 1 {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
}
