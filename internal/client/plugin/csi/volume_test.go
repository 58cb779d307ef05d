package csi

import (
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// The server leaves an interrupted clone as .NAME.part. Both deletion and the sweep must free it.
func TestPartialClone(t *testing.T) {
	ctx, data := t.Context(), t.TempDir()
	harness.Serve(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "off"))
	s := &volumes{server{client.Dial("", "", data)}, "v"}
	c := &controller{volumes: s, runner: newRunner(ctx)}
	leaves := func(err error, want ...string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		got, _, err := s.listNames(ctx, "v", newDir, "", pageSize)
		slices.Sort(got)
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s has %q, %v; want %q", newDir, got, err, want)
		}
	}
	leaves(s.ensureLayout(ctx, "v"))
	leaves(s.c.Batch(ctx, "v",
		api.BatchOp{Op: "mkdir", Path: newDir + "/.a.part/dir", Parents: true},
		api.BatchOp{Op: "put", Path: newDir + "/.b.part", Data: []byte("disk")},
	), ".a.part", ".b.part")
	leaves(s.delete(ctx, id{"v", "a"}), ".b.part")
	leaves(c.sweep(ctx, time.Now().Add(-time.Hour)), ".b.part")
	leaves(c.sweep(ctx, time.Now().Add(time.Hour)))
}
