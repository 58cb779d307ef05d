package guides

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

const (
	oneMachine   = "Try it on one machine"
	inviteInPage = "strake-join-1-…"
	powerCut     = "systemctl kill -s KILL strake"
	// putBig stores a file that is too large for the metadata, and prints its checksum.
	putBig = "head -c 1M /dev/urandom >big; strake put big /big >/dev/null; strake flush --copies >/dev/null; sha256sum <big"
	sumBig = "strake cat /big | sha256sum"
)

// setUp holds the blocks of "Build a cluster of three", which other pages refer to.
type setUp struct{ disks, create, invite, join, wait string }

func setUpOf(p *page) setUp {
	p.t.Helper()
	return setUp{
		disks: p.sh("1. Name the disks"), create: p.sh("2. Create the cluster"),
		invite: p.sh("3. Add a node"), join: p.sh("3. Add a node"), wait: p.sh("4. Wait for failover"),
	}
}

// borrowSetUp is setUpOf for a test that does not answer for the rest of that page.
func borrowSetUp(t *testing.T) setUp {
	t.Helper()
	return setUpOf(borrow(t, "cluster/setup.md"))
}

// prepare gives a machine what the package installs, and a data disk.
func (s setUp) prepare(m *machine) {
	m.t.Helper()
	m.installPackage()
	m.disks("/mnt/disk1")
	m.run(s.disks)
}

// add joins m with an invite from voter.
func (s setUp) add(voter, m *machine) {
	m.t.Helper()
	s.prepare(m)
	m.run(strings.ReplaceAll(s.join, inviteInPage, secret(m.t, voter.run(s.invite))), "Start its server with: systemctl enable --now strake")
}

// build makes a cluster of the machines, and waits for failover if there are three.
func (s setUp) build(all ...*machine) {
	first := all[0]
	first.t.Helper()
	s.prepare(first)
	first.run(s.create)
	for _, m := range all[1:] {
		s.add(first, m)
	}
	if len(all) == 3 {
		first.run(s.wait, "voter", "nas2/disk1", "nas3/disk1")
	}
}

