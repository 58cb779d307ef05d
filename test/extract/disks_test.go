//go:build linux

package extract

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/test/harness"
)

// acl gives user 7 read access, in the kernel's format.
const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x07\x00\x00\x00" +
	"\x04\x00\x04\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func (s *store) makeTree() {
	s.sh(`mkdir -p tree/sub/empty tree/locked; cd tree
		head -c 3000000 /dev/urandom > big; echo small > sub/small; : > nothing
		echo linked > a; ln a sub/b; ln a z; ln -s ../outside link; mkfifo fifo
		truncate -s 8M sparse; head -c 70000 /dev/urandom >> sparse; truncate -s 16M sparse
		echo run > setuid; chown 12:34 setuid; chmod 6755 setuid; chown -h 5:6 link
		echo inside > locked/file; chmod 400 locked/file; chmod 500 locked; touch -d 1960-01-01 nothing; chown 65534:34 nothing`)
	for _, name := range []string{"new\nline", "\xff\xfe", `-a\..\b`, strings.Repeat("n", 255)} {
		s.check(os.WriteFile(s.path("tree/"+name), []byte(name), 0o644))
	}
	s.check(unix.Setxattr(s.path("tree/locked/file"), "user.note", []byte("\x00kept"), 0))
	s.check(unix.Setxattr(s.path("tree/big"), "system.posix_acl_access", []byte(acl), 0))
	s.check(unix.Setxattr(s.path("tree/sub"), "system.posix_acl_default", []byte(acl), 0))
}

// fromDisks reads two of the three shards.
const fromDisks = "$strake extract kit --no-search --drive disks/a --drive disks/b "

func testDisks(s *store) {
	s.makeTree()
	server := harness.Serve(s, s.command(serve))
	s.sh(`for d in a b c; do mkdir -p was/$d; $strake drive add $d $PWD/was/$d --tier warm --domain $d; done
		$strake policy set / copies=warm:2+1
		$strake sync tree strake:/tree; $strake put tree/a /changed; $strake snapshot create monday
		$strake flush`)
	// Even an idle server replaces files on its drives.
	s.sh(`pid=` + strconv.Itoa(server.Pid()) + `; trap 'kill -CONT $pid' EXIT; kill -STOP $pid
		while grep -L '^State:.T' /proc/$pid/task/*/status | grep -q .; do sleep 0.01; done
		cp -a was/c old`)
	s.sh(`$strake put password /changed; $strake volume create second; $strake put password /other -V second
		$strake volume create single; $strake policy set / copies=hot:1 -V single; $strake put tree/big /big -V single
		$strake kit new --output kit; $strake flush`)
	s.sub("beside the server", func(s *store) {
		s.sh("$strake extract --drive was/a --password-file password --to live", `found a drive at .*/was/b`)
		s.same("tree", "live/main/tree")
		s.sh("cmp password live/second/other; $strake put password /still-writable")
		s.sh("$strake extract --history old --password-file password --to then; cmp tree/a then/main/changed; test ! -e then/second")
		s.same("tree", "then/main/tree")
	})
	s.check(server.Stop())
	s.sh("mv data/drives/main/" + blob.SegmentPrefix + " replicas; rm -r data old was/c; mv was disks; chmod -R a+rX disks kit")
	before := s.describe("disks")
	s.sub("select", testSelect)
	s.sub("unprivileged", testUnprivileged)
	s.sub("destination", testDestination)
	s.sub("damage", testDamage)
	s.matches(before, "disks")
	s.sh("test ! -e data; rmdir tmp")
}

func testSelect(s *store) {
	s.sh(fromDisks, `^volume second: 14 B in 1 entry`, `snapshot monday`, `the metadata is as of .* old`, `drive c was not found`)
	s.sh(fromDisks+"--list", `^lrwxrwxrwx +5 +6 .* main:/tree/link -> \.\./outside$`, `second:/other$`)
	s.sh(fromDisks+"--list --json", `"raw_name":"//4="`, `"as_of"`, `^{"end":true,.*"problems":0`)
	got := s.sh(fromDisks + "-V main --snapshot monday --path changed --path /tree/sub/small --to some > log 2>&1; cmp tree/a some/changed; cd some; find . | sort")
	if want := ".\n./changed\n./tree\n./tree/sub\n./tree/sub/small\n"; got != want {
		s.Errorf("extracted %q, want %q", got, want)
	}
	s.exits(1, fromDisks+"--list --path /tree --path /absent", `/absent was not found`)
	s.exits(1, fromDisks+"--list --snapshot absent", `snapshot absent was not found`)
	s.exits(1, fromDisks+"--list -V absent", `volume absent was not found`)
	s.exits(1, "$strake extract --drive disks/a", `no password was given.*--password-file`)
	s.exits(1, "STRAKE_PASSWORD=wrong $strake extract --drive disks/a", `the keyring does not open`)
	s.exits(1, "$strake extract --drive disks", `contains \.strake`)
	s.exits(2, "$strake extract disks/a", `name a drive with --drive`)
}

