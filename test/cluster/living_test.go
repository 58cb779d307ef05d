package cluster

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// TestTrialReachesOnlyBucket: the leader answers through the bucket, so no kind of recovery takes it. Once all nodes
// are lost, a restore needs no further step (D17).
func TestTrialReachesOnlyBucket(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all, bucket := n.trio("hot:2", 0), "file://"+t.TempDir()
	leader, _ := n.home(all...)
	leader.run("drive", "add", "cloud", bucket, "--tier", "cold", "--mirror")
	file, kit := n.file(1<<20), filepath.Join(t.TempDir(), "kit")
	leader.run("put", file, "/file")
	leader.run("kit", "create", "--output", kit)
	leader.run("flush", "--copies")
	backup, password := leader.backUp()

	spare := n.machine()
	spare.ns.IP("link set eth0 down")
	spare.hide(all[0].data, all[1].data, all[2].data)
	spare.refused("still runs, and uses", "meta", "restore", "--from", backup, "--password-file", password)
	spare.refused("still runs, and uses", "fsck", "--rebuild", "--drive", bucket, "--password-file", password)
	spare.refused("still runs, and uses", "recover", kit, "--yes")
	harness.Until(t, "the idle leader says how often it reads the knock", func() bool {
		mark, _ := os.ReadFile(filepath.Join(strings.TrimPrefix(bucket, "file://"), "claim", "generation"))
		return strings.Contains(string(mark), "idle_poll_ns")
	})
	lone := allBut(all, leader)[0]
	lone.stop()
	lone.ns.IP("link set eth0 down")
	lone.refused("still has a leader", "cluster", "recover", "--alone")
	lone.ns.IP("link set eth0 up")
	lone.start()
	n.voters(3, all...).drives(4)

	for _, m := range all {
		m.kill()
	}
	spare.ns.IP("link set eth0 up")
	spare.restoreWith(password, "meta", "restore", "--from", backup)
	spare.start()
	spare.holds("/file", file)
	spare.prints("online", "drive", "show", "cloud")
}

// TestSalvageRetiredLog: old voters give way to a recovery that lacks a file, and their log brings it back. Status then
// has the command that restores failover.
func TestSalvageRetiredLog(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 1)
	leader, _ := n.home(all...)
	others := allBut(all, leader)
	backup, password := leader.backUp()
	file := n.file(1 << 20)
	leader.run("volume", "create", "later", "--policy", "copies=hot:3")
	leader.run("put", file, "/file", "--volume", "later")
	leader.run("flush", "--copies")
	settings, _ := os.ReadFile(leader.data + ".toml")
	disk := regexp.MustCompile(`path = "(.*)"`).FindStringSubmatch(string(settings))[1]
	restore := func(from string) {
		for _, m := range append(others, leader) {
			m.stop()
		}
		if err := os.RemoveAll(leader.data); err != nil {
			t.Fatal(err)
		}
		leader.restoreWith(password, "meta", "restore", "--from", from, "--drive", disk)
		for _, m := range append([]*machine{leader}, others...) {
			m.start()
		}
	}
	restore(backup)
	for _, m := range others {
		harness.Until(t, "an old voter puts its log aside", m.gaveUpLog)
	}
	leader.refused("later", "ls", "/", "--volume", "later")

	salvaged := filepath.Join(t.TempDir(), "salvaged")
	others[0].prints("is in "+salvaged, "cluster", "salvage", filepath.Join(others[0].data, "before"), "--to", salvaged)
	others[1].refused("has a backup already", "cluster", "salvage", filepath.Join(others[1].data, "before"), "--to", backup)
	restore(salvaged)
	for _, m := range others { // their drives may have the history that is given up now
		leader.until("the drive is taken over", func() string {
			_, failure := leader.try("drive", "set", m.host+"/disk0", "--take-over")
			if out, _ := leader.try("drive", "show", m.host+"/disk0"); !strings.Contains(out, "online") {
				return out + failure + "."
			}
			return ""
		})
	}
	leader.drives(3)
	leader.same("later", "/file", file)
	leader.prints("'strake cluster voters n1 n2 n3'", "status")
	leader.run("cluster", "voters", "n1", "n2", "n3")
	n.voters(3, all...).statusHas("no failover", false)
}