// TestCluster builds a cluster, replaces a working node and then a dead one, and reads a file throughout.
func TestCluster(t *testing.T) {
	all := machines(t, "nas1", "nas2", "nas3", "nas4", "spare", "laptop")
	nas1, nas2, nas3, nas4, spare, laptop := all[0], all[1], all[2], all[3], all[4], all[5]
	p := read(t, "cluster/setup.md")
	s := setUpOf(p)
	s.build(nas1, nas2, nas3)
	sum := nas1.run(putBig)

	const connect = "5. Connect clients"
	laptop.write("token", secret(t, nas2.run(p.sh(connect))))
	laptop.run("curl -fsko ca.pem https://nas1:7420/v1/ca.pem")
	laptop.run(p.sh(connect)+"sha256sum </srv/files/big", sum)
	mountOnNode := p.sh(connect)
	nas1.run(p.sh("Change settings on all nodes"), "changed")
	nas1.run(p.sh("Two machines and a witness"), "strake-join-")
	nas1.run(p.sh("Choose voters and copies yourself"))
	nas1.run(p.sh("Choose voters and copies yourself"), "automatic")
	p.skip(oneMachine, "TestClusterOnOneMachine runs it")
	p.skip("Spread the load", "it needs five nodes; test/cluster has learners")

	p = read(t, "cluster/maintain.md")
	nas1.await(p.sh("Check the cluster"), "nas3")
	const service = "Restart or service a node"
	// On a busy machine, an election may have made the move needless.
	if _, err := nas1.try(p.sh(service)); err != nil && !strings.Contains(err.Error(), "is the leader already") {
		t.Fatal(err)
	}
	// The drain needs nas3, which is just restarting.
	nas3.run("systemctl stop strake")
	nas1.await("strake cluster status | grep -E '^ *nas3 .* away '", "")
	nas3.run("setsid systemctl start strake >/dev/null 2>&1 &")
	nas1.run(p.sh(service), "may be switched off", "is in use again")

	const planned = "The old node still works"
	s.add(nas1, nas4)
	nas1.await("strake drive list", "nas4/disk1")
	nas1.run(p.sh(planned), "may be switched off")
	if out := nas2.run(p.sh(planned), "has left the cluster"); strings.Contains(out, "voters") {
		t.Errorf("nas4 takes the vote, but leaving says:\n%s", out)
	}
	nas1.run(p.sh(planned), "nas4")
	if nodes := nas1.run("strake cluster status"); strings.Contains(nodes, "nas2") {
		t.Errorf("nas2 has left, but the cluster has:\n%s", nodes)
	}
	if two := nas3.run("strake status") + nas4.run("strake status"); !strings.Contains(two, "\nleader nas") {
		t.Errorf("of two voters, none names the leader that it follows:\n%s", two)
	}

	const dead = "The old node is dead"
	nas3.run(powerCut)
	s.prepare(spare)
	invite := secret(t, nas1.run(p.sh(dead)))
	replace := strings.ReplaceAll(p.sh(dead), inviteInPage, invite)
	// The server is started too early, and the refusal names all that is in the way.
	join, _, _ := strings.Cut(replace, "\n")
	spare.run("systemctl start strake; ! "+join, "join again: /var/lib/strake, /mnt/disk1/strake.")
	spare.run("systemctl stop strake; mv /var/lib/strake /var/lib/strake.old; mv /mnt/disk1/strake /mnt/disk1/strake.old")
	if out := spare.run(replace); strings.Contains(out, "context canceled") {
		t.Errorf("while the new node restarts as a voter, the check says:\n%s", out)
	}
	spare.run(mountOnNode)

	// The last of the original machines dies. The laptop was given no other addresses.
	nas1.run(powerCut)
	spare.run("sha256sum </srv/files/big", sum)
	laptop.run("echo new >/srv/files/new; sync /srv/files/new; sha256sum </srv/files/big", sum)
	nas4.run("strake cat /new", "new")
}

func TestClusterOnOneMachine(t *testing.T) {
	laptop := machines(t, "laptop")[0]
	script := borrow(t, "cluster/setup.md").sh(oneMachine)
	laptop.run(script+"strake cluster status --data nas2; kill $(jobs -p); wait", "127.0.0.1:7530", "voter")
}

