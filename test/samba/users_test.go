package samba

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// household is a server with people, and a Samba that had a share and a user before.
type household struct {
	*rig
	data string
}

// The configuration of the household's Samba, and its text at first.
const (
	conf   = "/etc/samba/smb.conf"
	before = "[global]\nserver role = standalone server\nobey pam restrictions = yes\ndisable netbios = yes\nload printers = no\n[media]\npath = /usr/share\n"
)

// newHousehold starts Samba, in the run that harness.OwnSamba made.
func newHousehold(t *testing.T) *household {
	t.Helper()
	h := &household{rig: &rig{t: t, dir: t.TempDir(), strake: harness.Program(t)}}
	h.data = filepath.Join(h.dir, "data")
	h.sh(before, "tee", conf)
	h.sh("theirs\ntheirs\n", "smbpasswd", "-s", "-a", user)
	smbd := exec.Command("smbd", "--foreground", "--no-process-group")
	smbd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := smbd.Start(); err != nil { // it ends with the namespace
		t.Fatal(err)
	}
	return h
}

func (h *household) sh(stdin string, command ...string) string {
	h.t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}

func (h *household) password(text string) string {
	h.local("password", []byte(text))
	return "--password-file=" + filepath.Join(h.dir, "password")
}

// await repeats commands of smbclient until their output has want.
func (h *household) await(login, share, commands, want string) string {
	h.t.Helper()
	var out []byte
	harness.Eventually(h.t, login+": "+commands, func() error {
		out, _ = exec.Command("smbclient", "//127.0.0.1/"+share, "-U", login, "-c", commands).CombinedOutput()
		if !strings.Contains(string(out), want) {
			return fmt.Errorf("want %q: %s", want, out)
		}
		return nil
	})
	return string(out)
}

// connect keeps a client connected. The result runs a command in it, and returns the first line of its answer.
func (h *household) connect(login string) func(command string) string {
	h.t.Helper()
	cmd := exec.Command("stdbuf", "-oL", "smbclient", "//127.0.0.1/strake", "-U", login)
	in, _ := cmd.StdinPipe() // the error is for a second call
	out, _ := cmd.StdoutPipe()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	lines := bufio.NewScanner(out)
	lines.Scan() // the greeting
	return func(command string) string {
		_, _ = io.WriteString(in, command+"\n")
		lines.Scan()
		return lines.Text()
	}
}

