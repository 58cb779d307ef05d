package packages

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// serve starts a server and returns its address and the file with its token.
func serve(t *testing.T) (url, token string) {
	t.Helper()
	data := t.TempDir()
	server := harness.ServeUntilEnd(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "127.0.0.1:0"))
	return server.URL("rest"), filepath.Join(data, "token")
}

// The client that Windows gets is built for this system here, so that what it does
// can be seen.
func TestClient(t *testing.T) {
	harness.Slow(t)
	client := harness.Program(t, "clientonly")
	url, token := serve(t)
	env := append(os.Environ(), "STRAKE_SERVER="+url, "STRAKE_TOKEN_FILE="+token, "STRAKE_DATA="+t.TempDir())
	strake := func(args ...string) string {
		t.Helper()
		cmd := exec.Command(client, args...)
		cmd.Env = env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("strake %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return string(out)
	}
	from, to := t.TempDir(), t.TempDir()
	when := time.Date(2020, 2, 29, 12, 0, 0, 0, time.UTC)
	err := errors.Join(
		os.Mkdir(filepath.Join(from, "d"), 0o750),
		os.WriteFile(filepath.Join(from, "d", "a b"), []byte("one\n"), 0o640),
		os.WriteFile(filepath.Join(from, "empty"), nil, 0o600),
		os.WriteFile(filepath.Join(from, "large"), make([]byte, 3<<20), 0o600),
		os.Symlink("d/a b", filepath.Join(from, "link")),
		os.Chtimes(filepath.Join(from, "d", "a b"), when, when),
	)
	if err != nil {
		t.Fatal(err)
	}

	strake("sync", from, "strake:/tree")
	if got := strake("cat", "/tree/d/a b"); got != "one\n" {
		t.Errorf("the server has %q", got)
	}
	strake("sync", "strake:/tree", to)
	if out := strake("sync", "strake:/tree", to, "--json"); !strings.Contains(out, `"unchanged": 4`) {
		t.Errorf("what was there is copied again: %s", out)
	}
	if got, want := strings.Join(names(t, to), " "), strings.Join(names(t, from), " "); got != want {
		t.Errorf("what came back is %s, want %s", got, want)
	}
	fi, err := os.Stat(filepath.Join(to, "d", "a b"))
	if err != nil || !fi.ModTime().Equal(when) || fi.Mode().Perm() != 0o640 {
		t.Errorf("what came back is %v of %v: %v", fi.Mode(), fi.ModTime(), err)
	}

	strake("put", filepath.Join(from, "large"), "/")
	strake("get", "/large", to+"/again")
	if fi, err := os.Stat(to + "/again"); err != nil || fi.Size() != 3<<20 {
		t.Errorf("get: %v", err)
	}
	strake("status")
	strake("volume", "create", "more")

	for _, c := range []struct{ args, want string }{
		{"serve", "on Linux and macOS only"}, {"debug kv", "on Linux and macOS only"}, {"mount /mnt", "--via nfs"}, {"fsck", "--server URL"},
	} {
		cmd := exec.Command(client, strings.Fields(c.args)...)
		cmd.Env = append(os.Environ(), "STRAKE_DATA="+t.TempDir())
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("strake %s: %v, %s", c.args, err, out)
		}
	}
}

// names are all paths below a directory, with what symlinks say.
func names(t *testing.T, dir string) (list []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(p string, _ os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, p)
		if target, lerr := os.Readlink(p); lerr == nil {
			rel += "->" + target
		}
		if rel != "." {
			list = append(list, rel)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}
