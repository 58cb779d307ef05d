package packages

import (
	_ "embed"
	"os"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

var (
	//go:embed systemd.sh
	systemdScript string
	//go:embed debian.sh
	debianScript string
)

// oldRelease is the commit whose package TestDebian upgrades: 0.17.0, with an older stored format.
const oldRelease = "29713188"

// A life of the Debian package, under systemd: an old release is installed, configured and filled; then
// it is upgraded. A program keeps its files while the server is restarted, upgraded, killed, hung and misconfigured. At last
// it is removed and purged. It runs in a virtual machine, on a copy of this one's files.
func TestDebian(t *testing.T) { underSystemd(t, oldRelease, debianScript) }

// underSystemd runs a script in a virtual machine that has the packages of a commit and of this tree.
func underSystemd(t *testing.T, commit, script string) {
	harness.NightlyOnly(t)
	if _, err := os.Stat("/lib/systemd/systemd"); err != nil {
		t.Skip("there is no systemd here")
	}
	need(t, "dpkg", "git")
	net := vm.New(t)
	old := t.TempDir()
	clone(t, old, commit)
	version := currentVersion(t, checkout)
	first, next := build(t, old, currentVersion(t, old)), build(t, checkout, version)
	net.Run(strings.NewReplacer("FIRST", first+"amd64.deb", "NEXT", next+"amd64.deb", "NUMBER", version).Replace(systemdScript + script))
}