// TestRollbackPastMoves: volumes that have moved out of group 0 or into it keep their names and their present files.
// On request their earlier files come back too, and an undo reverts that.
func TestRollbackPastMoves(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	n.voters(3, all...)
	one.run("cluster", "group", "add")
	n.groups(1, all...)
	moves := map[string][]string{"out": {"0", "1"}, "in": {"1", "0"}, "back": {"0", "1", "0"}, "again": {"1", "0", "1"}}
	early, overwritten, late := n.file(1<<20), n.file(1<<20), n.file(1<<20)
	for volume, groups := range moves {
		one.run("volume", "create", volume, "--group", groups[0], "--policy", "copies=hot:2")
		one.run("put", early, "/early", "--volume", volume)
		one.run("put", overwritten, "/late", "--volume", volume)
	}
	for _, group := range []string{"1", "0"} { // it has arrived by a move, too
		one.run("volume", "move", "out", "--group", group, "--wait")
	}
	one.run("flush", "--copies")
	one.run("volume", "move", "back", "--group", "1") // this move is under way at that time
	at := time.Now().UTC().Format(time.RFC3339Nano)
	for volume, groups := range moves {
		for _, group := range groups[1:] {
			n.until("the volume has moved", func() string {
				if _, failure := one.try("volume", "move", volume, "--group", group, "--wait"); !strings.Contains(failure, "keeps volume "+volume+" already") {
					return failure
				}
				return ""
			})
		}
		one.run("put", late, "/late", "--volume", volume)
	}
	one.run("flush", "--copies")

	t.Log(n.restoreOn(one, all, "--at", at))
	n.groups(1, all...)
	for volume := range moves {
		one.same(volume, "/early", early)
		one.same(volume, "/late", late)
		one.run("put", late, "/new", "--volume", volume)
	}

	t.Log(n.restoreOn(one, all, "--at", at, "--with-moved"))
	n.groups(1, all...)
	for _, volume := range []string{"out", "back"} {
		one.same(volume, "/late", overwritten)
		var moved string
		harness.Until(t, "the moved volume has another name", func() bool {
			list, _ := one.try("volume", "list")
			moved = regexp.MustCompile(`\b` + volume + `[-.]\S+`).FindString(list)
			return moved != ""
		})
		one.same(moved, "/new", late)
		one.run("put", early, "/between", "--volume", volume)
	}
	t.Log(n.restoreOn(one, all, "--undo"))
	n.groups(1, all...)
	for volume := range moves {
		one.same(volume, "/new", late)
	}
	t.Log(n.restoreOn(one, all, "--undo"))
	n.groups(1, all...)
	one.same("out", "/between", early)
	one.same("back", "/between", early)
	one.in(1).drives(3)
	if out, failure := one.try("fsck", "--online"); failure != "" {
		t.Error(out, failure)
	}
}

// TestRollbackPastHandOver: a site that goes back to before it became a replica takes no writes, and can follow again.
func TestRollbackPastHandOver(t *testing.T) {
	n := newNetwork(t)
	first, second := n.machine(), n.machine()
	for _, m := range []*machine{first, second} {
		m.config(door)
		m.start()
	}
	from := func(m *machine, args ...string) []string {
		return append(args, "--from", "http://"+m.address+":7420", "--from-token", filepath.Join(m.data, "token"))
	}
	file := n.file(100)
	first.run("put", file, "/early")
	second.run(from(first, "replica", "create", "copy", "--source", "main")...)
	second.prints("early", "ls", "/", "--volume", "copy")
	at := time.Now().UTC().Format(time.RFC3339Nano)
	second.run("replica", "promote", "copy", "--switch")
	second.run("put", file, "/late", "--volume", "copy")
	first.run(from(second, "replica", "follow", "main", "--source", "copy")...)
	first.prints("late", "ls", "/")

	first.stop()
	first.run("meta", "restore", "--at", at)
	first.start()
	first.refused("read-only", "put", file, "/diverged")
	first.run(from(second, "replica", "follow", "main", "--source", "copy")...)
	first.prints("late", "ls", "/")
}

// TestOtherVersionAfterRestore: a node of the older version returns to a leader that was restored in place from a backup alone.
func TestOtherVersionAfterRestore(t *testing.T) {
	n := newNetwork(t)
	leader, two := n.machine(), n.machine()
	leader.other, two.other = otherVersion(t), otherVersion(t) // a cluster that this version founds admits no older node
	leader.start()
	leader.run("cluster", "init", "--manual")
	two.join(leader)
	leader.drives(2)
	leader.stop()
	leader.other = n.bin
	leader.start()
	leader.drives(2)
	leader.run("policy", "set", "/", "copies=hot:2")
	file := n.file(1 << 20)
	leader.run("put", file, "/file")
	backup, password := leader.backUp()
	leader.kill()
	two.kill()
	if err := os.RemoveAll(leader.data); err != nil {
		t.Fatal(err)
	}
	leader.hide(two.data)
	leader.restoreWith(password, "meta", "restore", "--from", backup)
	leader.start()
	two.start()
	leader.until("the node serves its drive", func() string {
		_, failure := leader.try("cat", "/file")
		return failure
	})
}

// TestTrialLeavesBackups: a restored copy with the same configuration writes nothing to backup.to, even while the
// original is stopped, until its administrator says so.
func TestTrialLeavesBackups(t *testing.T) {
	n := newNetwork(t)
	original, place := n.machine(), "file://"+t.TempDir()
	settings := "[backup]\nto = [\"" + place + "\"]\n"
	original.config(settings)
	original.start()
	original.prints(place, "meta", "backup", "--to", place)
	backup, password := original.backUp()
	spare := n.trial(backup, password, []*machine{original})
	spare.config(settings)
	spare.start()
	spare.prints("another copy of this store keeps its backups there", "status")
	spare.refused("another copy", "meta", "backup", "--to", place)

	original.stop()
	history := original.run("meta", "history", "--from", place)
	spare.stop()
	spare.start()
	spare.prints("another copy of this store keeps its backups there", "status")
	if now := original.run("meta", "history", "--from", place); now != history {
		t.Errorf("the backups have changed from\n%s to\n%s", history, now)
	}
	spare.run("meta", "backup", "--to", place)
	if pins, _ := filepath.Glob(strings.TrimPrefix(place, "file://") + "/meta/pin/*"); len(pins) == 0 {
		t.Error("the last backup of the original is not pinned")
	}
	spare.statusHas("keeps its backups there", false)
}
