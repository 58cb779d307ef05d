package datadir

import (
	"errors"
	"log/slog"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// Each of these files forbids opening the directory as a store, so an I/O error must not count as its absence.
func TestUnreadableMarkerPreventsOpening(t *testing.T) {
	for _, marker := range []func(Layout) string{Layout.Voter, Layout.Recovering, Layout.bucket} {
		cfg := config.Default()
		cfg.Data.Dir = t.TempDir()
		n := New(cfg, slog.New(slog.DiscardHandler))
		n.FS = osfstest.NewFault(n.FS, func(c osfstest.Call) (out osfstest.Outcome) {
			if c.Op == osfstest.OpStat && c.Name == marker(n.Dir) {
				out.Err = syscall.EIO
			}
			return out
		})
		if err := n.openDir(t.Context(), OpenOrCreate); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: got %v, want the I/O error", marker(n.Dir), err)
		}
	}
}
