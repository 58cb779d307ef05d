package guides

import (
	"os"
	"strings"
	"testing"
	"time"
)

// systemctl stands in for systemd, which the machines lack.
const systemctl = `#!/bin/bash
set -eu
case "$*" in
"enable --now strake" | "start strake")
	: >/run/strake.out
	setsid strake serve --config /etc/strake/strake.toml </dev/null >>/run/strake.out 2>&1 &
	echo $! >/run/strake.pid
	until grep -q ^ready /run/strake.out; do
		kill -0 $! || { cat /run/strake.out; exit 1; }
		sleep 0.05
	done ;;
"stop strake" | "kill -s KILL strake")
	kill -s "${3:-TERM}" "$(cat /run/strake.pid)"
	tail --pid "$(cat /run/strake.pid)" -s 0.05 -f /dev/null ;;
"restart strake")
	"$0" stop strake
	"$0" start strake ;;
*) exit 2 ;;
esac`

// installPackage gives the machine the packaged configuration, and a service that is not started.
func (m *machine) installPackage() {
	m.t.Helper()
	config, err := os.ReadFile("../../deploy/packages/strake.toml")
	if err != nil {
		m.t.Fatal(err)
	}
	m.write("/etc/strake/strake.toml", string(config))
	m.write("bin/systemctl", systemctl)
	m.run("chmod +x bin/systemctl; rm -f /etc/systemd; mkdir -p /etc/systemd/system; touch /etc/systemd/system/strake.service")
}

// answer runs a script on a terminal, and types the lines.
func (m *machine) answer(script string, lines []string, want ...string) {
	m.t.Helper()
	m.write("/run/script", script)
	m.write("/run/typed", strings.Join(lines, "\n"))
	m.run("script --quiet --return --command 'bash -eu /run/script' /dev/null </run/typed", want...)
}

const (
	// putPhoto stores a file that is too large for the metadata.
	putPhoto   = "head -c 3M /dev/urandom >photo; strake mkdir /photos; strake put photo /photos/a.jpg; strake flush --copies"
	checkPhoto = "strake cat /photos/a.jpg | cmp - photo"
)

// recoverySteps holds the blocks of "The machine died" that several situations share.
type recoverySteps struct{ recover, start, replaceDisks, removeMain, replaceMain string }

// Every block of the guide and of its troubleshooting page runs.
func TestRecovery(t *testing.T) {
	needMachines(t) // or the page would find the blocks of its subtests unused
	t.Parallel()
	p, trouble := read(t, "guides/recovery.md"), read(t, "troubleshooting/recovery.md")
	const disks = "4. Replace the lost disks"
	s := recoverySteps{
		recover: p.sh("2. Recover the store"), start: p.sh("3. Start the server"),
		replaceDisks: p.sh(disks), removeMain: p.sh(disks), replaceMain: p.sh(disks),
	}
	t.Run("from the bucket", func(t *testing.T) { recoverFromBucket(t, p, s) })
	t.Run("from the disks", func(t *testing.T) { recoverFromDisks(t, s) })
	t.Run("in other ways", func(t *testing.T) { recoverInOtherWays(t, p, trouble, s) })
	t.Run("into another bucket", func(t *testing.T) { recoverIntoBucket(t, p) })
}

// A store in a bucket loses that, and goes on in another with the copy on its disk.
func recoverIntoBucket(t *testing.T, p *page) {
	m := machines(t, "nas")[0]
	m.disks("/var/cache", "/mnt/disk", "/mnt/old", "/mnt/new")
	const serve = "strake serve --data /var/cache/strake --listen off --bucket file://"
	m.serve(serve + "/mnt/old")
	const here = "export STRAKE_DATA=/var/cache/strake; "
	m.run(here + "strake drive add disk /mnt/disk/strake --tier warm --mirror; cp /var/cache/strake/password FILE; " + putPhoto)
	m.stop("KILL")
	m.run("rm -r /mnt/old/* /var/cache/strake")
	restore := strings.ReplaceAll(p.sh("The bucket or TiKV is gone"), "s3://BUCKET/NEW", "file:///mnt/new")
	m.run(strings.TrimSpace(restore)+" || test $? = 3", "restored the metadata") // the drive in the old bucket is missing
	m.serve(serve + "/mnt/new --password-file FILE")
	m.run(here + checkPhoto)
}

