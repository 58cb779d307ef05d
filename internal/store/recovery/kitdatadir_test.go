package recovery

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store/datadir"
)

// rebuildOver returns a recovery into the data directory of a voter, in which one file cannot be read.
func rebuildOver(t *testing.T, unreadable func(datadir.Layout) string) *kitRebuild {
	t.Helper()
	cfg := config.Default()
	cfg.Data.Dir = t.TempDir()
	n := datadir.New(cfg, slog.New(slog.DiscardHandler))
	err := os.Mkdir(n.Dir.Cluster(), 0o700)
	for _, path := range []string{n.Dir.Voter(), n.Dir.Keyring(), n.Dir.Password()} {
		err = errors.Join(err, os.WriteFile(path, []byte("content"), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	n.FS = osfstest.NewFault(n.FS, func(c osfstest.Call) (out osfstest.Outcome) {
		if c.Name == unreadable(n.Dir) {
			out.Err = syscall.EIO
		}
		return out
	})
	return &kitRebuild{KitRecovery: &KitRecovery{}, run: &rebuild{Node: n}}
}

func TestReadErrorIsNoInterruptedRecovery(t *testing.T) {
	if err := rebuildOver(t, datadir.Layout.Recovering).refuseStore(t.Context()); !errors.Is(err, fsapi.Exist) {
		t.Errorf("got %v, want a refusal to recover over a voter", err)
	}
}

func TestKeyringIsNotMovedAsideWithoutItsPassword(t *testing.T) {
	r := rebuildOver(t, datadir.Layout.Password)
	keyring := r.run.Dir.Keyring()
	err := r.moveAside([]string{keyring}, filepath.Join(r.run.Dir.Path, asidePrefix+"now"))
	if stayed := osfs.Exists(osfs.OS{}, keyring); !errors.Is(err, syscall.EIO) || !stayed {
		t.Errorf("error: %v; the keyring stayed: %t", err, stayed)
	}
}
