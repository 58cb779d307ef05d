package guides

import (
	"strings"
	"testing"
)

func TestDrives(t *testing.T) {
	m := machines(t, "nas")[0]
	p, trouble := read(t, "guides/drives.md"), read(t, "troubleshooting/disks.md")
	m.disks("/mnt/disk2", "/mnt/disk3", "/mnt/disk4", "/mnt/new")
	// Write-back in the middle of a slow upload cuts a chunk, and a backup repairs only equal chunks.
	m.write("strake.toml", `write.flush_age = "1h"`)
	const serve = "strake serve --config strake.toml"
	m.serve(serve)
	m.run(p.sh("Add a drive"))
	m.run("strake drive add disk3 /mnt/disk3/strake; head -c 8M /dev/urandom >big; strake put big /big; strake flush --copies")
	m.run(p.sh("Disks and space"), "disk3")

	m.stop("TERM")
	m.run("umount /mnt/disk3")
	m.disks("/mnt/disk3")
	m.serve(serve)
	m.run(trouble.sh("A disk died"))
	m.run(trouble.sh("A disk is failing"))
	m.run(trouble.sh("A disk is full"))

	m.stop("TERM")
	m.run("mkdir /mnt/elsewhere; mount --move /mnt/new /mnt/elsewhere")
	m.serve(serve)
	m.run(trouble.sh("A drive is unreachable"))
	m.run(p.sh("Remove a drive"))
	m.run(later + "strake drive list | grep -E '^disk2: (all data in use is copied|its disk may be pulled now)'")
	m.run(p.sh("Remove a drive"), "drive disk2 is removed")
	m.run(p.sh("Take over a drive"))
	m.run("strake cat /big | cmp - big")

	m.run("mkdir -p /mnt/backup/photos; cp big /mnt/backup/photos; strake sync /mnt/backup/photos strake:/photos")
	m.stop("TERM")
	m.run("rm -rf /mnt/disk?/strake/seg/* /var/lib/strake/drives/main/seg/*")
	m.serve(serve)
	m.run("if strake cat /big >/dev/null; then false; fi")
	m.run(trouble.sh("Some files are lost"))
	m.run("strake cat /photos/big | cmp - big; strake cat /big | cmp - big")
	m.run(p.sh("Quotas"), "/photos", "100.0 GiB")
	m.run("strake rm /big; strake trash empty")
	m.run(p.sh("Background jobs"))
	m.run(p.sh("Quarantined data"), "freed")
}

// "A disk is full" says that writes fail only if the policy has no further copy with space.
func TestFullDisks(t *testing.T) {
	m := machines(t, "nas")[0]
	m.serve("strake serve")
	m.disks("/mnt/cloud")
	m.run("strake drive set main --quota 4MiB; head -c 12M /dev/urandom >big; if strake put big /big; then false; fi", "add a drive")
	m.run("strake drive add cloud file:///mnt/cloud --tier cold --mirror; strake put big /big; strake cat /big | cmp - big")
	m.run("strake drive only cloud", "/big")
	m.run("strake status", "nearly full")
}

func TestPoliciesAndTiers(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/policies.md")
	m.disks("/mnt/ssd", "/mnt/nas", "/mnt/archive")
	m.serve("strake serve")
	m.run(p.sh("Tiers"))
	m.run("strake drive set archive --no-spindown; " + putPhoto) // a sleeping disk gets its copy after an hour
	m.run(p.sh("Tiers")+checkPhoto, "cold: archive")
	m.run(p.sh("What survives what"), "within a year")
	m.run(p.sh("Copies and tiers"), "copies=hot:2 compression=zstd-9")
}

func TestBuckets(t *testing.T) {
	all := machines(t, "nas", "reader", "s3.example")
	m, reader, provider := all[0], all[1], all[2]
	p := read(t, "guides/buckets.md")
	read(t, "troubleshooting/buckets.md").skip("An object is lost or damaged", "it needs a damaged bucket; the script bucketdamage in cmd/strake runs it")
	provider.write("s3.toml", "s3.listen = \"0.0.0.0:443\"\ntls.mode = \"own\"")
	provider.serve("strake serve --config s3.toml")
	const key = "the-secret-of-the-bucket"
	provider.run("echo " + key + " >secret; strake mkdir /family; strake access-key create admin --id AKIAEXAMPLE --secret-file secret")
	for _, each := range []*machine{m, reader} {
		each.write("ca.pem", provider.run("cat /var/lib/strake/tls/ca.pem"))
		each.disks("/var/cache")
	}
	const env = "env SSL_CERT_FILE=ca.pem AWS_ENDPOINT_URL=https://s3.example AWS_ACCESS_KEY_ID=AKIAEXAMPLE AWS_SECRET_ACCESS_KEY=" + key + " "
	store := strings.NewReplacer("strake meta", env+"strake meta", "strake serve", env+"strake serve", "BUCKET/PREFIX", "family/all?path-style=true", "/tmp/", "/srv/")

	m.serve("env SSL_CERT_FILE=ca.pem strake serve")
	m.answer(p.sh("Add a bucket")+p.sh("Credentials"), []string{key, key})
	m.run(putPhoto+"; strake explain /photos/a.jpg", "cold: cloud")
	m.run(p.sh("Share a slow line")+"strake drive list", "08:00")
	m.run("cp /var/lib/strake/password FILE")
	m.stop("TERM")

	m.run(store.Replace(p.sh("Move a store into a bucket")))
	m.serve("env STRAKE_DATA=/var/cache/strake STRAKE_PASSWORD_FILE=FILE " + store.Replace(p.sh("Keep everything in one bucket")))
	m.run("cmp /mnt/strake/photos/a.jpg photo")
	reader.write("FILE", m.run("cat FILE"))
	reader.serve(store.Replace(p.sh("Read the same files on more machines")))
	reader.run("sha256sum </mnt/mirror/photos/a.jpg", m.run("sha256sum <photo"))
}

func TestStatusAndSettings(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/monitoring.md")
	m.installPackage()
	m.run("systemctl start strake")
	m.run(p.sh("Check the status"), "The server has started")
	p.skip("Get alerts", "it needs ntfy and a mail server; TestSetUp sends an alert to a webhook")
	p.skip("Get an alarm if the server dies", "it needs such a service; test/monitoring has one")
	m.run(p.sh("Change the configuration"), "notify.after = 5m  # shared")
	m.run("if strake config set memory.limit=256MiB; then false; fi", "restart")
	m.write("/etc/strake/strake.toml", p.next("Memory", "toml"))
	m.run(p.sh("Change the configuration")+"strake config show", "cache.chunks = 22MiB", "write.dirty = 45MiB", "segment.size = 21MiB")
	m.run(read(t, "troubleshooting/server.md").sh("The server is slow"))
}
