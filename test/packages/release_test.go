package packages

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// clone checks out a commit of this repository in dir, without tags.
func clone(t *testing.T, dir, commit string) {
	t.Helper()
	commit = strings.TrimSpace(run(t, "git", "rev-parse", commit))
	run(t, "git", "clone", "--quiet", "--shared", "--no-tags", "--no-checkout", checkout, dir)
	run(t, "git", "-C", dir, "checkout", "--quiet", commit)
}

// currentVersion is the version number in a source tree.
func currentVersion(t *testing.T, tree string) string {
	t.Helper()
	return strings.TrimSpace(run(t, "cat", filepath.Join(tree, "internal/core/api/VERSION")))
}

// shell runs a script in dir, without the user's settings of git.
func shell(dir, script string) (string, error) {
	cmd := exec.Command("bash", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_AUTHOR_NAME=Test", "GIT_AUTHOR_EMAIL=test@example.org",
		"GIT_COMMITTER_NAME=Test", "GIT_COMMITTER_EMAIL=test@example.org")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestReleaseRefuses(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("packages are built on Linux")
	}
	need(t, "git", "make")
	for _, c := range []struct{ name, change, want string }{
		{"changed file", "echo >>CHANGELOG.md", "uncommitted changes"},
		{"new file", "touch new.go", "uncommitted changes"},
		{"other tag", "git tag v1.2.4", "tagged v1.2.4, but internal/core/api/VERSION says 1.2.3"},
		{"no section", "sed -i s/1.2.3/1.2.30/ CHANGELOG.md; git commit -qam x", "no section '## 1.2.3'"},
		{"empty section", "sed -i /New/d CHANGELOG.md; git commit -qam x", "no section '## 1.2.3'"},
		{"unknown platform", "export PLATFORMS=linux", "as in linux/amd64"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			run(t, "env", "-C", checkout, "cp", "--parents", "Makefile", "deploy/packages/build", "internal/core/api/VERSION", dir)
			out, err := shell(dir, `
				echo 1.2.3 >internal/core/api/VERSION
				printf '## 1.2.3\n\n- New.\n\n## 1.2.2\n\n- Old.\n' >CHANGELOG.md
				git init -q; git add .; git commit -qm first
				`+c.change+`
				make release`)
			if err == nil || !strings.Contains(out, c.want) {
				t.Errorf("make release: %v, want %q in:\n%s", err, c.want, out)
			}
		})
	}
}

// Two clones of HEAD give the same files, although they differ in path, time, umask, time zone,
// user, host name and settings of Go, and share no compiled code.
func TestReproducible(t *testing.T) {
	harness.NightlyOnly(t)
	need(t, "git", "make", "unshare")
	if os.Geteuid() != 0 {
		t.Skip("another host name needs root")
	}
	version := currentVersion(t, checkout)
	release := func(dir, prepare, wrapper string) string {
		clone(t, dir, "HEAD")
		out, err := shell(dir, prepare+"; git tag v"+version+"; "+wrapper+" make release PLATFORMS=linux/"+runtime.GOARCH+"; cd dist; sha256sum -c SHA256SUMS")
		if err != nil {
			t.Fatalf("make release: %v\n%s", err, out)
		}
		return run(t, "cat", filepath.Join(dir, "dist/SHA256SUMS"))
	}
	dir := t.TempDir()
	first := release(dir, "umask 022; export TZ=UTC0", "")
	second := release(filepath.Join(t.TempDir(), "another path"),
		"umask 077; chmod -R go= .; export TZ=NPT-5:45 USER=other GOAMD64=v2 GOFLAGS=-tags=clientonly GOCACHE="+t.TempDir(),
		`unshare --uts sh -c 'hostname other && exec "$@"' - unshare --map-user=1234 --map-group=1234`)
	if first != second {
		t.Errorf("the first clone gives\n%s\nand the second\n%s", first, second)
	}
	t.Log("\n" + first)

	// deploy/action/release.js downloads the archive by this name.
	archive := "strake_" + version + "_linux_" + runtime.GOARCH + ".tar.gz"
	out, err := shell(filepath.Join(dir, "dist"), "grep "+archive+" SHA256SUMS; tar -xf "+archive+"; usr/bin/strake version; cat strake_*_dependencies.tsv")
	commit := run(t, "git", "-C", dir, "rev-parse", "HEAD")[:12]
	for _, want := range []string{"strake v" + version + " " + commit + "\n", "github.com/cockroachdb/pebble/v2\tv2."} {
		if err != nil || !strings.Contains(out, want) {
			t.Errorf("%v, want %q in:\n%s", err, want, out)
		}
	}
}
