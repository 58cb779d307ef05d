package groups

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestMoveAwaitsCopies: a volume stays where it is until its new group has the copies that a directory asks for.
func TestMoveAwaitsCopies(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	disk0, disk1 := t.TempDir(), t.TempDir() // first, so that they are removed after the servers have stopped
	r := newRig(t)
	r.run("drive", "add", "second", filepath.Join(disk0, "second"), "--tier", "warm", "--reserve", "1MiB")
	r.run("drive", "add", "second", filepath.Join(disk1, "second"), "--tier", "warm", "--reserve", "1MiB", "--group", "1")
	r.run("volume", "create", "v", "--group", "0", "--policy", "copies=hot:1")
	r.run("mkdir", "/kept", "--volume", "v")
	r.run("policy", "set", "/kept", "copies=hot:1,warm:1", "--volume", "v")
	for name, size := range map[string]int{"large": 2 << 20, "small": 20 << 10} {
		local, data := filepath.Join(t.TempDir(), name), make([]byte, size)
		_, _ = rand.Read(data)
		if err := os.WriteFile(local, data, 0o600); err != nil {
			t.Fatal(err)
		}
		r.run("put", local, "/kept/"+name, "--volume", "v")
	}
	r.run("flush", "--copies")
	r.run("drive", "set", "second", "--quota", "1MB", "--group", "1")

	r.run("volume", "move", "v", "--group", "1")
	v := r.until("v", func(v volume) bool { return v.Moving == nil || strings.Contains(v.Moving.Waits, "lacks copies") })
	if v.Group != 0 || v.Moving == nil || v.Moving.State != api.MoveCopying {
		t.Fatalf("without the second copy, the volume is in group %d: %+v", v.Group, v.Moving)
	}
	r.run("drive", "set", "second", "--quota", "1GB", "--group", "1")
	if v := r.moved("v"); v.Group != 1 {
		t.Fatalf("the volume is %+v", v)
	}
	for _, name := range []string{"large", "small"} {
		if out := r.run("explain", "/kept/"+name, "--volume", "v", "--json"); !strings.Contains(out, "second") {
			t.Errorf("%s lacks its second copy:\n%s", name, out)
		}
	}
}
