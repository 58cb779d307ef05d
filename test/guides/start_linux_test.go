package guides

import (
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