func TestClusterRecovery(t *testing.T) {
	t.Parallel()
	p := read(t, "cluster/recover.md")
	const most, none = "Most voters are gone for good", "No voter is left"
	disk, remove := p.sh("A disk of a node died"), p.sh("Remove a dead node")
	position, alone, removeLost := p.sh(most), p.sh(most), p.sh(most)
	withKit, withPassword, start := p.sh(none), p.sh(none), p.sh(none)
	p = read(t, "troubleshooting/cluster.md")
	status, find := p.sh("Problems with a cluster"), p.sh("Addresses have changed")
	ready := p.sh("The address of keepalived is on no node, or on several")

	t.Run("a disk and a node", func(t *testing.T) {
		all := machines(t, "nas1", "nas2", "nas3")
		nas1, nas2, nas3 := all[0], all[1], all[2]
		borrowSetUp(t).build(all...)
		nas1.run("strake policy set / copies=hot:3") // so that the disk which dies has a copy
		sum := nas1.run(putBig)
		nas3.run(status, "leader", "voter")
		nas3.run(find, "node nas1", "node nas2")
		nas3.await(strings.TrimSpace(ready)+" -sw 'status %{http_code}'", "status 200")
		nas2.disks("/mnt/disk2")
		nas2.run("umount -l /mnt/disk1; sed -i s/disk1/disk2/g /etc/strake/strake.toml; systemctl restart strake")
		nas1.run(disk+"strake drive list", "drive nas2/disk1 is removed", "nas2/disk2")
		nas1.await("strake cluster check", "")
		nas2.run(powerCut)
		nas1.run(remove, "was removed")
		nas3.run(sumBig, sum)
		nas1.run(later+"strake status", "add drives, or choose other copies")
		// Once no copy is wanted of them, the drives of the removed node go by themselves.
		nas1.run("strake policy set / copies=hot:2")
		nas1.await("strake drive list >list; ! grep nas2 list", "")
	})

	t.Run("most voters", func(t *testing.T) {
		all := machines(t, "nas1", "nas2", "nas3")
		nas1, nas2, nas3 := all[0], all[1], all[2]
		borrowSetUp(t).build(all...)
		nas1.run("strake policy set / copies=hot:3")
		sum := nas1.run(putBig)
		// Once nas3 is dead, a committed change proves that nas2 has the whole log.
		nas3.run(powerCut)
		nas1.run("strake token create proof")
		nas1.run(powerCut)
		nas2.run(position, "node nas2 has term")
		nas2.run(alone)
		nas2.run(removeLost)
		nas2.run(sumBig, sum)
	})

	for _, name := range []string{"kit", "password"} {
		t.Run("no voter, with the "+name, func(t *testing.T) {
			all := machines(t, "nas1", "nas2")
			nas1, nas2 := all[0], all[1]
			borrowSetUp(t).build(all...)
			nas1.await("strake drive list", "nas2/disk1")
			nas1.run("strake policy set / copies=hot:2; strake kit create --output kit.txt")
			sum := nas1.run(putBig)
			nas2.write("kit.txt", nas1.run("cat kit.txt"))
			nas2.write("FILE", strings.TrimSpace(nas1.run("cat /var/lib/strake/password")))
			nas1.run(powerCut)

			if name == "kit" {
				nas2.answer(withKit, []string{"y"}, "the store is recovered")
			} else {
				setAside, _, _ := strings.Cut(withKit, "strake recover")
				nas2.run(setAside + strings.Replace(withPassword, "\n", " || test $? = 3\n", 1))
			}
			nas2.run(`sed -i '/^\[\[drive\]\]/,$d' /etc/strake/strake.toml`)
			nas2.run(start+sumBig, sum)
		})
	}
}

func TestGroupsAndSites(t *testing.T) {
	harness.NightlyOnly(t)
	all := machines(t, "nas1", "nas2", "nas3", "nas", "backup")
	nas1, nas, backup := all[0], all[3], all[4]
	p := read(t, "cluster/groups.md")
	borrowSetUp(t).build(all[:3]...)
	nas1.run(p.sh("Create a group"))
	nas1.await("strake cluster group list", "online")
	nas1.run(p.sh("Create a group"), "videos")
	nas1.run(p.sh("New S3 buckets are volumes"), "changed")
	nas1.run("echo film | strake put - /a --volume videos")
	nas1.run(p.sh("Move a volume"))
	nas1.run("strake volume remove photos --confirm photos")
	nas1.run(p.sh("Work with groups")+"strake cat /a --volume videos", "film")

	const site, cat = "A second site", "strake cat --volume photos "
	open := p.sh(site)
	trust := func(replica, source *machine) {
		replica.write("token", secret(t, source.run(open)))
		replica.write("ca.pem", source.run("curl -fsk https://localhost:7420/v1/ca.pem"))
	}
	nas.serve("strake serve")
	backup.serve("strake serve")
	nas.run("strake volume create photos; echo first | strake put - /a --volume photos")
	trust(backup, nas)
	backup.run(p.sh(site))
	backup.await(cat+"/a", "first")
	nas.stop("KILL")
	backup.run(p.sh("The first site is lost") + "echo second | strake put - /b --volume photos")
	nas.serve("strake serve")
	trust(nas, backup)
	nas.run(p.sh("Fail back"))
	nas.await("strake replica list", "following")
	nas.run(p.sh("Fail back")+"echo third | strake put - /c --volume photos;"+cat+"/b", "second")
	for range 2 {
		p.skip("Metadata in TiKV", "the machines have no TiKV")
	}
}
