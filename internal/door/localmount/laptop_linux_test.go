package localmount

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

// laptopBoot mounts the private door with the options of mountArgs that Linux has, and runs a script as the owner.
// Its loop serves guestKernel.
const laptopBoot = `set -e
modprobe -a nfs nfsv3
attach() { mount -t nfs -o vers=3,proto=tcp,port=%[1]d,mountport=%[1]d,mountproto=tcp,hard,nolock,actimeo=1,nosharecache server:/ $1; }
attach /mnt
mkdir -p /media
mkfifo -m 666 /tmp/mount /tmp/mounted
{ read -r </tmp/mount; attach /media || true; echo >/tmp/mounted; } &
while exec 5<>/dev/tcp/server/%d && read -r <&5; do sync -f /mnt && echo >&5; done &>/dev/null &
control=%d setpriv --reuid 501 --regid 20 --clear-groups bash -c "$(cat %q)"
`

// TestLaptopThroughKernel takes the path of 'strake connect' on a Mac, with Linux's NFS client in the place of Apple's:
// a person's soft session with a real server, behind the private door.
func TestLaptopThroughKernel(t *testing.T) {
	network := vm.New(t)
	cli, line := serveAnna(t)
	user := remote.LocalUser{Uid: 501, Gid: 20}
	dir := offline.Dir(t.TempDir())
	must(t, dir.SaveSettings(offline.Settings{Folders: []string{"/home/anna/papers"}, Limit: 1 << 20}))
	fs, err := offline.Open(t.Context(), offline.Disk{Dir: dir}, remote.Options{
		Host: "mac", Soft: 100 * time.Millisecond, LocalUser: &user, Dial: line.dial, SinceBoot: host.Uptime,
	})
	must(t, err)
	t.Cleanup(func() { must(t, fs.Close(context.Background())) })
	presence := &fs.Session().Presence
	harness.Until(t, "the session", presence.Connected)
	o := options(t)
	o.FS, o.Owner, o.Shared = fs, &user.Uid, true
	door, syncs, control := network.Listen(), network.Listen(), network.Listen()
	kernel := &guestKernel{syncs: syncs}
	go relay(door, mounted(t, o, kernel).door.socket)

	script, err := filepath.Abs("testdata/laptop.sh")
	must(t, err)
	port := func(l net.Listener) int { return l.Addr().(*net.TCPAddr).Port }
	machine := network.Start(fmt.Sprintf(laptopBoot, port(door), port(syncs), port(control), script))
	for !machine.Ended() {
		must(t, control.SetDeadline(time.Now().Add(100*time.Millisecond)))
		c, err := control.Accept()
		if err != nil {
			continue
		}
		var order string
		_, err = fmt.Fscanln(c, &order)
		must(t, err)
		if order == "leave" {
			harness.Until(t, "the offline folder", func() bool { <-fs.Refresh(); return fs.Status().Folders[0].Missing == 0 })
			line.setDown(true)
			harness.Until(t, "the mount is away", presence.Away)
		} else {
			editInPlace(t, line, "waiting", "cached", "closed")
			cli("rm", "/home/anna/deleted")
			line.setDown(false)
			harness.Until(t, "the kernel's write-back", kernel.flushed.Load)
		}
		fmt.Fprintln(c)
		must(t, c.Close())
	}
	if out, ok := machine.Wait(); !ok {
		t.Fatal(out)
	}
	if got := cli("cat", "/home/anna/draft"); got != "late\n" {
		t.Errorf("the server has %q of the write during the outage", got)
	}
}

// guestKernel is a fakeKernel whose write-back is that of the machine.
type guestKernel struct {
	fakeKernel
	syncs   net.Listener
	flushed atomic.Bool
}

func (k *guestKernel) writeBack(context.Context, string) error {
	c, err := k.syncs.Accept()
	if err != nil {
		return err
	}
	defer c.Close()
	fmt.Fprintln(c)
	_, err = c.Read(make([]byte, 1))
	k.flushed.Store(err == nil)
	return err
}

// editInPlace overwrites files in Anna's home from her other computer.
func editInPlace(t *testing.T, line *uplink, names ...string) {
	t.Helper()
	ctx := t.Context()
	fs, err := remote.Open(ctx, remote.Options{Host: "desktop", Dial: (&uplink{server: line.server}).dial, SinceBoot: host.Uptime})
	must(t, err)
	for _, name := range names {
		a, err := vfs.Walk(ctx, fs, fsapi.Root, "/home/anna/"+name, true)
		must(t, err)
		f, err := fs.Open(ctx, fsapi.Root, a.Ino, vfs.OpenWrite|vfs.OpenTrunc)
		must(t, err)
		_, err = f.WriteAt(ctx, []byte("the desktop's version\n"), 0)
		must(t, errors.Join(err, f.Close()))
	}
	must(t, fs.Close(ctx))
}

// serveAnna starts a server that normalizes names. It returns its command line, and the connection of a person.
func serveAnna(t *testing.T) (cli func(args ...string) string, line *uplink) {
	t.Helper()
	const password = "a long enough password"
	program, data, passwordFile := harness.Program(t), t.TempDir(), filepath.Join(t.TempDir(), "password")
	server := harness.Serve(t, exec.Command(program, "serve", "--data", data, "--listen", "127.0.0.1:0"))
	cli = func(args ...string) string {
		out, err := exec.Command(program, append(args, "--data", data)...).CombinedOutput()
		if err != nil {
			t.Fatalf("strake %v: %v: %s", args, err, out)
		}
		return string(out)
	}
	must(t, os.WriteFile(passwordFile, []byte(password), 0o600))
	cli("user", "create", "--person", "anna", "--password-file", passwordFile)
	cli("volume", "set", "main", "--normalization", "nfc")
	line = &uplink{server: client.Dial(server.URL("rest"), "", "")}
	line.server.SignIn("anna", password)
	return cli, line
}

// uplink is a laptop's network, which can go down.
type uplink struct {
	server *client.Client

	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

func (u *uplink) dial(ctx context.Context) (net.Conn, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.down {
		return nil, fsapi.Errorf(fsapi.NoDevice, "no network")
	}
	c, err := u.server.Upgrade(ctx, apiv1.UserSessionFor(false).Path, api.SessionProtocol)
	if err == nil {
		u.conns = append(u.conns, c)
	}
	return c, err
}

func (u *uplink) setDown(down bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.down = down
	for _, c := range u.conns {
		_ = c.Close()
	}
}

// relay connects the clients of l to a Unix socket, which Linux's NFS client cannot use.
func relay(l net.Listener, socket string) {
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	for {
		outer, err := l.Accept()
		if err != nil {
			return
		}
		inner, err := net.Dial("unix", socket)
		if err != nil {
			_ = outer.Close()
			continue
		}
		go pass(inner, outer)
		go pass(outer, inner)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
