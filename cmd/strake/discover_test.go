package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// A server in one network namespace is found from another by a client that was told
// nothing but its token, and gets that only when it is named.
func TestDiscover(t *testing.T) {
	harness.Slow(t)
	bin, err := exec.LookPath("strake") // testscript.Main puts this test there
	if err != nil {
		t.Fatal(err)
	}
	a, b := harness.NewNetns(t), harness.NewNetns(t)
	a.Connect("10.78.0.1", b, "10.78.0.2")
	dir, err := os.MkdirTemp("", "strake") // a socket's path is bounded
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	conf := filepath.Join(dir, "conf.toml")
	if err := os.WriteFile(conf, []byte("[discovery]\nannounce = true\nname = \"attic\"\n[rest]\nlisten = \"10.78.0.1:7420\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	srv := a.Command(bin, "serve", "--data", filepath.Join(dir, "d"), "--config", conf)
	if err := srv.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = srv.Process.Signal(os.Interrupt)
		if err := srv.Wait(); err != nil {
			t.Errorf("the server: %v", err)
		}
	}()
	token := waitFor(t, filepath.Join(dir, "d", "token"))
	var out []byte
	for range 10 { // it probes for its name before it announces it
		if out, err = b.Command(bin, "discover").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if strings.Contains(string(out), "attic") {
			break
		}
	}
	if !strings.Contains(string(out), "http://10.78.0.1:7420") {
		t.Fatalf("%s", out)
	}
	out, err = b.Command(bin, "status", "--data", filepath.Join(dir, "none"), "--token", token).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "if you trust attic at http://10.78.0.1:7420, give --server http://10.78.0.1:7420") {
		t.Errorf("%v: %s", err, out)
	}
	out, err = b.Command(bin, "status", "--data", filepath.Join(dir, "none"), "--token", token, "--server", "10.78.0.1").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "VOLUME") {
		t.Errorf("%v: %s", err, out)
	}
	cmd := b.Command(bin, "status", "--data", filepath.Join(dir, "none"), "--token", token)
	cmd.Env = append(os.Environ(), "STRAKE_DISCOVER=off")
	if out, err = cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "no server answers at http://127.0.0.1:7420") {
		t.Errorf("told not to look: %v: %s", err, out)
	}
}

// waitFor reads a file that another process makes.
func waitFor(t *testing.T, name string) string {
	t.Helper()
	var b []byte
	harness.Eventually(t, name+" exists", func() (err error) {
		b, err = os.ReadFile(name)
		return err
	})
	return strings.TrimSpace(string(b))
}
