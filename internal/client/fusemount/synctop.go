package fusemount

import (
	"context"
	"os"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// SyncTop opens the top directory of a mount with O_SYNC, which syncs the whole mount. It waits until ctx ends.
func SyncTop(ctx context.Context, dir string) error {
	done := make(chan error, 1)
	go func() { // blocks until the server can store, or exits
		top, err := os.OpenFile(dir, os.O_RDONLY|os.O_SYNC, 0)
		if err == nil {
			_ = top.Close()
		}
		done <- err
	}()
	select {
	case err := <-done:
		return fsapi.Wrap(fsapi.IO, err, "save what was written (the server's log names the files)")
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.TimedOut, "the server has not saved everything that was written to %s yet", dir)
	}
}
