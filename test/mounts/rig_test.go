//go:build linux

package mounts

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// rig is a server without a trash, with two mounts of its own and two remote ones.
type rig struct {
	t             *testing.T
	strake, data  string
	url, token    string
	webdav        string // URL
	local, remote [2]string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve starts a rig, until the test ends.
func serve(t *testing.T, configuration string) *rig {
	t.Helper()
	harness.FUSE(t)
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	r := &rig{t: t, strake: harness.Program(t), data: at("data"), local: [2]string{at("l0"), at("l1")}, remote: [2]string{at("r0"), at("r1")}}
	must(t, os.WriteFile(at("strake.toml"), []byte(configuration+"[webdav]\nlisten = \"127.0.0.1:0\"\n"), 0o600))
	server := harness.ServeUntilEnd(t, exec.Command(r.strake, "serve", "--data", r.data, "--config", at("strake.toml"), "--listen", "127.0.0.1:0", "--mount", r.local[0]))
	r.url, r.webdav = server.URL("rest"), server.URL("webdav")
	r.run("policy", "set", "/", "trash=off")
	r.token = strings.TrimSpace(r.run("token", "create", "far", "--role", "write"))
	must(t, os.WriteFile(at("token"), []byte(r.token), 0o600))
	r.run("mount", r.local[1])
	for _, m := range r.remote {
		r.run("mount", m, "--server", r.url, "--token-file", at("token"))
		t.Cleanup(func() { r.run("umount", m) })
	}
	return r
}

// run runs a command of the program, and returns what it prints.
func (r *rig) run(args ...string) string {
	r.t.Helper()
	c := exec.Command(r.strake, args...)
	c.Env, c.Stderr = append(os.Environ(), "STRAKE_DATA="+r.data), os.Stderr
	out, err := c.Output()
	if err != nil {
		r.t.Fatalf("strake %v: %v", args, err)
	}
	return string(out)
}

// try is run for a command that may fail. It also returns what that prints as errors.
func (r *rig) try(args ...string) (string, error) {
	c := exec.Command(r.strake, args...)
	c.Env = append(os.Environ(), "STRAKE_DATA="+r.data)
	out, err := c.CombinedOutput()
	return string(out), err
}

// rest makes a request about a file, and returns the body of the answer.
func (r *rig) rest(t *testing.T, method, name, body string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, r.url+"/v1/files/"+name, strings.NewReader(body))
	must(t, err)
	req.Header.Set("Authorization", "Bearer "+r.token)
	res, err := http.DefaultClient.Do(req)
	must(t, err)
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode >= http.StatusMultipleChoices {
		t.Fatalf("%s %s: %s, %s, %v", method, name, res.Status, b, err)
	}
	return string(b)
}

// pairs runs a test for each kind of pair of mounts. It gets the same new directory in both.
func (r *rig) pairs(t *testing.T, test func(t *testing.T, dirs [2]string)) {
	for _, p := range []struct{ name, a, b string }{
		{"local-local", r.local[0], r.local[1]}, {"local-remote", r.local[0], r.remote[0]}, {"remote-remote", r.remote[0], r.remote[1]},
	} {
		t.Run(p.name, func(t *testing.T) {
			name := strings.ReplaceAll(t.Name(), "/", "_")
			must(t, os.Mkdir(filepath.Join(p.a, name), 0o755))
			must(t, os.MkdirAll(filepath.Join(p.b, name), 0o755))
			test(t, [2]string{filepath.Join(p.a, name), filepath.Join(p.b, name)})
		})
	}
}

// open opens or makes a file, until the test ends.
func open(t *testing.T, dir, name string, flags int) *os.File {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE|flags, 0o644)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}
