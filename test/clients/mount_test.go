package clients

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/vm"
)

// TestMount mounts as `strake mount --via` does, with and without what a machine may lack. Then its
// machine shares files with FUSE mounts, which saves booting another.
func TestMount(t *testing.T) {
	r := serve(t)
	agent := newAgent(t, r)
	m := r.Start("strake=" + r.strake + `
set -ex
$strake mount --via nfs --server server /mnt/nfs
grep "/mnt/nfs nfs4 .*vers=4.2" /proc/mounts
echo by nfs > /mnt/nfs/f
$strake mount --via nfs --server server /mnt/nfs && exit 1

mv /usr/sbin/mount.nfs /usr/sbin/mount.nfs.away
$strake mount --via nfs --server server /mnt/direct
grep "/mnt/direct nfs4 .*vers=4.2.*local_lock=none" /proc/mounts
flock /mnt/direct/f cat /mnt/direct/f
$strake umount /mnt/direct
grep /mnt/direct /proc/mounts && exit 1
mv /usr/sbin/mount.nfs.away /usr/sbin/mount.nfs

# With rpcbind, the locks of version 3 are shared: the server has them.
umount /mnt/nfs
rpcbind
$strake mount --via nfs -o vers=3 --server server /mnt/nfs
grep "/mnt/nfs .*nolock" /proc/mounts && exit 1
flock /mnt/nfs/f true

$strake mount --via 9p --server server /mnt/9p
cat /mnt/9p/f
$strake umount /mnt/9p

$strake mount --via nfs --server server --path /nowhere /mnt/x && exit 1
$strake mount --via nfs --server server:2050 /mnt/x && exit 1

# By its URL, the server says itself where to mount it, and then who has.
export STRAKE_SERVER=http://server:7420 STRAKE_TOKEN_FILE=` + r.data + `/token
for via in nfs 9p; do
	$strake mount --via $via /mnt/asked-$via
	cat /mnt/asked-$via/f
done
$strake status

# In these mounts, . is the current directory.
$strake mkdir -p /up/here
$strake mount --via nfs --path /up /mnt/up
for dir in /mnt/nfs/up /mnt/asked-9p/up /mnt/up; do
	(cd $dir/here && $strake du .) | grep "^/up/here "
done
umount /mnt/up
` + agent.command + `
umount /mnt/asked-nfs /mnt/asked-9p
`)
	if agent.await(m) {
		share(t, r, mount{"nfs", "/mnt/nfs", agent}, mount{"9p", "/mnt/asked-9p", agent}, mount{"nfs4", "/mnt/asked-nfs", agent})
		agent.conn.Close()
	}
	out, ok := m.Wait()
	if !ok {
		t.Errorf("the script failed:\n%s", out)
	}
	for _, want := range []string{
		"is mounted already", "the server has no such directory or volume", "no NFS server answers at server:2050",
		"/ by 10.9.0.2\n", "9p: 1 connection, / by 10.9.0.2:",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("nobody says %q:\n%s", want, out)
		}
	}
}

// TestFstab has mount(8) read the lines of the documentation.
func TestFstab(t *testing.T) {
	b, err := os.ReadFile("../../docs/guides/mounts.md")
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`(?m)^\S+ +/srv/\S+ +(nfs|9p) .*$`).FindAllString(string(b), -1)
	if len(lines) != 2 {
		t.Fatalf("the documentation has the lines %q", lines)
	}
	r := serve(t)
	script := "set -ex\necho " + vm.Server + " nas >> /etc/hosts\n: > /etc/fstab\n"
	for i, line := range lines {
		lines[i] = strings.Replace(line, "192.168.1.10", vm.Server, 1)
		script += fmt.Sprintf("mkdir -p %s\necho '%s' >> /etc/fstab\n", strings.Fields(line)[1], lines[i])
	}
	script += "rpcbind\nmount -a\nfindmnt -t nfs4 /srv/files\nfindmnt -t 9p\n"
	for _, line := range lines {
		script += "echo hello > " + strings.Fields(line)[1] + "/f\n"
	}
	r.Run(script + "umount -a -t nfs,nfs4,9p\n")
}
