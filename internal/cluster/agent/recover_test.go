package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
)

// Without these files a census finds no voter, and a recovery would fork a healthy group.
func TestCensusNeedsReadableFiles(t *testing.T) {
	for _, name := range []string{"cluster/member", "cluster/voter", "groups/parts"} {
		cfg := config.Default()
		cfg.Data.Dir = t.TempDir()
		path := filepath.Join(cfg.Data.Dir, name)
		if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.Symlink(path, path)); err != nil {
			t.Fatal(err)
		}
		if _, err := FindSurvivors(t.Context(), cfg); !errors.Is(err, syscall.ELOOP) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: got %v, want the read error with the path", name, err)
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		for _, cfg.Data.Dir = range []string{cfg.Data.Dir, os.DevNull} { // a dry run ignores the data directory in that way
			if _, err := FindSurvivors(t.Context(), cfg); err != nil {
				t.Errorf("in %s without %s: %v", cfg.Data.Dir, name, err)
			}
		}
	}
}
