package cluster

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
)

// backUp makes a backup of the metadata, and returns it with a copy of the password.
func (m *machine) backUp() (backup, password string) {
	m.t.Helper()
	backup, password = filepath.Join(m.t.TempDir(), "backup"), filepath.Join(m.t.TempDir(), "password")
	m.run("meta", "backup", "--to", backup)
	copyFile(m.t, filepath.Join(m.data, "password"), password)
	return backup, password
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// restoreWith runs a command that restores the metadata, and may miss drives.
func (m *machine) restoreWith(password string, args ...string) {
	m.t.Helper()
	out, failure := m.try(append(args, "--password-file", password)...)
	if failure != "" && !strings.Contains(failure, "exit status 3") {
		m.t.Fatal(out, failure)
	}
	copyFile(m.t, password, filepath.Join(m.data, "password"))
}

// hide makes directories look empty to the machine's commands, as the disks of other machines do.
func (m *machine) hide(dirs ...string) {
	m.t.Helper()
	m.other = filepath.Join(m.t.TempDir(), "strake")
	script := "#!/bin/sh\nexec unshare -m sh -c 'for d in " + strings.Join(dirs, " ") + `; do mount -t tmpfs none $d; done; exec "$@"' - ` + m.bin + ` "$@"`
	if err := os.WriteFile(m.other, []byte(script), 0o700); err != nil {
		m.t.Fatal(err)
	}
}

// trial restores a backup on a spare machine whose cable is unplugged, and then plugs it in.
func (n *network) trial(backup, password string, nodes []*machine, buckets ...string) *machine {
	n.t.Helper()
	var disks []string
	for _, m := range nodes {
		disks = append(disks, m.data)
	}
	spare := n.machine()
	spare.ns.IP("link set eth0 down")
	spare.hide(append(buckets, disks...)...)
	spare.restoreWith(password, "meta", "restore", "--from", backup)
	spare.hide(disks...)
	spare.ns.IP("link set eth0 up")
	return spare
}

// gaveUpLog reports whether the machine has put the log of any group aside.
func (m *machine) gaveUpLog() bool {
	first, _ := filepath.Glob(filepath.Join(m.data, "before", "raft"))
	further, _ := filepath.Glob(filepath.Join(m.data, "groups", "*", "before", "raft"))
	return len(first)+len(further) > 0
}

// otherHistory waits until status reports a second history, and returns its name.
func (m *machine) otherHistory() (name string) {
	m.t.Helper()
	m.until("status reports two histories", func() string {
		out, failure := m.try("status")
		if found := regexp.MustCompile(`To keep the other, [^']*'strake cluster adopt (\w+)'`).FindStringSubmatch(out); found != nil {
			name = found[1]
			return ""
		}
		return out + failure
	})
	return name
}

func allBut(all []*machine, m *machine) []*machine {
	return slices.DeleteFunc(slices.Clone(all), func(o *machine) bool { return o == m })
}

// TestTrialBesideVoters: a restored copy takes nothing from a cluster with a further group, not even from a lone
// voter during a cold start. The administrator can choose the copy all the same (D32).
func TestTrialBesideVoters(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	leader, _ := n.home(all...)
	leader.run("cluster", "group", "create")
	leader.until("group 1 takes a volume", func() string {
		_, failure := leader.try("volume", "create", "far", "--group", "1")
		return failure
	})
	file := n.file(1 << 20)
	leader.run("put", file, "/old")
	backup, password := leader.backUp()
	leader.run("put", file, "/new")
	leader.run("put", file, "/new", "--volume", "far")
	spare := n.trial(backup, password, all)
	spare.start()
	copied := leader.otherHistory()
	if name := spare.otherHistory(); name != "original" {
		t.Errorf("the copy calls the cluster's history %q", name)
	}

	for _, m := range all {
		m.kill()
	}
	followers := allBut(all, leader)
	followers[0].start()
	followers[0].prints("both have served at the same time", "status")
	followers[1].start()
	leader.start()
	n.voters(3, all...).drives(3)
	leader.holds("/new", file)
	leader.prints("new", "ls", "/", "--volume", "far")
	followers[0].refused("its group has a majority", "cluster", "adopt", copied)
	if slices.ContainsFunc(all, (*machine).gaveUpLog) {
		t.Fatal("a voter has given up its log")
	}

	leader.kill()
	for _, m := range followers {
		m.prints("follows history "+copied, "cluster", "adopt", copied, "--anyway")
		harness.Until(t, "the log is kept", m.gaveUpLog)
	}
	spare.until("the copy reads from the nodes", func() string {
		_, failure := spare.try("cat", "/old")
		return failure
	})
	spare.holds("/old", file)
}

// TestTrialBesideOneVoter: a copy that first appears while the only voter is down does not get the storage node. Nor
// does it get the bucket, which it reaches later, even while that voter restarts.
func TestTrialBesideOneVoter(t *testing.T) {
	n := newNetwork(t)
	leader, two, bucket := n.machine(), n.machine(), t.TempDir()
	leader.start()
	leader.run("drive", "add", "cloud", "file://"+bucket, "--tier", "cold")
	leader.run("cluster", "init", "--manual")
	two.join(leader)
	leader.drives(3)
	leader.run("policy", "set", "/", "copies=hot:2")
	backup, password := leader.backUp()
	spare := n.trial(backup, password, []*machine{leader, two}, bucket)
	spare.hide(leader.data, two.data, bucket)

	leader.stop()
	spare.start()
	two.prints("its own voters may be restarting", "status")
	leader.start()
	leader.otherHistory()
	spare.otherHistory()

	spare.stop()
	spare.hide(leader.data, two.data)
	spare.start()
	spare.prints("Drive cloud has newer metadata", "status")
	leader.stop()
	spare.stop()
	spare.start()
	leader.start()
	leader.run("put", n.file(1<<20), "/file")
	leader.drives(3)
	leader.whole()
}

// TestAloneByMistake: a voter that was only cut off is made to go on alone. The majority keeps its log, and the voter
// returns with the command that status shows.
func TestAloneByMistake(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	leader, _ := n.home(all...)
	lone := allBut(all, leader)[0]
	lone.stop()
	lone.ns.IP("link set eth0 down")
	lone.run("cluster", "recover", "--alone")
	lone.ns.IP("link set eth0 up")
	file := n.file(1 << 20)
	leader.run("put", file, "/file")
	lone.start()
	leader.otherHistory()

	majority := allBut(all, lone)
	for _, m := range majority {
		m.kill()
	}
	for _, m := range majority {
		m.start()
	}
	n.home(majority...)
	lone.run("cluster", "adopt", lone.otherHistory(), "--anyway")
	harness.Until(t, "the log is kept", lone.gaveUpLog)
	leader = n.voters(3, all...)
	leader.run("drive", "set", lone.host+"/main", "--take-over")
	leader.drives(3)
	lone.holds("/file", file)
	leader.statusHas("two histories", false)
	if slices.ContainsFunc(majority, (*machine).gaveUpLog) {
		t.Error("a voter of the majority has given up its log")
	}
}

// TestRestoreKeepsRemoval: only a storage node, which is down during the restore, knows that another node was removed
// after the backup.
func TestRestoreKeepsRemoval(t *testing.T) {
	n := newNetwork(t)
	leader, two, removed := n.machine(), n.machine(), n.machine()
	leader.start()
	leader.run("cluster", "init", "--manual")
	two.join(leader)
	removed.join(leader)
	leader.drives(3)
	backup, password := leader.backUp()
	removed.kill()
	leader.run("cluster", "remove", removed.host)
	harness.Until(t, "a heartbeat has told the node", func() bool {
		text, _ := os.ReadFile(filepath.Join(two.data, "cluster", "history"))
		return strings.Contains(string(text), "revoked")
	})
	leader.kill()
	two.kill()
	if err := os.RemoveAll(leader.data); err != nil {
		t.Fatal(err)
	}
	leader.hide(two.data, removed.data)
	leader.restoreWith(password, "meta", "restore", "--from", backup)
	two.start()
	leader.start()
	removed.start()
	leader.prints("stays refused", "status")
	removed.prints("was removed from the cluster", "status")
}

// TestOtherVersionRecovered: a cluster that the older version has recovered is upgraded node by node, under leaders of
// both versions, and no voter takes that for another history.
func TestOtherVersionRecovered(t *testing.T) {
	n := newNetwork(t)
	this := n.bin
	n.bin = otherVersion(t)
	all := n.trio("hot:2", 0)
	leader, _ := n.home(all...)
	file := n.file(1 << 20)
	leader.run("put", file, "/file")
	for _, m := range all {
		m.kill()
	}
	leader.run("cluster", "recover", "--alone")
	state, _ := os.ReadFile(datadir.Layout{Path: leader.data}.Voter())
	hasEra := regexp.MustCompile(`"term": ?\d{10}`).Match(state) // without one, as in 0.17.0, old voters are merely demoted
	leader.start()
	n.home(leader)
	others := allBut(all, leader)
	others[0].other = this // this one meets the recovery only after its upgrade
	for _, m := range others {
		m.start()
		harness.Until(t, "an old voter gives up its log", func() bool {
			_, err := os.Stat(filepath.Join(m.data, "raft"))
			return m.gaveUpLog() || !hasEra && os.IsNotExist(err)
		})
	}
	leader.drives(3)
	leader.prints("in sync", "cluster", "voters", "n1", "n2", "n3")
	for _, m := range []*machine{others[0], leader, others[1]} {
		n.voters(3, all...)
		m.stop()
		if err := os.RemoveAll(filepath.Join(m.data, "before")); err != nil {
			t.Fatal(err)
		}
		m.other = this
		m.start()
		m.until("the upgraded node leads", func() string {
			if now := n.voters(3, all...); now != m {
				out, failure := now.try("cluster", "move", m.host)
				return now.host + " leads: " + out + failure
			}
			return ""
		})
		m.drives(3)
		m.holds("/file", file)
	}
	if slices.ContainsFunc(all, (*machine).gaveUpLog) {
		t.Error("a voter has given up its log")
	}
}
