package docker

import (
	"os"
	"path/filepath"
	"testing"
)

func TestUnreadableUsersAreNotPruned(t *testing.T) {
	d := &Driver{o: Options{Mounts: t.TempDir()}, users: users{t.TempDir()}}
	if err := os.WriteFile(filepath.Join(d.users.dir, "v"), nil, 0o600); err != nil { // listing a file fails
		t.Fatal(err)
	}
	d.prune(t.Context(), "v")
	if names, err := d.users.volumes(); err != nil || len(names) != 1 {
		t.Errorf("volumes in use: %q, %v", names, err)
	}
}
