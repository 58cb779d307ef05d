package groups

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/test/harness"
)

// TestDriveReplacedAndMachineLost: one command moves the data of all groups to a new disk. When only that disk and a backup are
// left, one command brings all groups back from either, and one server serves them.
func TestDriveReplacedAndMachineLost(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	at := func(name string) string { return filepath.Join(r.dir, name) }
	text := strings.Repeat("more than the metadata holds itself\n", 10_000)
	r.run("volume", "create", "far", "--group", "1")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(at("file"), []byte(text), 0o600))
	part := filepath.Join(r.data, "drives", "main", ".strake", "groups", "1") // where a cluster has the group's drive
	must(os.MkdirAll(part, 0o700))
	r.run("drive", "replace", "main", part, "--same-disk", "--wait", "--group", "1")
	whole := func() {
		t.Helper()
		for _, volume := range []string{"main", "far"} {
			if got := r.run("cat", "/file", "--volume", volume); got != text {
				t.Fatalf("the file in %s has %d of %d bytes", volume, len(got), len(text))
			}
		}
	}
	for _, volume := range []string{"main", "far"} {
		r.run("put", at("file"), "/file", "--volume", volume)
	}
	r.run("drive", "replace", "main", at("disk"), "--same-disk", "--wait")
	r.run("meta", "backup", "--to", at("backup"))
	group := client.Dial("", "", filepath.Join(r.data, "groups", "1"))
	limits, collected := config.Default().Backup, at("backup/.strake/groups/1")
	must(os.RemoveAll(collected))
	for i, want := range []int{1, 2, 1, 2} { // earlier backups stay as far as they fit
		if limits.KeepBytes = 0; want == 1 {
			limits.KeepBytes = 1
		}
		r.run("mkdir", fmt.Sprint("/", i), "--volume", "far")
		_, err := backup.Receive(collected, &limits, age.Reading{}, func(_ apiv1.ArchiveRequest, w io.Writer) error { // as from another machine
			return group.Download(t.Context(), "/v1/admin/meta/archive", apiv1.ArchiveRequest{}, w)
		})
		if kept, _ := os.ReadDir(filepath.Join(collected, "meta", "c")); err != nil || len(kept) != want {
			t.Fatalf("backup %d of group 1 leaves the checkpoints %v, want %d: %v", i, kept, want, err)
		}
	}
	if out := r.run("meta", "dump", at("dump")); !strings.Contains(out, "--group 1") {
		t.Errorf("a dump does not say that it lacks group 1:\n%s", out)
	}
	must(os.WriteFile(at("password"), []byte("one for all groups\n"), 0o600))
	r.run("key", "passwd", "--new-file", at("password"), "--group", "1") // the rig's group is a store with a master key of its own
	r.run("key", "passwd", "--new-file", at("password"))
	must(r.first.Stop())
	must(r.group.Stop())

	for _, command := range [][]string{{"fsck", "--rebuild"}, {"meta", "restore", "--from", at("backup")}} {
		must(os.RemoveAll(r.data))
		r.run(append(command, "--drive", at("disk"), "--password-file", at("password"))...)
		must(exec.Command("cp", at("password"), r.data).Run())
		server := harness.Serve(t, r.serve(r.data, firstConfig))
		whole()
		r.run("put", at("file"), "/after-"+command[0], "--volume", "far")
		must(server.Stop())
		if out := r.run("fsck"); strings.Count(out, "clean") != 2 {
			t.Errorf("fsck does not check both groups:\n%s", out)
		}
		if out := r.run("meta", "history"); !strings.Contains(out, "groups/1") {
			t.Errorf("the history lacks group 1:\n%s", out)
		}
	}
	r.run("meta", "dump", at("dump1"), "--group", "1")
	must(os.RemoveAll(filepath.Join(r.data, "groups", "1", "meta")))
	r.says("serve --data "+r.data+"\n", "meta", "load", at("dump1"), "--group", "1") // not the group's directory
}
