package guides

import (
	"testing"
)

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
