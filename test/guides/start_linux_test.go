package guides

import (
	"fmt"
	"os"
	"path/filepath"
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

// sudo is a prefix for a script of the home guide. The machines run everything as root.
const sudo = "sudo() { \"$@\"; }\n"

const needsPackages = "it builds or installs packages; test/packages does that"

func TestInstall(t *testing.T) {
	p := read(t, "start/install.md")
	p.skip("Install Strake", "it needs the repository's address")
	p.skip("Try it", "TestREADME runs it")
	p.skip("Install it as a service", needsPackages)
	p = read(t, "guides/install.md")
	p.skip("Install on other systems", needsPackages)
	p.skip("Container", needsPackages)
	p.skip("macOS", "it needs a Mac")
	read(t, "start/windows-mac.md").skip("Connect Windows or a Mac", "it needs Samba's accounts and services; test/samba has them")
}

// A family moves its photos in, replaces a disk, loses the system disk, and travels. TestHomeGuide in
// test/console does the steps that need a browser.
func TestHomeGuide(t *testing.T) {
	all := machines(t, "nas", "laptop")
	m, laptop := all[0], all[1]
	m.installPackage()
	m.disks("/mnt/disk1", "/mnt/disk2", "/mnt/disk3", "/mnt/old")
	m.run(`systemctl start strake; echo correct horse >anna
		strake setup --disk /mnt/disk1 --disk /mnt/disk2 --copies recommended --network --person anna --password-file anna --kit kit.txt`)
	m.run("strake kit saved " + strings.Fields(m.run("head -1 kit.txt"))[3])
	laptop.run("strake connect " + find(t, pairingCode, m.run("strake pair anna")) + " nas; mkdir Strake/home/anna/Documents")

	const moveIn = "Move your files in"
	p := read(t, "start/move-in.md")
	sum := m.run("mkdir /mnt/old/photos; cd /mnt/old/photos; head -c 3M /dev/urandom >cat.jpg; echo blurred >dog.jpg; sha256sum <cat.jpg")
	m.run(sudo + p.sh(moveIn) + "rm /mnt/old/photos/dog.jpg")
	m.run(sudo+p.sh(moveIn), "The copy is the same as the source: the source can be erased.")
	m.run(sudo+p.sh(moveIn), "clean")
	laptop.run("cd Strake/family/photos; test ! -e dog.jpg; mv cat.jpg tom.jpg; echo Tom >names; strake status", "everything is saved")

	m.run("strake flush --copies; rm -r /mnt/disk2/strake")
	m.await("strake status || true", "drive disk2 is unreachable")
	m.run(sudo + read(t, "start/replace-a-disk.md").sh("Replace a disk") + "test -e /mnt/disk3/strake/meta/keyring")
	m.await("strake status || true", "all is well")

	m.run("strake flush; systemctl kill -s KILL strake; rm -r /var/lib/strake")
	p = read(t, "start/dead-machine.md")
	p.skip("Get the files back", needsPackages)
	m.answer(sudo+p.sh("Get the files back"), []string{"y"}, "Go on?", "clean")
	m.run(sudo+p.sh("Get the files back"), "family")
	m.run(sudo + p.sh("Replace the lost disks"))
	m.await("strake status || true", "all is well")
	laptop.run(strings.Replace(p.sh("Reconnect your devices"), "NEW-ADDRESS", "10.0.0.1", 1)+"strake status", "the server went back to 20")
	laptop.run(p.sh("Reconnect your devices"), "everything is saved")
	laptop.run("strake cat /family/photos/tom.jpg | sha256sum", sum)

	const away = "Reach your files away from home"
	p = read(t, "start/away.md")
	m.run("ip address add 100.64.0.1/10 dev eth0")
	laptop.run("ip address add 100.64.0.2/10 dev eth0; ip address del 10.0.0.2/24 dev eth0")
	laptop.run(p.sh(away))
	laptop.run(p.sh(away)+"echo away >Strake/family/postcard; strake status", "100.64.0.1", "everything is saved")
}

// The home guide is read in half an hour, from page to page.
func TestHomeGuideIsShort(t *testing.T) {
	const next = `\nNext: \[[^\]]+\]\(([^)]+)\)\.\n$`
	pages, err := filepath.Glob("../../docs/start/*.md")
	if err != nil {
		t.Fatal(err)
	}
	name, words := "install.md", 0
	for range pages {
		content, err := os.ReadFile("../../docs/start/" + name)
		if err != nil {
			t.Fatal(err)
		}
		text := string(content)
		words += len(strings.Fields(text))
		if strings.Count(text, "**Warning:**") > 1 {
			t.Errorf("%s has more than one warning", name)
		}
		name = find(t, next, text)
	}
	if name != "../README.md" {
		t.Errorf("the pages lead to %s, and not to the table of contents", name)
	}
	if words > 4500 {
		t.Errorf("the home guide has %d words, want 4,500 at most", words)
	}
}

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

	p := read(t, "guides/setup.md")
	server.run(sudo+read(t, "start/setup.md").sh("Set up the server"), "#signin=")
	server.run(p.sh("Add the disks"), "/mnt/disk1/strake", "/mnt/disk2/strake")
	server.run(p.sh("Add a NAS or a bucket"), "/mnt/nas/strake")
	server.run(p.sh("Add a NAS or a bucket"))
	server.run(p.sh("Choose the copies"), "Copies: Recent files on a disk, more on the NAS and everything in the bucket", "24 hourly, 14 daily and 8 weekly")
	server.run(p.sh("Open the network and add people"), "https://10.0.0.1:7420/", "/home/ben")
	server.run("strake setup --browser", "https://10.0.0.1:7420/#signin=")
	server.run(p.sh("Get alerts"))
	if alerts.Load() == 0 {
		t.Error("no test message has arrived")
	}
	server.run(find(t, `run: (strake kit saved \w+)`, server.run(p.sh("Save the recovery kit"))))
	server.run(p.sh("Check the result"), "all is well\n", "note: when drive nas fills up")
	server.run("strake status --check; strake status --json", `"nothing is lost until drive nas fills up"`)

	const connect = "Connect a Linux laptop"
	p = read(t, "start/laptop.md")
	code := find(t, pairingCode, server.run("strake pair anna"))
	laptop.run(strings.Replace(p.sh(connect), "CODE", code, 1), "as anna")
	laptop.run("echo hello >~/Strake/family/hello.txt\n"+p.sh(connect), "everything is saved")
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
	const move = "Turn `make run` into a service"
	p := read(t, "start/service.md")
	p.skip(move, needsPackages)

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
