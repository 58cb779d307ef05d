package client

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// A server closes its socket briefly when its role in a cluster changes, which can happen at any time. It first
// creates a marker file, and clients wait while that exists. The marker is only a hint: without it a request may
// fail, and one that a crash left behind is ignored after restartTimeout.

const (
	restartTimeout = 30 * time.Second
	restartPoll    = 50 * time.Millisecond
)

func restartFile(dataDir string) string {
	return filepath.Join(filepath.Dir(Socket(dataDir)), "restarting")
}

// BeginRestart makes clients of the server on a data directory hold their requests back until EndRestart.
func BeginRestart(dataDir string) {
	EndRestart(dataDir) // a new file has a new modification time
	_ = os.WriteFile(restartFile(dataDir), nil, 0o600)
}

// EndRestart releases the requests that wait because of BeginRestart.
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
