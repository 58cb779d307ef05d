package guides

import (
	"regexp"
	"strings"
	"testing"
)

func TestQuickstart(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "start/quickstart.md")
	p.skip("Start the server", "it builds the program, and then runs the next command")
	m.serve("strake serve --mount ~/strake")
	m.run(p.sh("Store some files"), "first.txt", "README.md")
	m.disks("/mnt/disk2")
	m.run(p.sh("Survive a dead disk"), "all is well")
	m.run(p.sh("Survive a mistake"), "hello")
	m.run(p.sh("Survive a mistake"))
}

// secret finds a token or an invite in the output of the command that made it.
func secret(t *testing.T, out string) string {
	t.Helper()
	s := regexp.MustCompile(`strake-[\w-]{16,}`).FindString(out)
	if s == "" {
		t.Fatalf("there is no secret in:\n%s", out)
	}
	return s
}

func TestMounts(t *testing.T) {
	all := machines(t, "nas", "laptop")
	nas, laptop := all[0], all[1]
	p := read(t, "guides/mounts.md")
	nas.write("/etc/strake/strake.toml", p.next("From another machine", "toml"))
	nas.serve("strake serve --config /etc/strake/strake.toml --mount /mnt/strake")
	nas.run(p.sh("On the server"))
	p.skip("Large files are read again and again", "it needs Linux 6.9; internal/door/fuse tests it")

	laptop.write("~/.strake-token", secret(t, nas.run(p.sh("From another machine"))))
	laptop.write("ca.pem", nas.run("cat /var/lib/strake/tls/ca.pem"))
	laptop.run(p.sh("From another machine"))
	laptop.run("echo hello >~/nas/greeting")
	nas.run("cat /mnt/strake/greeting", "hello")
	nas.run(p.sh("Who is connected?"), "laptop")
	laptop.run("strake umount ~/nas")

	const password = "a long secret"
	nas.write("secret", password)
	nas.run("strake user create ann --policy readwrite --no-key; strake access-key create ann --secret-file secret; strake mkdir /photos")
	laptop.write("~/.strake-secret", password)
	laptop.run(p.sh("Mount as a user"))
	laptop.run("ls ~/nas; strake umount ~/nas", "photos")

	p.skip("By NFS or 9P", "it needs the kernel's clients; test/clients has them")
	laptop.run(p.sh("By NFS or 9P"), "nas:/")
	p.skip("Mount at every start", "it writes to /sbin")
}

func TestSnapshotsAndTrash(t *testing.T) {
	m := machines(t, "nas")[0]
	m.serve("strake serve --mount /mnt/strake")
	m.run("cd /mnt/strake; mkdir -p docs vm/golden photos scratch; echo old >docs/a; echo disk >vm/golden/image; echo cat >photos/cat")

	p := read(t, "guides/snapshots.md")
	m.run(p.sh("Snapshots and clones"))
	m.run("echo new >/mnt/strake/docs/a; touch /mnt/strake/docs/new")
	const back = "I changed or deleted something and want it back"
	m.run(p.sh(back), "modified  /docs/a", "created   /docs/new")
	m.run(p.sh(back))
	m.run("cat /mnt/strake/docs/a; test ! -e /mnt/strake/docs/new", "old")
	m.run(p.sh("Take snapshots automatically"))
	m.run(p.sh("Keep a snapshot from being deleted"))
	m.run("if strake snapshot delete audit-2026; then exit 1; fi")
	m.run("mkdir /mnt/backup; strake snapshot create monday; strake snapshot create tuesday")
	m.run(strings.ReplaceAll(p.sh("Back up a snapshot with another program"), "NAME", "monday")+"cat /mnt/backup/docs/a", "old")
	m.run(p.sh("What `diff` shows"))
	m.run(p.sh("Copy a directory at once")+"cat /mnt/strake/vm/test/image", "disk")

	p = read(t, "guides/trash.md")
	m.run("rm -r /mnt/strake/photos")
	m.run(p.sh("Trash: I deleted a file or directory")+"cat /mnt/strake/photos/cat", "restored /photos", "cat")
	m.run("rm -r /mnt/strake/photos")
	m.run(p.sh("Free the space now"))
	m.run(p.sh("Keep deleted files longer, or not at all"))
}

func TestDrives(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/drives.md")
	m.disks("/mnt/disk2", "/mnt/disk3", "/mnt/disk4", "/mnt/new")
	// Write-back in the middle of a slow upload cuts a chunk, and a backup repairs only equal chunks.
	m.write("strake.toml", `write.flush_age = "1h"`)
	const serve = "strake serve --config strake.toml"
	m.serve(serve)
	m.run(p.sh("Add a drive"))
	m.run("strake drive add disk3 /mnt/disk3/strake; head -c 8M /dev/urandom >big; strake put big /big; strake flush --copies")
	m.run(p.sh("Drives: disks that die, fill up or move"), "disk3")

	m.stop("TERM")
	m.run("umount /mnt/disk3")
	m.disks("/mnt/disk3")
	m.serve(serve)
	m.run(p.sh("A disk died"))
	m.run(p.sh("A disk is failing"))
	m.run(p.sh("A disk is full"))

	m.stop("TERM")
	m.run("mkdir /mnt/elsewhere; mount --move /mnt/new /mnt/elsewhere")
	m.serve(serve)
	m.run(p.sh("A disk is mounted at another place now"))
	m.run(p.sh("Remove a drive"))
	m.await(p.sh("Remove a drive"), "")
	m.run(p.sh("A drive belongs to another store"))
	m.run("strake cat /big | cmp - big")

	m.run("mkdir -p /mnt/backup/photos; cp big /mnt/backup/photos; strake sync /mnt/backup/photos strake:/photos")
	m.stop("TERM")
	m.run("rm -rf /mnt/disk?/strake/seg/* /var/lib/strake/drives/main/seg/*")
	m.serve(serve)
	m.run("if strake cat /big >/dev/null; then false; fi")
	m.run(p.sh("Some files are lost"))
	m.run("strake cat /photos/big | cmp - big; strake cat /big | cmp - big")
}

func TestUsers(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/users.md")
	m.serve("strake serve --mount /mnt/strake")
	m.write("password", "correct horse")
	typed := strings.NewReplacer("user add ", "user add --password-file password ", "user passwd ", "user passwd --password-file password ")
	m.run(typed.Replace(p.sh("Add a person")))
	m.run(p.sh("Share a folder"))
	m.run(strings.TrimSpace(p.sh("Who has access")) + " | grep 'anna.*their private folder'")
	m.run(typed.Replace(p.sh("Change a password")))
	m.run(p.sh("Users for programs"))
	m.write("family.json", p.next("One policy for a group", "json"))
	m.run(p.sh("One policy for a group"))
	m.run(p.sh("One policy for a group"))
	m.write("deploy.json", p.next("A team", "json"))
	m.write("builds.json", p.next("A team", "json"))
	m.run(p.sh("A team"))
	m.run(p.sh("Users and permissions of files"))
	m.run("strake access-key create ann --id SKOLD")
	m.run(p.sh("Replace a key"))

	p = read(t, "guides/sign-in.md")
	m.run("(" + p.sh("Second factor") + ") >said 2>&1 || true; grep 'anna has no second factor' said")
	p.skip("Tokens of programs", "it needs an issuer; internal/auth/oidc has one")
}
