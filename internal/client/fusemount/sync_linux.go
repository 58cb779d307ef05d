package fusemount

import (
	"context"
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
// Sync does nothing unless at shows a FUSE mount of Strake.
func (m *Mounter) Sync(ctx context.Context, at string) error {
	table := mountinfo.Table("self")
	bind, _ := mountinfo.At(table, at)
	if bind.Type != Type || slices.Contains(bind.Flags, "ro") {
		return nil
	}
	i := slices.IndexFunc(table, func(o mountinfo.Mount) bool { return o.Dev == bind.Dev && strings.HasPrefix(o.At, m.o.Dir+"/") })
	if i < 0 && !m.Has(bind) { // see ServerMount
		i = slices.IndexFunc(table, func(o mountinfo.Mount) bool { return o.Dev == bind.Dev && o.At == at })
	}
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
		err = SyncTop(ctx, table[i].At)
	}
	if err != nil && ctx.Err() != nil {
		return fsapi.Errorf(fsapi.TimedOut, "the server has not saved everything that was written to %s yet. "+
			"The mount keeps trying: run 'strake status' on this machine", bind.Root)
	}
	return err
}

// mountUnsent mounts each volume for which an ended mount has left unsent changes, which delivers them. Their containers
// may never return to this machine. It reports whether there was such a volume.
func (m *Mounter) mountUnsent(ctx context.Context) (found bool) {
	sources, _ := m.output(ctx, "spool", "sources") // a driver that cannot run this has mounted nothing
	for source := range strings.SplitSeq(sources, "\n") {
		name, err := m.volumeName(source)
		if err != nil || !strings.HasPrefix(source, m.o.Name+":") {
			continue
		}
		found = true
		m.o.Log.Info("mounting a volume to send the files that an earlier mount has left: 'strake spool' names them", "volume", name)
		m.mu.Lock()
		_, err = m.volume(ctx, name)
		m.mu.Unlock()
		if err != nil {
			m.o.Log.Warn("unsent files stay on this machine for now", "volume", name, "err", err)
		}
	}
	return found
}
