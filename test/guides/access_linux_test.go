package guides

import (
	"strings"
	"testing"
)

func TestPeople(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/users.md")
	m.serve("strake serve --mount /srv/strake")
	m.write("password", "correct horse")
	typed := strings.NewReplacer("--person ", "--password-file password --person ", "user passwd ", "user passwd --password-file password ")
	m.run(typed.Replace(p.sh("Add a person")))
	m.run(typed.Replace(p.sh("Change a password")))
	m.run(p.sh("Share a folder"), "/home/anna/holiday")
	m.run(strings.TrimSpace(p.sh("See who has access")) + " | grep 'anna.*their private folder'")
	const link = `(http://\S+)`
	m.run("echo cat >/srv/strake/photos/cat; echo scan >scan.pdf")
	m.run("curl -fsS "+strings.TrimSuffix(find(t, link, m.run(p.sh("Give a link to somebody without an account"))), "/")+"/cat", "cat")
	m.run("curl -fsST scan.pdf "+find(t, link, m.run(p.sh("Receive files")))+"; cat /srv/strake/inbox/scan.pdf", "scan\n")
	m.run(p.sh("Use the console"), "#signin=")
	m.run("("+p.sh("Add a second factor")+") 2>&1 || true", "anna has no second factor")
	m.run("strake network open; strake app-password laptop --user anna")
	m.run(p.sh("Revoke access") + "test -d /srv/strake/home/ben")
	m.run(p.sh("Tokens"))
	m.run(p.sh("File permissions"))
	m.run(p.sh("File permissions")+"strake put scan.pdf /inbox/new.pdf; getfacl -ne /srv/strake/inbox/new.pdf | grep user:1000", "effective:rw-")
	p.skip("Temporary S3 credentials", "it needs an issuer; internal/auth/oidc has one")
}

func TestDevicesAndAwayFromHome(t *testing.T) {
	all := machines(t, "nas", "laptop")
	m, laptop := all[0], all[1]
	m.serve("strake serve")
	m.write("password", "correct horse")
	m.run("strake user create --person anna --password-file password; strake mkdir /home/anna/Documents; strake put password /home/anna/Documents/")

	p, away := read(t, "guides/devices.md"), read(t, "guides/outside.md")
	const fingerprint = `authority +SHA-256 (\S+)`
	m.run(away.sh("HTTPS"))
	laptop.run(away.sh("HTTPS"), find(t, fingerprint, m.run("strake network")))

	// Only the download covers a public name that was added later. The file in the data directory still serves the first names.
	m.run("strake config set tls.names=nas.example.org")
	laptop.write("first.pem", m.run("cat /var/lib/strake/tls/ca.pem"))
	laptop.run(read(t, "troubleshooting/sign-in.md").sh("The certificate is not trusted"), find(t, fingerprint, m.run("strake network")))
	const byPublicName = " --connect-to ::nas: https://nas.example.org:7420/healthz"
	laptop.run("curl -fsS --cacert first.pem https://nas:7420/healthz; curl -fsS --cacert ca.pem" + byPublicName)
	laptop.run("curl -fsS --cacert first.pem"+byPublicName+" 2>&1 || true", "permitted subtree violation")

	code := find(t, pairingCode, m.run(p.sh("Connect a computer")))
	laptop.run(strings.Replace(p.sh("Connect a computer"), "CODE", code, 1), "as anna")
	laptop.run(p.sh("Is everything saved?"), "everything is saved")
	password := find(t, `(?mi)^ *password:? +(\S+)`, m.run(p.sh("WebDAV")))
	laptop.run("curl -fsS --cacert ca.pem -u anna:"+password+" https://nas:7422/home/anna/Documents/password", "correct horse")
	m.run(p.sh("Names from a Mac"))
	laptop.run(away.sh("Work without the server"), "has 1 file")

	// The laptop leaves the house, and reaches the server only at an address such as Tailscale gives.
	m.run("ip address add 100.64.0.1/10 dev eth0")
	laptop.run("ip address add 100.64.0.2/10 dev eth0; ip address del 10.0.0.2/24 dev eth0")
	laptop.run(away.sh("Tailscale"))
	laptop.run("echo away >~/Strake/home/anna/postcard; strake status", "100.64.0.1", "everything is saved")
	laptop.run(p.sh("Disconnect or revoke"))
	m.run("strake cat /home/anna/postcard", "away")

	away.skip("WireGuard", "it is WireGuard's own command")
	for _, heading := range []string{"Samba", "Time Machine", "Share a mount by hand"} {
		p.skip(heading, "it needs Samba's accounts and services; test/samba has them")
	}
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
	nas.run("strake client mounts", "laptop")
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
