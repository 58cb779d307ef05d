package guides

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// provide puts programs of MinIO on the PATH of m. The client must lie beside the server: mc is also a file manager.
func provide(m *machine, programs ...string) {
	m.t.Helper()
	server, err := exec.LookPath("minio")
	if err != nil {
		server = servers.Find(m.t, "minio.env/bin/minio")
	}
	dir := filepath.Dir(server)
	for _, name := range programs {
		m.run("ln -s " + filepath.Join(dir, name) + " ~/bin/" + name)
	}
}

// accessKey finds the id and the secret in the output of the command that made a key.
func accessKey(t *testing.T, out string) (id, key string) {
	t.Helper()
	m := regexp.MustCompile(`(?s)\b(SK[A-Z0-9]{18})\b.*?(?i:secret)[^\n]*?(\S{40})`).FindStringSubmatch(out)
	if m == nil {
		t.Fatalf("there is no access key in:\n%s", out)
	}
	return m[1], m[2]
}

func TestMounts(t *testing.T) {
	all := machines(t, "nas", "laptop")
	nas, laptop := all[0], all[1]
	p := read(t, "guides/mounts.md")
	nas.serve("strake serve --mount /mnt/strake")
	nas.run(p.sh("On the server"))

	laptop.write("~/.strake-token", secret(t, nas.run(p.sh("From another machine"))))
	laptop.write("ca.pem", nas.run("cat /var/lib/strake/tls/ca.pem"))
	laptop.run(p.sh("From another machine"))
	laptop.run("echo hello >~/nas/greeting")
	nas.run("cat /mnt/strake/greeting", "hello")
	nas.run(p.sh("List the mounts"), "laptop")
	laptop.run("strake umount ~/nas")

	const password = "a long secret"
	nas.write("secret", password)
	nas.run("strake user create ann --policy readwrite --no-key; strake access-key create ann --secret-file secret; strake mkdir /photos")
	laptop.write("~/.strake-secret", password)
	laptop.run(p.sh("Mount as a user"))
	laptop.run("ls ~/nas; strake umount ~/nas", "photos")

	p.skip("Mount at boot", "it writes to /sbin; test/clients tries the lines for NFS and 9P")
	nas.run("strake mount /mnt/a; strake mount /mnt/b")
	nas.run(p.sh("Share files between mounts"), "one\n")
	nas.run(strings.NewReplacer("/mnt/nas", "/mnt/a", "8h", "1s --size 4MiB").Replace(p.sh("Test a mount")), "everything is as it was written")
}

func TestNFSAndNBD(t *testing.T) {
	all := machines(t, "nas", "laptop")
	nas, laptop := all[0], all[1]
	p := read(t, "guides/nfs.md")
	nas.serve("strake serve")
	nas.write("exports.toml", strings.Replace(p.next("Mount by NFS", "toml"), "192.168.1.", "10.0.0.", 1))
	nas.run(p.sh("Mount by NFS"))
	laptop.run("strake mount /mnt --via nfs --server nas --print", "nas:/", "vers=4.2")
	nas.run(p.sh("Mount by 9P"))
	laptop.run(": </dev/tcp/nas/564")

	const why = "it needs the kernel's client; test/clients has it"
	p.skip("Mount by 9P", why)
	nas.run(p.sh("Block devices by NBD"))
	p.skip("Block devices by NBD", why)
	nas.run(p.sh("Attach from other machines"), "attach it with: nbd-client SERVER 10809 -N vm")
	laptop.run("nbdinfo --size nbd://nas:10809/vm", "107374182400")
	p.skip("Attach from other machines", why)
	nas.run(p.sh("Snapshot, clone and resize a disk"))
	nas.run("strake nbd list", "200.0 GiB")
	nas.run("strake trash list", "/.nbd/test")
}

func TestS3(t *testing.T) {
	all := machines(t, "nas", "laptop")
	nas, laptop := all[0], all[1]
	provide(nas, "mc")
	provide(laptop, "mc")
	p := read(t, "guides/s3.md")
	nas.serve("strake serve")
	app, appSecret := accessKey(t, nas.run(p.sh("Turn S3 on and get a key")))
	for _, m := range all {
		m.run("mkdir -p ~/.mc/certs/CAs")
		m.write("~/.mc/certs/CAs/ca.pem", nas.run("cat /var/lib/strake/tls/ca.pem"))
	}
	laptop.run("mc alias set -- nas https://nas:7421 " + app + " " + appSecret + "; mc mb nas/photos; echo purr | mc pipe nas/photos/cat.jpg")
	nas.run("strake cat /photos/cat.jpg", "purr")

	nas.write("team.json", strings.Replace(p.next("Access policies", "json"), "192.168.1.0/24", "10.0.0.2/32", 1))
	carol, carolSecret := accessKey(t, nas.run(p.sh("Access policies")))
	for _, m := range all {
		m.run("mc alias set -- carol https://nas:7421 " + carol + " " + carolSecret)
	}
	laptop.run("mc cp README.md carol/builds/a; mc cp README.md carol/home/carol/notes; mc ls carol/home/carol/", "notes")
	laptop.run("! mc ls carol/home/", "no policy of carol allows s3:ListBucket")
	laptop.run("! mc cat carol/photos/cat.jpg", "Insufficient permissions")
	nas.run("! mc cat carol/builds/a", "Insufficient permissions")

	laptop.run("mc version enable nas/photos; echo hiss | mc pipe nas/photos/cat.jpg")
	p.skip("Keep versions and lock objects", "it needs the AWS CLI")
	nas.run("cp /var/lib/strake/tls/ca.pem .; TOKEN=$(cat /var/lib/strake/token)\n" + p.sh("Keep versions and lock objects"))
	laptop.run("mc version info nas/photos", "un-versioned")

	nas.run(strings.ReplaceAll(p.sh("Users and access keys"), "SKOLD", app))
	laptop.run("! mc ls nas/photos")
	for _, heading := range []string{"Use a client", "Expire objects, or move them to slower drives", "SSE-C", "Publish a website", "Get events"} {
		p.skip(heading, "it needs the AWS CLI")
	}
}

func TestREST(t *testing.T) {
	nas := machines(t, "nas")[0]
	p := borrow(t, "reference/rest.md")
	nas.serve("strake serve")
	nas.run("rm /var/lib/strake/token; echo purr >photo.jpg") // a recovered server has no token file
	nas.run(p.sh("Make a request"), `{"entries":[{"name":"photo.jpg"`)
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
