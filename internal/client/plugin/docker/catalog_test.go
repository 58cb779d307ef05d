package docker

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// Two machines create one volume at once, and both find its directory missing. The loser must not roll back the
// directory, which the winner's containers may already use.
func TestCreateRace(t *testing.T) {
	ctx, data := t.Context(), t.TempDir()
	harness.Serve(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "off"))
	c := &catalog{c: client.Dial("", "", data), dir: "/docker"}
	err := c.c.Batch(ctx, "", api.BatchOp{Op: "mkdir", Path: c.dir}, api.BatchOp{Op: "symlink", Path: c.entry("v"), Target: "../media"})
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]error{"/media": nil, "/other": fsapi.Exist} {
		var undo []func() error
		err := c.createLinked(ctx, "", "v", createOptions{path: path}, &undo)
		if !errors.Is(err, want) || len(undo) > 0 {
			t.Errorf("path=%s: got %v with %d steps to roll back, want %v with none", path, err, len(undo), want)
		}
	}
}
