package transfer_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
)

// TestChangingFileLeavesTheCopy: what was read of a changing file never replaces an earlier copy.
func TestChangingFileLeavesTheCopy(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	must(t, os.WriteFile(filepath.Join(from, "f"), bytes.Repeat([]byte("mix"), 1<<20), 0o644))
	must(t, os.WriteFile(filepath.Join(to, "f"), []byte("good"), 0o644))
	src := &odd{Local: transfer.NewLocal(from), changes: func(string) bool { return true }}
	r := copied(t, transfer.Options{Sources: source(src), Dest: transfer.NewLocal(to)})
	if got, err := os.ReadFile(filepath.Join(to, "f")); string(got) != "good" || len(r.Failures()) != 1 {
		t.Errorf("the copy has %d bytes (%v); failures: %v", len(got), err, r.Failures())
	}
}

// overwritten is a tree whose file is uploaded again before and after each Open.
type overwritten struct {
	transfer.Tree
	upload func()
}

func (o overwritten) Open(ctx context.Context, p string, size int64) (transfer.Reader, error) {
	o.upload()
	defer o.upload()
	return o.Tree.Open(ctx, p, size)
}

func TestOverwrittenFileIsCopied(t *testing.T) {
	c, to, uploads := server(t), t.TempDir(), 0
	version := func(n int) []byte { return bytes.Repeat([]byte{byte(n)}, 1<<20-n) }
	upload := func() {
		uploads++
		if err := c.Batch(t.Context(), "", api.BatchOp{Op: "put", Path: "/f", Data: version(uploads)}); err != nil {
			t.Error(err)
		}
	}
	upload()
	r := copied(t, transfer.Options{Sources: source(overwritten{transfer.NewRemote(c, "", "/"), upload}), Dest: transfer.NewLocal(to)})
	if got, err := os.ReadFile(filepath.Join(to, "f")); !bytes.Equal(got, version(2)) || r.Failed.Load() > 0 {
		t.Errorf("the copy has %d bytes (%v), and is not the version that was opened", len(got), err)
	}
}
