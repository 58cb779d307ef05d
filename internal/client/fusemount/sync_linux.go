package fusemount

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// syncTimeout is how long Sync waits for the server. Docker and kubelet give a call two minutes.
const syncTimeout = 90 * time.Second

// Sync makes durable what was written through the bind mount at the path at (D33). It fails if changes were lost, or
// are still unsent after syncTimeout. The volume's mount keeps those, so the caller may remove the bind mount anyway.
// Sync does nothing unless at shows a volume that is or was mounted below Options.Dir.
func (m *Mounter) Sync(ctx context.Context, at string) error {
	table := mountinfo.Table("self")
	bind, _ := mountinfo.At(table, at)
	if bind.Type != Type || slices.Contains(bind.Flags, "ro") {
		return nil
	}
	i := slices.IndexFunc(table, func(o mountinfo.Mount) bool { return o.Dev == bind.Dev && strings.HasPrefix(o.At, m.o.Dir+"/") })
	isServed := i >= 0 && m.probe.Alive(table[i].At)
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	var err error
	switch {
	case m.Has(bind) && !isServed: // its process may have left a spool
		err = m.strake(ctx, "spool", "sync", "--source="+bind.Source)
	case m.Has(bind):
		err = m.strake(ctx, "spool", "sync", "--source="+bind.Source, "--", m.outside(table[i].At))
	case isServed: // the local server's mount
		err = syncTop(ctx, table[i].At)
	}
	if err != nil && ctx.Err() != nil {
		return fsapi.Errorf(fsapi.TimedOut, "the server has not saved everything that was written to %s yet. "+
			"The mount keeps trying: run 'strake status' on this machine", bind.Root)
	}
	return err
}

// syncTop opens the top directory of a mount with O_SYNC, which syncs the whole mount.
func syncTop(ctx context.Context, dir string) error {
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
		return ctx.Err()
	}
}
