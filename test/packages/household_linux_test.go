package packages

import (
	_ "embed"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

var (
	//go:embed household.sh
	householdScript string
	//go:embed household_upgrade.sh
	upgradeScript string
	//go:embed household_clone.sh
	cloneScript string
)

// householdRelease is the commit whose package TestHouseholdUpgrade begins with: 0.24.0.
const householdRelease = "1937b133"

// household returns household.sh, or ends a test that lacks what it needs.
func household(t *testing.T) string {
	harness.NightlyOnly(t)
	need(t, "sshfs", "/usr/lib/openssh/sftp-server")
	return "versitygw='" + servers.Find(t, "versitygw") + "'\n" + householdScript
}

// The package is installed over an old one whose server runs, with people, files, snapshots, trash and a laptop. Then the
// machine dies, and the old release's kit brings everything back.
func TestHouseholdUpgrade(t *testing.T) {
	underSystemd(t, householdRelease, household(t)+upgradeScript)
}

// make run in a clone of HEAD serves a household.
func TestHouseholdFromClone(t *testing.T) {
	script := household(t) + cloneScript
	harness.FUSE(t)
	need(t, "git", "make", "unshare")
	top, err := filepath.Abs(checkout)
	if err != nil {
		t.Fatal(err)
	}
	run(t, "go", "list", "-deps", checkout+"/cmd/strake") // downloads the modules, as the machine has no network
	// The namespace's copies of FUSE mounts are detached, since they would keep the originals from ending.
	cmd := harness.NewMachine(t).Command("unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child", "--mount-proc",
		"bash", "-c", "umount -a -l -t fuse,fuse.strake,fuse.sshfs\n"+script)
	cmd.Env = append(cmd.Env, "url=file://"+top, "STRAKE_MACHINE_SYNC=off")
	for _, name := range []string{"GOCACHE", "GOMODCACHE", "GOPROXY", "GOSUMDB"} {
		cmd.Env = append(cmd.Env, name+"="+strings.TrimSpace(run(t, "go", "env", name)))
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