// testUnprivileged runs without root or a network, and lets the kit find disks that are mounted read-only elsewhere.
func testUnprivileged(s *store) {
	s.sh("mkdir -m 777 home; mkdir mnt; install $strake program")
	const run = `unshare -mn sh -ec 'mount --bind -o ro disks mnt; mount -t tmpfs none disks
		exec setpriv --reuid 65534 --regid 65534 --clear-groups ./program extract kit -V main --path /tree --to home/out'`
	s.sh(run, `found a drive at .*/mnt/a`)
	s.sh(strings.Replace(run, "/tree --to home/out", "/tree/nothing --to home/group", 1), `^left out: .*owner or group of 2 of its entries`)
	s.sh("rm home/out/tree/locked/file")
	if out := s.sh(run, `extracted 1 file `); strings.Contains(out, "warning") {
		s.Error(out)
	}
	s.sh("diff -r --no-dereference -x fifo tree home/out/tree; cd home/out/tree; stat -c '%n %a %u' setuid locked", `^setuid 755 65534`, `^locked 500`)
	s.exits(1, `mkdir -m 700 was; unshare -mn sh -ec 'mount -t tmpfs none disks
		exec setpriv --reuid 65534 --regid 65534 --clear-groups ./program extract kit'`, `as a user who may read it`)
}

func testDestination(s *store) {
	const run = fromDisks + "-V main --path /tree --to out "
	s.sh("mkdir out outside; echo mine > outside/small")
	s.check(unix.Setxattr(s.path("out"), "system.posix_acl_default", []byte(acl), 0))
	outside := s.describe("outside")
	s.sh(run)
	s.same("tree", "out/tree")
	s.sh("rm out/tree/z;"+run+"; test ! -e out/.strake-extract", `extracted 1 file `)
	s.same("tree", "out/tree")

	s.sh(`cd out/tree; rm -r sub nothing; ln -s ../../outside sub; ln -s ../../outside/small nothing; echo own > setuid; truncate -s 5 big`)
	mine := s.describe("out/tree")
	s.exits(3, run, `main:/tree/sub .*--overwrite`, `main:/tree/nothing `, `main:/tree/setuid `, `main:/tree/big `, `4 problems`)
	s.matches(mine, "out/tree")
	s.sh(run + "--overwrite")
	s.same("tree", "out/tree")
	s.matches(outside, "outside")

	s.sh(`printf x | dd of=out/tree/sparse bs=1 seek=5000000 conv=notrunc; touch -r tree/sparse out/tree/sparse`)
	s.exits(3, run+"--verify", `main:/tree/sparse `, `1 problem`)
	s.exits(3, "rm out/tree/big; mkdir out/tree/big;"+run+"--overwrite", `main:/tree/big .*directory`)

	s.exits(2, "ln -s disks/a alias;"+fromDisks+"--to alias/new/out", `only read`)
	s.exits(2, fromDisks+"--temp-dir alias", `only read`)
	s.exits(3, "mkdir around; cp -a disks/a around/main; $strake extract kit --no-search --drive around/main --to around", `would be written into`)
	s.same("disks/a", "around/main")
	s.exits(1, "flock out "+run, `another 'strake extract'`)
	s.exits(1, "mkdir full; unshare -m sh -ec 'mount -t tmpfs -o size=1m none full;"+fromDisks+"--to full'", `no space left.*run the command again`)
}

func testDamage(s *store) {
	const run = "$strake extract kit --no-search -V main --to partial --drive disks/a "
	s.exits(3, run, `^not extracted: main:/tree/big .*drive (b or c|c or b)`)
	s.sh("test ! -e partial/tree/big; cmp tree/z partial/tree/z")

	s.sh(`cp -a disks/b bad; for f in $(find bad -type f -size +1000k ! -path '*/meta/*'); do printf damaged | dd of=$f bs=1 seek=1000000 conv=notrunc; done`)
	s.exits(3, run+"--drive bad --keep-damaged --json", `"path":"/tree/big","reason":"unreadable"`, `"problems":1`)
	s.sh("test ! -e partial/tree/big; mv partial/tree/big.strake-damaged kept; test $(wc -c < kept) = 3000000")
	s.sh(run + "--drive disks/b")
	s.same("tree", "partial/tree")

	// Replicas that were written after the last copy of the metadata are on no record.
	const single = "$strake extract kit --no-search --drive bad -V single --to single"
	s.exits(3, single, `single:/big .*drive main`)
	s.sh("cp -aT replicas bad/" + blob.SegmentPrefix + ";" + single + "; cmp tree/big single/big")

	// So are shards that were moved then. Their old drive is there, and lacks them.
	s.sh(`cp -a disks/a from; cp -a disks/b to; cp -aT from/` + blob.ShardPrefix + ` to/` + blob.ShardPrefix + `; rm -r from/` + blob.ShardPrefix + `*`)
	s.sh("$strake extract kit --no-search -V main --to moved --drive from --drive to")
	s.same("tree", "moved/tree")

	// A damaged copy of the metadata matters only if no other drive has it.
	s.sh(`truncate -s -1 $(find bad/meta/b -type f | sort | tail -1)`)
	s.exits(3, "$strake extract kit --no-search --drive bad", `changes after .* may be missing`)
	s.sh("$strake extract kit --no-search --drive bad --drive disks/a")

	s.sh("truncate -s -1 bad/.strake/owner bad/.strake/owner.copy;"+fromDisks+"--drive bad -V main --to past", `bad is damaged, and is left out`)
	s.same("tree", "past/tree")
}
