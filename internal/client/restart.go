package client

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// A server that changes its role in a cluster closes its socket for a moment, at a time that nobody chose. It says
// so beforehand with an empty file, and requests wait while that exists. The file is only a hint: without it a
// request may fail, and one that a crash has left is ignored after restartTimeout.

const (
	restartTimeout = 30 * time.Second
	restartPoll    = 50 * time.Millisecond
)

func restartFile(dataDir string) string {
	return filepath.Join(filepath.Dir(Socket(dataDir)), "restarting")
}

// BeginRestart makes clients of the server on a data directory hold their requests back until EndRestart.
func BeginRestart(dataDir string) {
	EndRestart(dataDir) // the age of the file counts
	_ = os.WriteFile(restartFile(dataDir), nil, 0o600)
}

// EndRestart lets the requests go that BeginRestart has held back.
func EndRestart(dataDir string) { _ = os.Remove(restartFile(dataDir)) }

// awaitRestart returns when no restart is under way, or ctx has ended.
func awaitRestart(ctx context.Context, dataDir string) {
	for {
		st, err := os.Stat(restartFile(dataDir))
		if err != nil || time.Since(st.ModTime()).Abs() > restartTimeout {
			return
		}
		if clock.Sleep(ctx, clock.Real, restartPoll) != nil {
			return
		}
	}
}
