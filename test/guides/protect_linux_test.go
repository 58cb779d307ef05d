package guides

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

func TestTrashSnapshotsAndRetention(t *testing.T) {
	all := machines(t, "nas", "laptop")
	m, laptop := all[0], all[1]
	m.serve("strake serve --mount /srv/strake")
	m.run("cd /srv/strake; mkdir docs photos records /mnt/backup; echo old >docs/a; echo cat >photos/cat; touch records/202{5,6}.csv; rm -r photos")

	p := read(t, "guides/snapshots.md")
	m.run(p.sh("Restore a deleted file")+"cat /srv/strake/photos/cat", "restored /photos", "cat")
	m.run(p.sh("Empty the trash, or keep it longer"))
	m.run(p.sh("Take snapshots"), "monday")
	const change, restored = "echo new >/srv/strake/docs/a; touch /srv/strake/docs/new", "grep -x old /srv/strake/docs/a; test ! -e /srv/strake/docs/new"
	m.run(change)
	m.run(p.sh("Restore from a snapshot")+restored, "modified  /docs/a", "created   /docs/new")
	m.run(change)
	m.run(p.sh("Restore your own files") + restored)

	// Even an administrator's laptop can overwrite the files, but not their snapshots.
	m.write("password", "correct horse")
	m.run("strake network open; strake user create --person anna --admin --password-file password; echo diary >/srv/strake/home/anna/a")
	laptop.run("strake connect " + find(t, pairingCode, m.run("strake pair anna")))
	m.run("strake snapshot create good")
	m.await("strake snapshot list", "auto-")
	scheduled := find(t, `(auto-\S+)`, m.run("strake snapshot list"))
	laptop.run("echo encrypted >~/Strake/home/anna/a; sync ~/Strake/home/anna/a")
	laptop.run("if strake snapshot remove "+scheduled+" || strake snapshot schedule unset; then exit 1; fi", "protected")
	m.run(strings.Replace(p.sh("Ransomware"), "SNAPSHOT", "good", 1) + "grep -x diary /srv/strake/home/anna/a")

	m.run(p.sh("Make files unchangeable"))
	m.run("cd /srv/strake/records; if rm 2025.csv || rm 2026.csv || strake snapshot remove audit; then exit 1; fi", "not permitted")
	m.run(p.sh("Copy or back up a snapshot") + "grep -x old /mnt/backup/docs/a; grep -x old /srv/strake/docs-monday/a; umount /mnt/backup")
}

func TestKeys(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/keys.md")
	m.disks("/dev/shm")
	m.installPackage()
	m.run("systemctl start strake; " + putPhoto)
	m.answer(p.sh("Change the password"), []string{"a second password", "a second password"})
	m.run(p.sh("A password or key leaked"))

	protect, unlock, _ := strings.Cut(p.sh("Protect against theft"), "\n")
	m.answer(protect, []string{"a third password", "a third password"})
	m.run("test ! -e /var/lib/strake/password; systemctl stop strake")
	m.disks("/dev/shm") // as after a boot
	m.run("setsid systemctl start strake >/dev/null 2>&1 &")
	m.await("strake status 2>&1 || true", "locked")
	m.answer(unlock, []string{"a third password"})
	m.await("cat /run/strake.out", "\nready")
	m.run(checkPhoto)
	p.skip("Start unattended with a TPM", "it needs systemd and a TPM")
	p.skip("Use a key file, Vault or AWS KMS", "it needs Vault")
}

func TestMoveIn(t *testing.T) {
	nas := machines(t, "nas")[0]
	provide(nas, "minio", "mc")
	p := read(t, "guides/migrate.md")
	minio := harness.Start(t, nas.command(t.Context(), `echo $$ >/run/minio.pid
		MINIO_ROOT_USER=minioadmin MINIO_ROOT_PASSWORD=PASSWORD MINIO_UPDATE=off MINIO_BROWSER=off exec minio server /srv/minio`))
	nas.serve("strake serve")

	nas.run("mkdir -p /srv/projects /mnt/usb holiday; echo plan >/srv/projects/plan; echo sun >holiday/beach")
	nas.run(p.sh("Copy directories"), "the source can be erased")
	nas.run(p.sh("Copy files in and out"))
	nas.run("cat copy/plan /mnt/usb/projects/holiday/beach", "plan\nsun")

	// Without --api, mc tries signature version 4 and then 2, and keeps version 2 if MinIO became ready in between.
	nas.run("mc alias set --api S3v4 root http://nas:9000 minioadmin PASSWORD")
	nas.await("mc ls root; mc admin policy list root", "readwrite")
	nas.run(`mc mb --with-versioning root/photos; echo one | mc pipe root/photos/a
		mc admin user add root app app-secret; mc admin policy attach root readwrite --user app
		mc alias set app http://nas:9000 app app-secret`)
	nas.run(p.sh("2. Copy while MinIO runs"), "0 failed")
	nas.run(`echo two | mc pipe app/photos/a
		mc admin user svcacct add root minioadmin --access-key late --secret-key late-secret
		mc alias set late http://nas:9000 late late-secret`)
	versions := nas.run("mc ls --versions app/photos")
	nas.run(p.sh("3. Stop the writers, and verify"), "the source can be erased")
	nas.run(p.sh("4. Keep the root user's key"))
	p.skip("5. Take over the port", "there is no systemd")
	nas.run("kill $(cat /run/minio.pid)")
	harness.Until(t, "MinIO has exited", minio.Exited)
	nas.run(p.sh("5. Take over the port"))
	nas.run(p.sh("6. Check, and start the clients"), "is ready")

	nas.run("strake network", "other machines reach s3 at ")
	const breaks = "clients that use http:// stop working"
	nas.answer("! strake network open", []string{"n"}, breaks, "nothing was changed")

	nas.stop("TERM")
	nas.serve("strake serve")
	for _, client := range []string{"app", "late", "root"} {
		nas.run("mc ls --versions "+client+"/photos", versions)
	}
	nas.run("echo three | mc pipe app/photos/b; strake cat /photos/a; strake cat /photos/b", "two\nthree")
	nas.run("strake network open", "warning: ", breaks, "open to the network")
	p.skip("Other S3 servers", "it names another server; test/buckets has some")
}
