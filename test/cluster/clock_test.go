package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestClockIsWrong: a home whose clock is wrong lets another node be it, and is not the home again until its
// clock is right. No file gets a wrong time meanwhile, nor one before those of earlier files.
func TestClockIsWrong(t *testing.T) {
	n := newNetwork(t, "wrongclock")
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	dir := n.machine().mount(home, all[0])
	last := time.Time{}
	write := func() {
		t.Helper()
		name := filepath.Join(dir, "file")
		if err := os.WriteFile(name, []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		st, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		if at := st.ModTime(); at.Before(last) || time.Since(at).Abs() > time.Minute {
			t.Errorf("a file was written at %v by its time; the one before at %v, and it is %v", at, last, time.Now())
		}
		last = st.ModTime()
	}
	for _, ahead := range []time.Duration{10 * time.Minute, -10 * time.Minute} {
		write()
		old := home
		old.clock(ahead)
		n.until("another node is the home", func() string {
			write()
			home, _ = n.home(all...)
			if home == old {
				return "it is the same"
			}
			return ""
		})
		old.says("the clock of node " + old.host + " is 10m0s")
		home.says("the clock of node " + old.host + " is 10m0s")
		old.clock(0)
		n.until("nothing is wrong", func() string {
			if out := old.run("status") + home.run("status"); strings.Contains(out, "clock") {
				return out
			}
			return ""
		})
	}
}

// TestOnlyRightClockCannotLead: the node whose clock is in the middle has a full disk. One of the others is the home then.
func TestOnlyRightClockCannotLead(t *testing.T) {
	s := newStorm(t, 3, "wrongclock")
	for _, m := range s.nodes {
		mounted(t, m.data, "mode=0700,size=400m")
	}
	home := s.begin(3, "hot:2", "n1", "n2", "n3")
	others := slices.DeleteFunc(slices.Clone(s.nodes), func(m *machine) bool { return m == home })
	for i, m := range others {
		m.clock(time.Duration(2*i-1) * 10 * time.Minute)
	}
	for _, m := range others {
		m.says("the clock of node " + m.host + " is 10m0s")
	}
	defer keepFull(t, home.data)()
	s.within(3*time.Minute, "one of the others is the home", func() string {
		// Small files go through the Raft log, and use up the space that the full node has preallocated for it.
		if _, failure := others[0].try("put", s.file(32<<10), "/file"); failure != "" {
			return failure
		}
		all := ""
		for _, m := range others {
			out, _ := m.try("status")
			all += out
		}
		if !strings.Contains(all, "voter "+home.host+" is out of sync") { // only a leader knows that
			return all
		}
		return ""
	})
}

// TestLocksSurviveCorrectedClocks: all nodes have booted ten days behind. The leader is the last to get the right date, so
// it steps down without having seen a jump.
func TestLocksSurviveCorrectedClocks(t *testing.T) {
	harness.NightlyOnly(t)
	const behind = 10 * 24 * time.Hour
	n := newNetwork(t, "wrongclock")
	harness.Tool(t, "curl")
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(doors)
	}
	all[0].start()
	all[0].run("cluster", "init")
	all[1].join(all[0])
	all[2].join(all[0])
	all[0].safe()
	old := n.voters(3, all...)
	old.serving(all...)
	others := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == old })
	old.run("user", "create", "ann", "--policy", "readwrite")
	key := told[api.AccessKey](old, "access-key", "create", "ann")
	c := web{n.machine(), key.ID + ":" + key.Secret}
	c.want("200", old, "/vault", "-X", "PUT", "-H", "x-amz-bucket-object-lock-enabled: true")
	c.want("200", old, "/vault?object-lock=", "-X", "PUT", "--data-binary", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"+
		"<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>7</Days></DefaultRetention></Rule></ObjectLockConfiguration>")
	c.want("200", others[0], "/vault/object", "-X", "PUT", "--data-binary", "records")
	old.run("put", n.file(10), "/period")
	old.run("put", n.file(10), "/date")
	old.run("retention", "set", "/period", "--mode", "compliance", "--for", "7d", "--yes")
	old.run("retention", "set", "/date", "--mode", "compliance", "--until", time.Now().AddDate(0, 0, 7).Format(time.RFC3339), "--yes")
	old.run("snapshot", "create", "kept", "--keep-for", "7d")

	others[0].clock(behind)
	others[1].clock(behind)
	leader := old
	n.until("another node leads", func() string {
		if leader, _ = n.home(all...); leader == old {
			return "it is the same"
		}
		return ""
	})
	old.clock(behind)
	leader.run("clock", "accept", "--yes")
	for path, want := range map[string]bool{"/vault/object": true, "/period": true, "/date": false} {
		if r := told[api.Retention](leader, "retention", "show", path); r.Active != want {
			t.Errorf("%s: %+v", path, r)
		}
	}
	leader.refused("is kept until", "snapshot", "remove", "kept")
}
