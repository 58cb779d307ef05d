//go:build linux

package realfs

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

// shareVariable has, in a virtual machine, the arguments of mount(8) for the share to test.
const shareVariable = "REALFS_SHARE"

// shareOfGuest returns the file system to test if this is such a machine. A cut takes away its route to the server.
func shareOfGuest() (fileSystem, bool) {
	share := os.Getenv(shareVariable)
	return fileSystem{"share", func(t *testing.T) *disk {
		d := &disk{at: mountPoint(t)}
		d.drive = d.at + "/" + filepath.Base(d.at)
		d.cut = func() { run(t, "ip route add unreachable %s", vm.Server) }
		d.mend = func() { try(t, "ip route delete unreachable %s", vm.Server) }
		d.hangs = strings.Contains(share, "vers=4") // even a soft mount waits for the recovery of its state
		d.mount = func() error {
			d.mend()
			_, err := try(t, "mount %s %s", share, d.at)
			if err == nil { // the guest's kernel hangs or panics at the last unmount of a share whose server is unreachable
				run(t, "mount --bind %s %s", d.at, run(t, "mktemp -d"))
			}
			return err
		}
		harness.Eventually(t, "the share is mounted", d.mount)
		d.flip = func(text []byte) { // a second mount has its own cache
			other := mountPoint(t)
			run(t, "mount %s %s", share, other)
			flipIn(t, other+"/"+filepath.Base(d.at), text)
		}
		return d
	}}, share != ""
}

// TestShares repeats the other tests on soft mounts of the kernel's NFS and SMB clients.
func TestShares(t *testing.T) {
	harness.NightlyOnly(t)
	const soft = "soft,timeo=10,retrans=1,nosharecache"
	for name, share := range map[string]struct {
		serve func(*testing.T, *vm.Net)
		mount string
	}{
		"nfs3": {serveNFS, "-t nfs -o vers=3,proto=tcp,port=2049,mountport=2049,mountproto=tcp,nolock," + soft + " server:/"},
		"nfs4": {serveNFS, "-t nfs -o vers=4.2," + soft + " server:/"},
		"smb":  {serveSMB, "-t cifs -o guest,sec=none,soft,echo_interval=2,nosharesock //" + vm.Server + "/share"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := vm.New(t)
			share.serve(t, n)
			self, err := os.Executable()
			must(t, err)
			t.Log(n.Run(fmt.Sprintf("modprobe -a loop fuse nfsv3 nfsv4 cifs nls_utf8 hmac md5 cmac sha512 gcm ccm\n"+
				"%s=%q STRAKE_BIN=%q STRAKE_NIGHTLY=1 CI=true %q -test.v -test.timeout 30m -test.run %q",
				shareVariable, share.mount, harness.Program(t), self, *inGuest)))
		})
	}
}

// A file server keeps the lock and the open files of a connection whose end it has missed. A second mount stands in for that connection.
func TestLeakedLock(t *testing.T) {
	share, ok := shareOfGuest()
	if !ok {
		t.Skip("TestShares runs it")
	}
	on, other, ctx := share.make(t), share.make(t), t.Context()
	d := newDrive(t, on)
	must(t, putFilm(ctx, d, blob))
	must(t, unix.Unmount(on.at, unix.MNT_DETACH))
	expectOutage(t, d)
	private := dir.Private(other.at + "/" + filepath.Base(on.at))
	var leaked io.Closer
	harness.Eventually(t, "the drive has let go of its lock", func() (err error) {
		leaked, err = osfs.OS{}.Lock(private + "/lock")
		return err
	})
	defer leaked.Close()
	unfinished, err := os.Create(private + "/tmp/unfinished")
	must(t, err)
	defer unfinished.Close()
	remount(t, on)
	must(t, putFilm(ctx, d, "seg/00/late"))
	expectLocked(t, on, "a leaked lock")
}

var inGuest = flag.String("guest", "^Test(Conformance|Drive|LeakedLock|Life)$", "the tests that TestShares runs on each share")

func serveNFS(t *testing.T, n *vm.Net) {
	home := tempDir(t)
	config := fmt.Sprintf("[nfs]\nlisten = \"%s:2049\"\n[[export]]\npath = \"/\"\nclients = [\"%[1]s/24\"]\nsquash = \"none\"\n", vm.Server)
	must(t, os.WriteFile(home+"/strake.toml", []byte(config), 0o600))
	harness.Serve(t, n.Command(harness.Program(t), "serve", "--data", home+"/store", "--config", home+"/strake.toml"))
}

func serveSMB(t *testing.T, n *vm.Net) {
	home, config := tempDir(t), "[global]\nmap to guest = bad user\nguest account = root\n"
	// The server gives a silent connection up after 5 s, before the client does (three times echo_interval). Otherwise Samba keeps
	// its files and leases for two hours, and the outage goes on: opens of them wait for 70 s, or get a sharing violation.
	config += "socket options = TCP_NODELAY TCP_KEEPIDLE=1 TCP_KEEPINTVL=1 TCP_KEEPCNT=4\n"
	for _, key := range []string{"private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir"} {
		config += key + " = " + home + "\n"
	}
	config += "log file = " + home + "/log\n[share]\nguest ok = yes\nread only = no\npath = " + tempDir(t) + "\n"
	must(t, errors.Join(os.Chmod(home, 0o755), os.WriteFile(home+"/smb.conf", []byte(config), 0o600)))
	harness.Start(t, n.Command(harness.Tool(t, "smbd"), "--foreground", "--configfile="+home+"/smb.conf"))
}
