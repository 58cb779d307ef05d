package client_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/client"
	"github.com/strakefs/strake/test/harness"
)

// server is a running "strake serve".
type server struct {
	*harness.Process
	dir, token string
}

var (
	program string
	shared  *server // of the examples and most tests
)

func TestMain(m *testing.M) {
	code, err := runWithServer(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runWithServer(m *testing.M) (int, error) {
	dir, err := os.MkdirTemp("", "client")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	if program, err = harness.ProgramIn(dir); err != nil {
		return 0, err
	}
	if shared, err = serve(dir, ""); err != nil {
		return 0, err
	}
	os.Setenv("STRAKE_SERVER", shared.URL("rest"))
	os.Setenv("STRAKE_TOKEN", shared.token)
	code := m.Run()
	return code, shared.Stop()
}

// serve starts a server in dir, with more configuration.
func serve(dir, config string) (s *server, err error) {
	s = &server{dir: dir}
	config += "[rest]\nlisten = '127.0.0.1:0'\n[s3]\nlisten = 'off'\n[webdav]\nlisten = 'off'\n[nfs]\nlisten = 'off'\n"
	if err := os.WriteFile(filepath.Join(dir, "strake.toml"), []byte(config), 0o600); err != nil {
		return nil, err
	}
	if s.Process, err = harness.Launch(s.command()); err != nil {
		return nil, err
	}
	if err := s.Ready(); err != nil {
		return nil, err
	}
	token, err := os.ReadFile(filepath.Join(s.data(), "token"))
	s.token = strings.TrimSpace(string(token))
	return s, err
}

// ownServer starts a server for one test.
func ownServer(t *testing.T, config string) *server {
	t.Helper()
	s, err := serve(t.TempDir(), config)
	must(t, err)
	t.Cleanup(s.Kill)
	return s
}

func (s *server) data() string { return filepath.Join(s.dir, "data") }

func (s *server) command() *exec.Cmd {
	return exec.Command(program, "serve", "--data", s.data(), "--config", filepath.Join(s.dir, "strake.toml"))
}

// run runs a command on the server's socket, and returns its output.
func (s *server) run(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, append([]string{"--data", s.data()}, args...)...)
	cmd.Env = append(os.Environ(), "STRAKE_SERVER=", "STRAKE_TOKEN=")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("strake %q: %v\n%s", args, err, out)
	}
	return string(out)
}

func connect(t *testing.T, address string, o client.Options) *client.Client {
	t.Helper()
	c, err := client.New(address, o)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// volume is a new volume of the shared server.
type volume struct {
	*client.Volume
	t    *testing.T
	ctx  context.Context
	name string
}

// newVolume creates a volume with the flags of "strake volume create".
func newVolume(t *testing.T, flags ...string) *volume {
	t.Helper()
	v := &volume{t: t, name: unique("v")}
	shared.run(t, append([]string{"volume", "create", v.name}, flags...)...)
	v.Volume = connect(t, shared.URL("rest"), client.Options{Token: shared.token}).Volume(v.name)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	t.Cleanup(cancel)
	v.ctx = ctx
	return v
}

// at returns the same volume through another address.
func (v *volume) at(address string) *client.Volume {
	return connect(v.t, address, client.Options{Token: shared.token}).Volume(v.name)
}

// tokenClient returns a client with a new token for the volume. flags are those of "strake token create".
func (v *volume) tokenClient(flags ...string) *client.Client {
	var made struct{ Secret string }
	out := shared.run(v.t, append([]string{"token", "create", unique("t"), "--json", "--volume", v.name}, flags...)...)
	must(v.t, json.Unmarshal([]byte(out), &made))
	return connect(v.t, shared.URL("rest"), client.Options{Token: made.Secret})
}

func (v *volume) write(name, content string) *client.FileInfo {
	v.t.Helper()
	info, err := v.Put(v.ctx, name, strings.NewReader(content), nil)
	must(v.t, err)
	return info
}

func (v *volume) wantFile(name, content string) {
	v.t.Helper()
	if got, err := v.ReadFile(v.ctx, name); err != nil || string(got) != content {
		v.t.Errorf("%q has %d bytes %.40q, %v; want %d bytes %.40q", name, len(got), got, err, len(content), content)
	}
}

func (v *volume) names(dir string) (names []string) {
	v.t.Helper()
	for info, err := range v.List(v.ctx, dir) {
		must(v.t, err)
		names = append(names, info.Name())
	}
	return names
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got the error %v, want %v", what, err, want)
	}
}

func errOf[T any](_ T, err error) error { return err }

// unique returns a name that no earlier run of a test has used.
func unique(prefix string) string { return prefix + strings.ToLower(rand.Text()) }

// noise returns n bytes that do not compress or repeat.
func noise(n int) string {
	b := make([]byte, n)
	rand.Read(b)
	return string(b)
}
