package guides

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// find returns the first group of a pattern in the output of a command.
func find(t *testing.T, pattern, out string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if match == nil {
		t.Fatalf("%s is not in:\n%s", pattern, out)
	}
	return match[1]
}

const pairingCode = `strake connect (\w{5}(?:-\w{5}){3})`

// Every block of the page runs. The files then come back without the disks, from the NAS and the bucket.
func TestSetUp(t *testing.T) {
	all := machines(t, "server", "laptop", "s3.example.com")
	server, laptop, provider := all[0], all[1], all[2]
	server.disks("/mnt/disk1", "/mnt/disk2")
	server.run("for d in /mnt/disk?; do mount -o remount,size=400m $d; done") // small beside the NAS
	server.nas("/mnt/nas")
	provider.write("s3.toml", "[s3]\nlisten = \"10.0.0.3:443\"\n[tls]\nmode = \"own\"")
	provider.serve("strake serve --config s3.toml")
	provider.write("secret.txt", "the-secret-of-the-bucket")
	provider.run("strake mkdir /family; strake access-key create admin --id KEYID --secret-file secret.txt")
	authority, alerts := server.webhook("ntfy.example.com")
	server.trust(authority + provider.run("cat /var/lib/strake/tls/ca.pem"))
	server.write("secret.txt", "the-secret-of-the-bucket")
	server.write("anna.txt", "correct horse")
	server.write("ben.txt", "battery staple")
	server.serve("strake serve")

	p := read(t, "start/setup.md")
	server.run(p.sh("In the browser"), "#signin=")
	server.run(p.sh("Add the disks"), "/mnt/disk1/strake", "/mnt/disk2/strake")
	server.run(p.sh("Add a NAS or a bucket"), "/mnt/nas/strake")
	server.run(p.sh("Add a NAS or a bucket"))
	server.run(p.sh("Choose the copies"), "Copies: Recent files on a disk, more on the NAS and everything in the bucket", "24 hourly, 14 daily and 8 weekly")
	server.run(p.sh("Open the network and add people"), "https://10.0.0.1:7420/", "/home/ben")
	server.run(p.sh("In the browser"), "https://10.0.0.1:7420/#signin=")
	server.run(p.sh("Get alerts"))
	if alerts.Load() == 0 {
		t.Error("no test message has arrived")
	}
	server.run(find(t, `run: (strake kit saved \w+)`, server.run(p.sh("Save the recovery kit"))))
	server.run(p.sh("Check the result"), "all is well\n", "note: when drive nas fills up")
	server.run("strake status --check; strake status --json", `"nothing is lost until drive nas fills up"`)

	code := find(t, pairingCode, server.run(p.sh("Connect a laptop")))
	laptop.run(strings.Replace(p.sh("Connect a laptop"), "CODE", code, 1), "as anna", "everything is saved")
	laptop.run("test ! -e ~/Strake/home/ben; head -c 3M /dev/urandom >photo; cp photo ~/Strake/home/anna/; strake status", "everything is saved")
	server.run("strake flush --copies")
	server.stop("KILL")
	server.run("umount /mnt/disk1 /mnt/disk2; rm -r /var/lib/strake; strake recover kit.txt --yes")
	server.serve("strake serve")
	server.run("strake cat /family/hello.txt; strake cat /home/anna/photo | sha256sum", "hello", laptop.run("sha256sum <photo"))
}

// The store of an ordinary user becomes the service's, with its drives, people, laptop and kit.
func TestFromMakeRunToAService(t *testing.T) {
	all := machines(t, "server", "laptop")
	m, laptop := all[0], all[1]
	p := read(t, "start/install.md")
	for _, heading := range []string{"Install", "Linux", "Container"} {
		p.skip(heading, "it builds or installs packages; test/packages does that")
	}
	p.skip("macOS", "it needs a Mac")

	// Distributions let everybody open /dev/fuse. The home is a file system of its own, so mv has to copy.
	m.disks("/mnt/disk1", "/mnt/disk2", "/mnt/home")
	m.run("mknod -m 666 /mnt/fuse c 10 229; mount --bind /mnt/fuse /dev/fuse; chown 1000:1000 /mnt/disk? /mnt/home")
	m.run("rm /etc/passwd; printf 'root:x:0:0::/root:/bin/sh\nanna:x:1000:1000::/mnt/home:/bin/sh\n' >/etc/passwd")
	const anna = "setpriv --reuid 1000 --regid 1000 --clear-groups env -C /mnt/home HOME=/mnt/home "
	m.serve(anna + "strake serve --mount /mnt/home/strake")
	before := m.run(anna + `bash -euc 'echo correct horse >password
		strake setup --disk /mnt/disk1 --disk /mnt/disk2 --copies recommended --network --person anna --password-file password --kit kit.txt
		head -c 3M /dev/urandom >photo; cp photo strake/; strake flush --copies; strake pair anna'`)
	laptop.run("strake connect "+find(t, pairingCode, before)+"; echo hello >~/Strake/family/note; strake status", "everything is saved")
	m.stop("INT")
	m.run("if grep /mnt/home/strake /proc/mounts; then exit 1; fi")

	// The machine has no systemd. Its stand-in runs the packaged unit's command with the unit's capabilities.
	unit, err := os.ReadFile("../../deploy/packages/strake.service")
	if err != nil {
		t.Fatal(err)
	}
	config, err := os.ReadFile("../../deploy/packages/strake.toml")
	if err != nil {
		t.Fatal(err)
	}
	key := func(name string) string { return find(t, `(?m)^`+name+`=(.*)`, string(unit)) }
	capabilities := strings.NewReplacer("CAP_", ",+", " ", "").Replace(key("CapabilityBoundingSet"))
	shell := fmt.Sprintf(`HOME=/mnt/home
sudo() { HOME=/root "$@"; }
systemctl() {
	(umask %s; exec setpriv --no-new-privs --bounding-set -all%s %s) >/run/journal 2>&1 &
	until grep -qs ^ready /run/journal; do kill -0 $! || { cat /run/journal; return 1; }; sleep 0.1; done
}
`, key("UMask"), strings.ToLower(capabilities), strings.TrimPrefix(key("ExecStart"), "/usr/bin/"))
	const move = "From make run to a service"
	m.write("/etc/strake/strake.toml", string(config)+p.next(move, "toml"))
	steps := p.sh(move)
	m.run("mkdir -p /var/lib/strake/meta")
	if _, err := m.try(shell + steps); err == nil || !strings.Contains(err.Error(), "Directory not empty") {
		t.Fatalf("a store of the service is not left alone: %v", err)
	}
	m.run("rmdir /var/lib/strake/meta /var/lib/strake")
	m.run(shell+steps, "nothing is damaged, but you need a recovery kit", "/var/lib/strake/drives/main")
	m.run(shell + p.sh(move))

	m.run(anna + "bash -euc 'cmp photo /srv/strake/photo; echo more >>/srv/strake/photo; echo new >/srv/strake/new'")
	laptop.run("strake status; cat ~/Strake/family/note", "hello")
	laptop.run("echo again >~/Strake/home/anna/note; strake status", "everything is saved")
	m.run("strake flush --copies; strake status --check; strake recover /mnt/home/kit.txt --dry-run")
	m.run("if grep -E 'level=(WARN|ERROR)|rolling forward' /run/journal; then exit 1; fi")
}
