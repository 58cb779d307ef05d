package samba

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// user and colleague are ordinary users that every Debian has, both of the group
// nogroup. The test's Samba knows them by passwords of its own.
const (
	user      = "sync"
	colleague = "_apt"
)

// rig is a Strake server with a mount, and an smbd that serves it.
type rig struct {
	t      *testing.T
	strake string // path of the program
	dir    string
	mount  string
	server *harness.Process
	killed bool      // the server
	smbd   *exec.Cmd // nil: killed
	port   string
}

// start starts both, until the test ends.
func start(t *testing.T) *rig {
	t.Helper()
	harness.Samba(t)
	r := &rig{t: t, dir: t.TempDir()}
	r.mount = filepath.Join(r.dir, "mount")
	r.strake = harness.Program(t)
	if err := os.Chmod(r.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Dir(r.dir), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(r.mount, unix.MNT_DETACH) }) // of a server that was killed
	r.server = harness.Serve(t, r.command())
	t.Cleanup(r.stop)
	for _, d := range []string{".", "office"} {
		if err := os.MkdirAll(filepath.Join(r.mount, d), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(filepath.Join(r.mount, d), 0o777); err != nil {
			t.Fatal(err)
		}
	}
	r.configure()
	r.share()
	return r
}

// command is that of Strake.
func (r *rig) command() *exec.Cmd {
	return exec.Command(r.strake, "serve", "--data", filepath.Join(r.dir, "data"), "--listen", "off", "--mount", r.mount)
}

// serve starts Strake again.
func (r *rig) serve() {
	r.t.Helper()
	if err := r.server.Restart(r.command()); err != nil {
		r.t.Fatal(err)
	}
	r.killed = false
}

// configure writes the configuration: that of deploy, with a port and directories of
// its own, a share for large directories, and the shares as they would be on the local
// disk.
func (r *rig) configure() {
	r.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	_, r.port, _ = net.SplitHostPort(l.Addr().String())
	_ = l.Close()
	shipped, err := os.ReadFile(filepath.Join("..", "..", "deploy", "samba", "smb.conf"))
	if err != nil {
		r.t.Fatal(err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "[global]\nsmb ports = %s\ninterfaces = 127.0.0.1/8\nbind interfaces only = yes\nlog file = %s/log\n", r.port, r.dir)
	for _, d := range []string{"private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir"} {
		at := filepath.Join(r.dir, "samba", d)
		if err := os.MkdirAll(at, 0o755); err != nil {
			r.t.Fatal(err)
		}
		fmt.Fprintf(&b, "%s = %s\n", d, at)
	}
	b.WriteString(strings.ReplaceAll(string(shipped), "/mnt/strake", r.mount))
	fmt.Fprintf(&b, "[large]\npath = %s\nread only = no\nvfs objects = shadow_copy2 catia fruit streams_xattr acl_xattr glusterfs_fuse\n", r.mount)
	for _, share := range []string{"files", "office"} {
		at := filepath.Join(r.dir, share)
		if err := os.Mkdir(at, 0o777); err != nil {
			r.t.Fatal(err)
		}
		if err := os.Chmod(at, 0o777); err != nil {
			r.t.Fatal(err)
		}
		fmt.Fprintf(&b, "[%s-local]\ncopy = %s\npath = %s\n", share, share, at)
	}
	if err := os.WriteFile(r.conf(), []byte(b.String()), 0o600); err != nil {
		r.t.Fatal(err)
	}
	for _, u := range []string{user, colleague} {
		passwd := exec.Command("smbpasswd", "-c", r.conf(), "-s", "-a", u)
		passwd.Stdin = strings.NewReader("pw\npw\n")
		if out, err := passwd.CombinedOutput(); err != nil {
			r.t.Fatalf("smbpasswd: %v\n%s", err, out)
		}
	}
}

func (r *rig) conf() string { return filepath.Join(r.dir, "smb.conf") }

// share starts smbd.
func (r *rig) share() {
	r.t.Helper()
	r.smbd = exec.Command("smbd", "--foreground", "--no-process-group", "--configfile="+r.conf())
	r.smbd.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	if err := r.smbd.Start(); err != nil {
		r.t.Fatal(err)
	}
	harness.Eventually(r.t, "smbd listens", func() error {
		c, err := net.Dial("tcp", "127.0.0.1:"+r.port)
		if err != nil {
			log, _ := os.ReadFile(filepath.Join(r.dir, "log"))
			return fmt.Errorf("%w\n%s", err, log)
		}
		return c.Close()
	})
}

// killSamba kills smbd with all that serve a client.
func (r *rig) killSamba() {
	if r.smbd != nil {
		_ = unix.Kill(-r.smbd.Process.Pid, unix.SIGKILL)
		_ = r.smbd.Wait()
		r.smbd = nil
	}
}

// killStrake kills the server.
func (r *rig) killStrake() {
	r.server.Kill()
	r.killed = true
}

func (r *rig) stop() {
	r.killSamba()
	if err := r.server.Stop(); err != nil && !r.killed {
		r.t.Error(err)
	}
}

// client is a client of user that runs commands of smbclient(1) in a share.
func (r *rig) client(share string, commands ...string) *exec.Cmd {
	return r.as(user, share, commands...)
}

func (r *rig) as(user, share string, commands ...string) *exec.Cmd {
	return exec.Command("smbclient", "-s", r.conf(), "-p", r.port, "//127.0.0.1/"+share, "-U", user+"%pw", "-c", strings.Join(commands, ";"))
}

// do runs commands, which must go well, and returns what they print.
func (r *rig) do(share string, commands ...string) string {
	r.t.Helper()
	out, err := r.client(share, commands...).CombinedOutput()
	if err != nil || strings.Contains(string(out), "NT_STATUS") {
		r.t.Fatalf("smbclient %s %s: %v\n%s", share, strings.Join(commands, "; "), err, out)
	}
	return string(out)
}

// run runs strake on the server.
func (r *rig) run(args ...string) string {
	r.t.Helper()
	out, err := exec.Command(r.strake, append([]string{"--data", filepath.Join(r.dir, "data")}, args...)...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("strake %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// local is a file of the client's.
func (r *rig) local(name string, data []byte) string {
	r.t.Helper()
	at := filepath.Join(r.dir, name)
	if err := os.WriteFile(at, data, 0o644); err != nil {
		r.t.Fatal(err)
	}
	return strconv.Quote(at)
}

// holds fails the test unless a file has data.
func holds(t *testing.T, want string, path ...string) {
	t.Helper()
	at := filepath.Join(path...)
	if b, err := os.ReadFile(at); err != nil || string(b) != want {
		t.Errorf("%s has %.40q (%d bytes), %v; want %.40q (%d bytes)", at, b, len(b), err, want, len(want))
	}
}
