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

// checkout is the root of this repository.
const checkout = "../.."

// build builds the packages of a source tree for this machine, and returns where they are,
// without the end of their names.
func build(t *testing.T, tree, version string) string {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("packages are built on Linux")
	}
	out := t.TempDir()
	cmd := exec.Command(filepath.Join(tree, "deploy/packages/build"), "-o", out, "linux/"+runtime.GOARCH)
	cmd.Env = append(os.Environ(), "VERSION="+version)
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, said)
	}
	return filepath.Join(out, "strake_"+version+"_")
}

// installed is what people look for after an installation.
var installed = []string{
	"/usr/bin/strake", "/usr/lib/systemd/system/strake.service", "/etc/strake/strake.toml", "/usr/share/man/man1/strake.1.gz",
	"/usr/share/man/man1/strake-drive.1.gz", "/usr/share/man/man5/strake.toml.5.gz", "/usr/share/bash-completion/completions/strake",
	"/usr/share/zsh/vendor-completions/_strake", "/usr/share/fish/vendor_completions.d/strake.fish",
	"/usr/share/doc/strake/LICENSE", "/usr/share/doc/strake/THIRD-PARTY-NOTICES",
}

func TestPackages(t *testing.T) {
	harness.Slow(t)
	made := build(t, checkout, "1.2.3") + runtime.GOARCH
	t.Run("deb", func(t *testing.T) {
		need(t, "dpkg-deb")
		list := run(t, "dpkg-deb", "-c", made+".deb")
		for _, f := range installed {
			if !strings.Contains(list, " ."+f+"\n") {
				t.Errorf("there is no %s", f)
			}
		}
		if !strings.Contains(list, " ./usr/sbin/umount.fuse.strake -> ../bin/strake\n") {
			t.Error("there is no helper for umount")
		}
		if got := run(t, "dpkg-deb", "-f", made+".deb", "Version"); got != "1.2.3-1\n" {
			t.Errorf("its version is %s", got)
		}
	})
	t.Run("lintian", func(t *testing.T) {
		harness.NightlyOnly(t)
		need(t, "lintian")
		if out, err := exec.Command("lintian", "--allow-root", "--fail-on", "error", made+".deb").CombinedOutput(); err != nil {
			t.Errorf("lintian: %v\n%s", err, out)
		}
	})
	t.Run("rpm", func(t *testing.T) {
		need(t, "rpm")
		list, about := run(t, "rpm", "-qlp", made+".rpm"), run(t, "rpm", "-qip", made+".rpm")
		for _, f := range installed {
			if !strings.Contains(list, f+"\n") {
				t.Errorf("there is no %s", f)
			}
		}
		if !strings.Contains(about, "1.2.3") {
			t.Errorf("rpm says %s", about)
		}
		root := t.TempDir()
		run(t, "rpm", "--root", root, "--nodeps", "--noscripts", "-i", made+".rpm") // it has no shell
		if got := run(t, filepath.Join(root, "usr/bin/strake"), "config", "check", filepath.Join(root, "etc/strake/strake.toml")); !strings.Contains(got, "is valid") {
			t.Errorf("its configuration: %s", got)
		}
	})
	t.Run("unit", func(t *testing.T) { checkUnit(t, made+".deb") })
}

// checkUnit has systemd read the unit of a package.
func checkUnit(t *testing.T, deb string) {
	need(t, "dpkg-deb", "systemd-analyze")
	root := t.TempDir()
	run(t, "dpkg-deb", "-x", deb, root)
	b, err := os.ReadFile(filepath.Join(root, "usr/lib/systemd/system/strake.service"))
	if err != nil {
		t.Fatal(err)
	}
	unit := filepath.Join(root, "strake.service") // with the program where it is here
	if err := os.WriteFile(unit, []byte(strings.ReplaceAll(string(b), "=/usr/bin/", "="+root+"/usr/bin/")), 0o600); err != nil {
		t.Fatal(err)
	}
	if out := run(t, "systemd-analyze", "verify", "--man=no", "--recursive-errors=no", unit); out != "" {
		t.Errorf("systemd-analyze verify says: %s", out)
	}
	// From 0 to 100. systemd calls what is below 50 OK; the rights of smartctl bring it to just that.
	run(t, "systemd-analyze", "security", "--offline=yes", "--no-pager", "--threshold=50", unit)
}