// The family's server dies with both disks. Only the kit and the bucket are left, and the new machine has another address.
func recoverFromBucket(t *testing.T, p *page, s recoverySteps) {
	all := machines(t, "old", "new", "laptop", "cloud")
	old, fresh, laptop, cloud := all[0], all[1], all[2], all[3]
	cloud.write("s3.toml", `s3.listen = "0.0.0.0:7421"`)
	cloud.serve("strake serve --config s3.toml")
	cloud.run("echo the-secret-of-the-bucket >secret; strake mkdir /family; strake access-key create admin --id KEYID --secret-file secret")

	old.installPackage()
	old.disks("/mnt/disk1", "/mnt/disk2")
	old.run(`systemctl start strake; echo the-secret-of-the-bucket >secret; echo correct horse >anna
		strake setup --disk /mnt/disk1 --disk /mnt/disk2 --provider s3 --endpoint http://cloud:7421 --bucket family \
			--access-key KEYID --secret-key-file secret --copies hot:2,cold:1 --snapshots --network --person anna --password-file anna`)
	code := find(t, pairingCode, old.run("strake pair anna"))
	laptop.run("strake connect "+code+" old; head -c 3M /dev/urandom >essay; cp essay Strake/home/anna/; strake status", "everything is saved")
	old.run("strake snapshot create monday; strake flush --copies")
	create, saved, _ := strings.Cut(p.sh("Save a recovery kit"), "\n")
	old.run(create + "\nmv strake-recovery-kit-*.txt kit.txt")
	old.run(strings.Replace(saved, "ID", strings.Fields(old.run("head -1 kit.txt"))[3], 1))
	old.run(p.sh("Try a recovery first"), "the kit opens the store")
	paper := old.run("grep '^[0-9][0-9]:' kit.txt")
	old.run("strake flush; systemctl kill -s KILL strake") // the bucket learns that the kit is saved

	fresh.installPackage()
	fresh.write("kit.txt", paper)
	sum := laptop.run("sha256sum <essay")
	fresh.run(p.sh("You only need the files")+"sha256sum <out/main/home/anna/essay", sum)
	command := strings.Replace(s.recover, "strake recover", "strake recover --server-gone", 1) // it may have become idle
	fresh.answer(command, []string{"y"}, "Drive disk1 was not found", "Go on?", "clean", "Start the server with: systemctl enable --now strake")
	fresh.run(s.start, "family", "anna")
	fresh.run("strake cat /home/anna/essay | sha256sum; strake snapshot list", sum, "monday")
	fresh.disks("/mnt/disk1", "/mnt/disk2")
	fresh.run(s.replaceDisks+s.removeMain, "still missing: disk2", "drive main is removed", "all is well")
	laptop.run(strings.Replace(p.sh("5. Reconnect people and computers"), "NEW-ADDRESS", "10.0.0.2", 1), "as anna", "the server went back to 20")
	laptop.run("cmp essay Strake/home/anna/essay; echo back >Strake/family/note; strake status --accept-loss", "everything is saved")
	fresh.run("strake cat /family/note", "back")
}

// Only the system disk dies. The new installation keeps the address, and its service was started by mistake.
func recoverFromDisks(t *testing.T, s recoverySteps) {
	all := machines(t, "nas", "laptop")
	m, laptop := all[0], all[1]
	m.installPackage()
	m.disks("/mnt/disk1", "/mnt/disk2")
	m.run(`systemctl start strake; echo correct horse >anna
		strake setup --disk /mnt/disk1 --disk /mnt/disk2 --copies recommended --network --person anna --password-file anna --kit kit.txt`)
	m.run("strake kit saved " + strings.Fields(m.run("head -1 kit.txt"))[3])
	laptop.run("strake connect " + find(t, pairingCode, m.run("strake pair anna")) + " nas")
	m.run(putPhoto + "; systemctl kill -s KILL strake; rm -r /var/lib/strake; systemctl start strake; systemctl stop strake")

	m.answer(s.recover, []string{"y"}, "clean")
	m.run(s.start+checkPhoto+"\n"+s.removeMain, "drive main is removed", "all is well")
	laptop.run("strake status", "the server went back to 20")
	laptop.run("strake status --accept-loss; echo back >Strake/family/note; strake status", "everything is saved")
	m.run("strake cat /family/note", "back")
}

// A server with its system disk and a NAS meets each of the rarer situations.
func recoverInOtherWays(t *testing.T, p, trouble *page, s recoverySteps) {
	m := machines(t, "nas")[0]
	m.installPackage()
	m.disks("/mnt/nas", "/mnt/usb", "/mnt/disk2")
	m.run("systemctl start strake; strake drive add nas /mnt/nas/strake --tier warm --mirror; cp /var/lib/strake/password FILE")
	m.run(putPhoto)

	m.run("systemctl kill -s KILL strake; rm -r /var/lib/strake")
	rebuild, install, _ := strings.Cut(p.sh("You have the password, but no kit"), "\n")
	m.run(rebuild+" || test $? = 3", "main")
	m.run(install + s.start + checkPhoto)
	m.run(s.replaceMain, "everything is copied", "nothing is damaged, but you need a recovery kit")

	m.run(trouble.sh("The metadata is damaged or lost") + checkPhoto)
	m.run(trouble.sh("The metadata is damaged or lost"), "clean")

	// The page's time has whole seconds, so the mistake has to wait for the next one.
	m.run("strake flush")
	before := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(before))
	m.run("echo ransom | strake put - /photos/a.jpg; strake flush")
	const back = "Everything must go back to an earlier time"
	m.run(strings.ReplaceAll(p.sh(back), "2027-01-31T12:00:00Z", before.UTC().Format(time.RFC3339)) + checkPhoto)
	undo := p.sh("Undo a restore")
	m.run(undo+"strake cat /photos/a.jpg", "ransom")
	m.run(undo + checkPhoto)

	m.run("strake flush --copies\n" + p.sh("Back up the metadata"))
	for range 2 { // from the backup, then from the dump
		m.run("systemctl stop strake; find /var/lib/strake -mindepth 1 -maxdepth 1 ! -name drives -exec rm -r {} +")
		m.run(p.sh("Restore a backup or dump") + "install -m 600 FILE /var/lib/strake/password; systemctl start strake; " + checkPhoto)
	}

	// Only disk2 has the last file, and is missing during the recovery.
	m.run("strake drive add disk2 /mnt/disk2/strake --mirror; strake setup --kit kit.txt; strake flush --copies; systemctl stop strake")
	m.run("mv /mnt/nas/strake /mnt/nas/away; systemctl start strake; strake put FILE /late; systemctl stop strake")
	m.run("rm -r /var/lib/strake; mv /mnt/nas/away /mnt/nas/strake; mount -t tmpfs cover /mnt/disk2")
	m.run("strake recover kit.txt --yes; systemctl start strake; if strake stat /late; then false; fi; umount /mnt/disk2")
	m.await("strake status || true", "has newer metadata")
	m.run(trouble.sh("A newer drive returns after a recovery") + "cmp rescued/main/late FILE")
	m.run(checkPhoto+"; strake drive show disk2", "online")
}
