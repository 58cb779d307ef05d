package guides

import (
	"strings"
	"testing"
)

func TestCluster(t *testing.T) {
	all := machines(t, "nas1", "nas2", "nas3", "laptop")
	nas1, nas2, laptop := all[0], all[1], all[3]
	p := read(t, "guides/cluster-setup.md")
	nas1.serve("strake serve")
	nas1.run("head -c 1M /dev/urandom >big; strake put big /big")
	sum := nas1.run("sha256sum <big")
	nas1.run(p.sh("Create the cluster"))
	invite, add := p.sh("Add a node"), p.sh("Add a node")
	join, serve, _ := strings.Cut(strings.TrimSpace(add), "\n")
	for _, m := range all[1:3] {
		m.disks("/mnt/disk1", "/mnt/disk2")
		m.run(strings.ReplaceAll(join, "strake-join-1-…", secret(t, nas1.run(invite))))
		m.serve(serve)
		nas1.await("strake drive list", m.name+"/disk2")
	}
	p.skip("With systemd", "the machines have no systemd")
	p.skip("With Docker Compose", "the machines have no Docker")
	nas1.run(p.sh("Turn on failover"), "voter")
	nas1.run(p.sh("Existing clusters"), "automatic")
	nas1.run(p.sh("Choose voters and copies yourself"))
	nas1.run(p.sh("Two machines and a witness"), "strake-join-")

	nas2.run(p.sh("Mount the files"))
	nas1.run(p.sh("Mount the files"), "changed")
	laptop.write("token", secret(t, nas1.run("strake token create laptop")))
	laptop.write("ca.pem", nas1.run("cat /var/lib/strake/tls/ca.pem"))
	laptop.run(p.sh("Mount the files"))
	nas1.run(p.sh("NFS, S3 and the other doors"), "changed")

	p = read(t, "guides/cluster-maintenance.md")
	nas1.await(p.sh("Maintain a cluster"), "nas3")
	nas1.run(p.sh("Restart a node"))
	nas1.await(p.sh("Service a node"), "may be switched off") // commands fail while the leader changes
	nas1.await(p.sh("Service a node"), "")
	p.skip("Take a node out", "it needs a fourth node; test/cluster has one")

	// What the guide promises: any one machine may fail.
	nas1.await("strake cluster check", "")
	nas1.stop("KILL")
	nas2.run("sha256sum </srv/files/big", sum)
	laptop.run("sha256sum </srv/files/big", sum)
}

func TestOnlyVoterDied(t *testing.T) {
	all := machines(t, "nas1", "nas2")
	nas1, nas2 := all[0], all[1]
	nas1.serve("strake serve")
	nas2.disks("/mnt/disk1", "/mnt/disk2")
	nas2.run("strake cluster join " + secret(t, nas1.run("strake cluster init; strake cluster invite")))
	nas2.serve("strake serve --drive /mnt/disk1 --drive /mnt/disk2")
	nas1.await("strake drive list", "nas2/disk1")
	nas1.await("strake drive list", "nas2/disk2")
	nas1.run("strake policy set / copies=hot:2; head -c 1M /dev/urandom >big; strake put big /big; strake flush --copies")
	sum := nas1.run("sha256sum <big")
	nas2.write("FILE", strings.TrimSpace(nas1.run("cat /var/lib/strake/password")))
	nas1.stop("KILL")

	p := read(t, "guides/cluster-recovery.md")
	const died = "The only voter died"
	nas2.stop("TERM")
	rebuild := strings.Split(strings.TrimSpace(p.sh(died)), "\n")
	nas2.run(rebuild[0] + " || test $? = 3")
	nas2.run(rebuild[1])
	nas2.serve(rebuild[2])
	nas2.run(p.sh(died)+"strake cat /big | sha256sum", sum)
	for _, heading := range []string{"Addresses have changed", "Replace a node", "A node is gone for good", "A node is gone for good", "A disk of a node died", "Most voters are gone for good", "Most voters are gone for good"} {
		p.skip(heading, "each needs a cluster of its own; test/cluster has them")
	}
}
