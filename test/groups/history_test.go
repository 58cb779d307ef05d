package groups

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// says runs a command, whose output must contain a text.
func (r *rig) says(text string, args ...string) {
	r.Helper()
	if out := r.run(args...); !strings.Contains(out, text) {
		r.Errorf("strake %v does not say %q:\n%s", args, text, out)
	}
}

// put writes a file of a volume.
func (r *rig) put(volume, path, text string) {
	r.Helper()
	file := filepath.Join(r.dir, "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		r.Fatal(err)
	}
	r.run("put", file, path, "--volume", volume)
}

// TestHistoryMoves: a volume has its snapshots and its trash after a move out of the first group, and back.
func TestHistoryMoves(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "0")
	old, deleted := strings.Repeat("old ", 100_000), strings.Repeat("deleted ", 100_000)
	r.run("mkdir", "/dir", "--volume", "v")
	r.put("v", "/file", old)
	r.run("snapshot", "create", "before", "--volume", "v")
	r.put("v", "/dir/gone", deleted)
	r.put("v", "/file", "new")
	r.run("rm", "-r", "/dir", "--volume", "v")
	history := func() string {
		both := r.run("--json", "snapshot", "list", "--volume", "v") + r.run("--json", "trash", "list", "--volume", "v")
		return regexp.MustCompile(`"(id|held_bytes)": ?\d+`).ReplaceAllString(both, "")
	}
	before := history()
	for _, group := range []string{"1", "0"} {
		r.run("volume", "move", "v", "--group", group, "--wait")
		r.run("debug", "quiesce") // the move's own snapshots are gone then
		if after := history(); after != before {
			t.Errorf("in group %s the history is\n%s\nand was\n%s", group, after, before)
		}
		if got := r.run("cat", "/.strake/snapshots/before/file", "--volume", "v"); got != old {
			t.Errorf("in group %s the snapshot's file has %d bytes", group, len(got))
		}
		r.says("clean", "fsck", "--online")
	}
	r.run("trash", "restore", "/dir", "--volume", "v")
	if got := r.run("cat", "/dir/gone", "--volume", "v"); got != deleted {
		t.Errorf("the restored file has %d bytes", len(got))
	}
}

// TestCommandsCoverGroups: a disk that only group 1 has data on is protected, emptied and removed by ordinary commands.
func TestCommandsCoverGroups(t *testing.T) {
	r := newRig(t)
	disk := filepath.Join(r.dir, "disk")
	r.run("drive", "add", "disk", disk, "--tier", "cold", "--reserve", "1MiB")
	part := filepath.Join(disk, ".strake", "groups", "1")
	if err := os.MkdirAll(part, 0o700); err != nil {
		t.Fatal(err)
	}
	r.run("drive", "add", "part", part, "--tier", "cold", "--reserve", "1MiB", "--group", "1")
	r.run("volume", "create", "far", "--group", "1", "--policy", "copies=cold:1")
	r.put("far", "/file", strings.Repeat("far ", 1<<20))
	r.run("flush", "--copies")
	r.run("gc")

	r.says("/file", "drive", "only", "disk")
	if out, err := r.try("drive", "remove", "disk"); err == nil || !strings.Contains(out, "far") {
		t.Errorf("the drive with the only copy is removed: %v\n%s", err, out)
	}
	r.says("far", "key", "list")
	r.says("of group 1 is done", "job", "start", "scrub", "deep", "disk", "--wait")
	id := regexp.MustCompile(`100000000\d`).FindString(r.run("job", "list", "--all"))
	r.says("done", "job", "show", id)
	r.says("group 1", "meta", "backup", "--to", filepath.Join(r.dir, "backup"))

	r.run("drive", "set", "disk", "--rate", "1GiB")
	r.says("rate 1.0 GiB/s", "drive", "show", "part", "--group", "1")
	r.says("do not pull", "drive", "evacuate", "disk")
	r.run("policy", "set", "/", "copies=hot:1", "--volume", "far")
	r.run("flush", "--copies")
	r.run("drive", "remove", "disk", "--wait")
	if list := r.run("drive", "list"); strings.Contains(list, disk) {
		t.Errorf("the drive is not removed:\n%s", list)
	}
	r.says("far far", "cat", "/file", "--volume", "far")
}