func TestUsersFollow(t *testing.T) {
	if !harness.OwnSamba(t) {
		return
	}
	h := newHousehold(t)
	accounts := h.sh("", "cat", "/etc/passwd", "/etc/group")
	h.server = harness.Serve(t, exec.Command(h.strake, "serve", "--data", h.data, "--listen", "127.0.0.1:7420"))
	h.run("user", "add", "anna", h.password("änna's secret"))

	if out, err := exec.Command(h.strake, "--data", h.data, "samba", "enable", "--foreground", "--share", "Media").CombinedOutput(); err == nil || !strings.Contains(string(out), "--share") {
		t.Errorf("the name of another share: %v %s", err, out)
	}
	holds(t, before, conf)
	enable := func() *exec.Cmd { return exec.Command(h.strake, "--data", h.data, "samba", "enable", "--foreground") }
	follower := harness.Start(t, enable())
	harness.Until(t, "the advice for a password from before", func() bool { return strings.Contains(follower.Output(), "anna: must first sign in") })
	h.sh("", "curl", "-fsS", "-d", `{"user": "anna", "password": "änna's secret"}`, "http://127.0.0.1:7420/console/session")
	h.run("user", "add", "bob", h.password("bob's secret"))
	h.run("user", "add", user, h.password("not theirs"))
	anna, bob, file := "anna%änna's secret", "Bob%bob's secret", h.local("letter", []byte("dear diary"))

	// Each has what the policies allow, and Samba's own user and share are as they were.
	h.await(anna, "strake", `cd home\anna; mkdir trip; put `+file+` trip\draft; rename trip\draft trip\letter; ls trip\letter`, " 10 ")
	if got := h.run("cat", "/home/anna/trip/letter"); got != "dear diary" {
		t.Errorf("the server has %q", got)
	}
	if out := h.await(bob, "strake", `ls home\*`, "bob"); strings.Contains(out, "anna") {
		t.Errorf("bob sees %s", out)
	}
	read := `get home\anna\trip\letter -`
	h.await(bob, "strake", read, "NT_STATUS_ACCESS_DENIED")
	h.await(bob, "strake", "put "+file+" top", "NT_STATUS_ACCESS_DENIED")
	h.run("user", "set", "bob", "--policy", "readonly")
	h.await(bob, "strake", read, "dear diary")
	h.await(bob, "strake", "put "+file+` home\anna\trip\letter`, "NT_STATUS_ACCESS_DENIED")
	h.await(user+"%theirs", "media", "ls", "blocks available")
	h.await(user+"%not theirs", "strake", "ls", "NT_STATUS_LOGON_FAILURE")
	h.await(user+"%theirs", "strake", "ls", "tree connect failed")

	h.run("user", "add", "Андрей", h.password("his own secret"))
	h.await("Андрей%his own secret", "strake", `cd home\андрей; put `+file+` letter; ls letter`, " 10 ")

	// Samba sees that two users have the same file open.
	h.run("user", "set", "bob", "--policy", "readwrite")
	open := h.connect(anna)
	if line := open(`open home\anna\trip\letter`); !strings.Contains(line, "fnum") {
		t.Fatal(line)
	}
	h.await(bob, "strake", `rename home\anna\trip\letter home\anna\trip\moved`, "NT_STATUS_SHARING_VIOLATION")

	// A new password ends the old one, and its connections.
	h.run("user", "passwd", "anna", h.password("another secret"))
	h.await("anna%another secret", "strake", read, "dear diary")
	h.await(anna, "strake", "ls", "NT_STATUS_LOGON_FAILURE")
	if line := open("ls"); !strings.Contains(line, "NT_STATUS") && !strings.Contains(line, "disconnected") && line != "" {
		t.Errorf("the connection with the old password: %s", line)
	}
	h.run("user", "set", "bob", "--disable")
	h.await(bob, "strake", "ls", "NT_STATUS_LOGON_FAILURE")
	h.run("user", "set", "bob", "--enable")
	h.await(bob, "strake", read, "dear diary")
	h.run("user", "set", "bob", "--disable")
	h.run("user", "set", "bob", "--enable") // before the accounts have followed
	h.await(bob, "strake", read, "dear diary")

	// Both processes can be killed and started again.
	follower.Kill()
	follower = harness.Start(t, enable())
	h.await(bob, "strake", read, "dear diary")
	h.server.Kill()
	h.server = harness.Serve(t, exec.Command(h.strake, "serve", "--data", h.data, "--listen", "off"))
	h.await(bob, "strake", read, "dear diary")
	h.run("user", "delete", "bob")
	h.await(bob, "strake", "ls", "NT_STATUS_LOGON_FAILURE")

	if err := follower.Stop(); err != nil {
		t.Error(err)
	}
	h.await("anna%another secret", "strake", "put "+file+" below", "NT_STATUS_ACCESS_DENIED")
	h.run("samba", "disable")
	holds(t, before, conf)
	if now := h.sh("", "cat", "/etc/passwd", "/etc/group"); now != accounts {
		t.Errorf("accounts are left:\n%s", now)
	}
	if left := h.sh("", "pdbedit", "-L"); strings.Count(left, "\n") != 1 || !strings.HasPrefix(left, user+":") {
		t.Errorf("Samba's users: %s", left)
	}
}

// A client that watches a folder learns of the changes of other people and protocols, and of no others.
func TestChangeNotifications(t *testing.T) {
	if !harness.OwnSamba(t) {
		return
	}
	h := newHousehold(t)
	h.server = harness.Serve(t, exec.Command(h.strake, "serve", "--data", h.data, "--listen", "off"))
	follower := harness.Start(t, exec.Command(h.strake, "--data", h.data, "samba", "enable", "--foreground"))
	harness.Until(t, "the share", func() bool { return strings.Contains(follower.Output(), "People open") })
	h.run("user", "add", "anna", h.password("anna's secret"))
	h.run("user", "add", "bob", h.password("bob's secret"))
	h.run("folder", "share", "/family", "--everybody", "--write", "--create")
	anna, bob := "anna%anna's secret", "bob%bob's secret"
	h.await(anna, "strake", "ls", "family")
	h.await(bob, "strake", "ls", "family")

	watcher := harness.Start(t, exec.Command("stdbuf", "-oL", "smbclient", "//127.0.0.1/strake", "-U", bob, "-c", `notify \`))
	probes := 0
	harness.Until(t, "the watch begins", func() bool {
		probes++
		h.run("mkdir", fmt.Sprint("/family/probe", probes))
		return strings.Contains(watcher.Output(), "probe")
	})
	h.await(anna, "strake", `mkdir home\anna\secret; rmdir home\anna\secret; mkdir family\trip; rename family\trip family\tour; ls family\*`, "tour")
	h.run("rm", "-r", "/family/tour")
	for _, want := range []string{`0001 family\trip`, `0005 family\tour`, `0002 family\tour`} {
		harness.Eventually(t, want, func() error {
			if out := watcher.Output(); !strings.Contains(out, want) {
				return fmt.Errorf("bob has: %s", out)
			}
			return nil
		})
	}
	if out := watcher.Output(); strings.Contains(out, "secret") {
		t.Errorf("bob has: %s", out)
	}
}
