package docker

import (
	"os"
	"path/filepath"
	"testing"
)

func TestUnreadableRefsAreNotPruned(t *testing.T) {
	d := &Driver{o: Options{Mounts: t.TempDir()}, refs: mountRefs{t.TempDir()}}
	if err := os.WriteFile(filepath.Join(d.refs.dir, "v"), nil, 0o600); err != nil { // listing a file fails
		t.Fatal(err)
	}
	d.prune(t.Context(), "v")
	if names, err := d.refs.volumes(); err != nil || len(names) != 1 {
		t.Errorf("volumes in use: %q, %v", names, err)
	}
}
