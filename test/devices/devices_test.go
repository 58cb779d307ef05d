package devices

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// machine is one that has the program.
type machine struct {
	*testing.T
	*harness.Machine
	strake string
}

func newMachine(t *testing.T, strake string) *machine {
	return &machine{t, harness.NewMachine(t), strake}
}

// run runs strake, which must succeed and print a text.
func (m *machine) run(want string, args ...string) string {
	m.Helper()
	out, err := m.Command(m.strake, args...).CombinedOutput()
	if err != nil || !strings.Contains(string(out), want) {
		m.Fatalf("strake %v: %v, want %q in:\n%s", args, err, want, out)
	}
	return string(out)
}

// refused runs strake, which must fail and print a text.
func (m *machine) refused(want string, args ...string) {
	m.Helper()
	if out, err := m.Command(m.strake, args...).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
		m.Fatalf("strake %v: %v, want a failure with %q:\n%s", args, err, want, out)
	}
}

func (m *machine) code() (p api.PairingCode) {
	m.Helper()
	must(m.T, json.Unmarshal([]byte(m.run("", "pair", "anna", "--json")), &p))
	return p
}

// untouched fails if connect has left anything behind.
func (m *machine) untouched() {
	m.Helper()
	if _, err := os.Lstat(m.Path("Strake")); !errors.Is(err, fs.ErrNotExist) {
		m.Errorf("the mount point is there: %v", err)
	}
	must(m.T, filepath.WalkDir(m.Path(".config"), func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			m.Errorf("%s is there", name)
		}
		return nil
	}))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestLaptop(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	harness.FUSE(t)
	harness.Tool(t, "curl")
	strake := harness.Program(t)
	nas, laptop := newMachine(t, strake), newMachine(t, strake)
	nas.IP("link add lan type veth peer name lan netns "+laptop.Netns.Name, "addr add 10.98.0.1/24 dev lan", "link set lan up")
	laptop.IP("addr add 10.98.0.2/24 dev lan", "link set lan up")
	server := harness.Serve(t, nas.Command(strake, "serve"))
	nas.run("Only the server's own machine", "pair")
	nas.run("", "network", "open")
	nas.run("", "user", "create", "anna", "--policy", "readwrite")
	dir := laptop.Path("Strake")
	note := filepath.Join(dir, "docs", "note")
	t.Cleanup(func() { _ = laptop.Command(strake, "umount", "--force", dir).Run() })

	// What fails leaves nothing on either side.
	p := nas.code()
	laptop.refused("typing mistake", "connect", map[bool]string{true: "1", false: "0"}[p.Code[0] == '0']+p.Code[1:])
	laptop.refused("plain HTTP", "connect", p.Code, "http://10.98.0.1:7420")
	laptop.refused("has files", "connect", p.Code, "--dir", nas.Home)
	laptop.refused("is not connected", "connect", p.Code, p.Address, "--volume", "none")
	laptop.untouched()
	nas.run("no device is paired", "paired")

	harness.Eventually(t, "the announcement", func() error {
		if out := laptop.run("", "discover", "--wait", "500ms"); !strings.Contains(out, "https://") {
			return errors.New(out)
		}
		return nil
	})
	laptop.refused("not sent to a discovered one", "ls", "--token", "x", "--ca", nas.Path("data/strake/tls/ca.pem"))
	must(t, os.MkdirAll(laptop.Path("run/systemd"), 0o700))
	laptop.run("after each login", "connect", strings.ToLower(nas.code().Code), "--name", "laptop")
	must(t, os.Mkdir(filepath.Dir(note), 0o755))
	must(t, os.WriteFile(note, []byte("hello"), 0o644))
	laptop.run("hello", "cat", "/docs/note")
	must(t, os.WriteFile(laptop.Path("report"), []byte("figures"), 0o600))
	laptop.run("", "put", laptop.Path("report"), "/docs/")
	laptop.refused("may not", "user", "list")
	laptop.refused("already", "connect", p.Code)
	laptop.refused("no server answers", "ls", "--data", laptop.Path("other"))
	laptop.refused("no Strake volume is mounted", "umount", laptop.Path("other")) // which must not ask the server
	nas.run("mounted", "paired", "list")

	var phone api.AppPassword
	must(t, json.Unmarshal([]byte(laptop.run("", "app-password", "phone", "--json")), &phone))
	ca := laptop.Path("ca.pem")
	must(t, laptop.Command("curl", "-fsko", ca, phone.Authority).Run())
	if out, err := laptop.Command("curl", "-fsS", "--cacert", ca, "-u", "anna:"+phone.Password, phone.Address+"docs/note").CombinedOutput(); string(out) != "hello" {
		t.Fatalf("by WebDAV: %v: %s", err, out)
	}
	laptop.run("revoked phone", "paired", "revoke", "phone")

	// At the next login the server is down, and it comes back at another address.
	laptop.run("", "umount", dir)
	must(t, server.Stop())
	nas.IP("addr del 10.98.0.1/24 dev lan", "addr add 10.98.0.7/24 dev lan")
	unit, err := os.ReadFile(laptop.Path(".config/systemd/user/default.target.wants/strake-connect.service"))
	must(t, err)
	_, start, _ := strings.Cut(string(unit), "ExecStart=")
	start, _, _ = strings.Cut(start, "\n")
	login := harness.Start(t, laptop.Command("sh", "-c", "exec "+start))
	harness.Until(t, "the wait for the server", func() bool { return strings.Contains(login.Output(), "waiting for the server") })
	server = harness.Serve(t, nas.Command(strake, "serve"))
	if out := server.Output() + nas.run("https://10.98.0.7:7420", "status"); strings.Contains(out, "//[::]") || strings.Contains(out, "//0.0.0.0") {
		t.Errorf("an address that nobody can use:\n%s", out)
	}
	harness.Eventually(t, "the mount", func() error { _, err := os.ReadFile(note); return err })
	laptop.run("10.98.0.7", "connect")

	nas.run("revoked laptop", "paired", "revoke", "laptop")
	if err := os.WriteFile(note, nil, 0o644); !errors.Is(err, syscall.EACCES) {
		t.Errorf("a revoked mount writes: %v", err)
	}
	laptop.refused("was revoked", "ls")
	laptop.run("disconnected", "disconnect")
	harness.Until(t, "the end of the mount's process", login.Exited)
	laptop.untouched()

	// Without systemd, and with a second mount, which must be ended first.
	must(t, os.Remove(laptop.Path("run/systemd")))
	laptop.run("", "connect", nas.code().Code, "10.98.0.7")
	_, err = os.Stat(laptop.Path(".config/autostart/strake-connect.desktop"))
	must(t, err)
	second := laptop.Path("second")
	t.Cleanup(func() { _ = laptop.Command(strake, "umount", "--force", second).Run() })
	laptop.run("mounted", "mount", second)
	must(t, os.WriteFile(note, []byte("last words"), 0o644))
	laptop.refused("another mount", "disconnect")
	laptop.run("", "umount", second)
	laptop.run("disconnected", "disconnect")
	laptop.untouched()
	nas.run("last words", "cat", "/docs/note")
	nas.run("no device is paired", "paired")
	must(t, server.Stop())
}
