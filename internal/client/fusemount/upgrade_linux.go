package fusemount

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// servedSuffix is the extension of the file beside a mount point that names the generation of its process. Without
// it, that is the generation in its path.
const servedSuffix = ",generation" // no escaped name of a volume has a comma

// processTimeout bounds an attempt to continue a mount in a new process.
const processTimeout = 2 * time.Minute

// isCurrent reports whether a process of this generation serves the mount point dir.
func (m *Mounter) isCurrent(dir string) bool {
	if generation, err := os.ReadFile(dir + servedSuffix); err == nil {
		return string(generation) == m.generation
	}
	return filepath.Base(filepath.Dir(dir)) == m.generation
}

// serve starts a process of this generation for the mount point dir. That continues a parked mount, and with replace
// one that another process serves. REQUIRES m.processMu.
func (m *Mounter) serve(ctx context.Context, volume, dir string, replace bool) error {
	args := []string{"mount", "--server=" + m.o.Server, "--volume=" + volume, "--options=fsname=" + m.o.Name + ":" + filepath.Base(dir)}
	if m.o.CA != "" {
		args = append(args, "--ca="+filepath.Join(m.o.Outside, m.generation+pemSuffix))
	}
	if replace {
		args = append(args, "--replace")
	}
	before, wasMounted := mountinfo.At(mountinfo.Table("self"), dir)
	err := m.strake(ctx, append(args, "--", m.outside(dir))...)
	if after, _ := mountinfo.At(mountinfo.Table("self"), dir); wasMounted && after.Dev != before.Dev {
		m.needsRepair.Store(true) // Tend will see only the new mount, but must repair the bind mounts of the old one
	}
	if err != nil {
		return err
	}
	return os.WriteFile(dir+servedSuffix, []byte(m.generation), 0o600)
}

// upgrade has this generation take over the mount of an earlier one, and reports whether it serves that now.
// REQUIRES m.processMu.
func (m *Mounter) upgrade(ctx context.Context, o mountinfo.Mount) bool {
	if m.isCurrent(o.At) {
		return true
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), processTimeout) // an interrupt would end the mount
	defer cancel()
	name, err := m.volumeName(o.Source)
	if err == nil {
		err = m.serve(ctx, name, o.At, true)
	}
	if err != nil {
		if m.nextUpgrade[o.At].IsZero() {
			m.o.Log.Warn("a volume keeps the process of an earlier version or token while containers use it", "dir", o.At, "err", err)
		}
		m.nextUpgrade[o.At] = time.Now().Add(retryInterval)
		return false
	}
	delete(m.nextUpgrade, o.At)
	m.o.Log.Info("a new process has taken over the mount of a volume", "dir", o.At)
	return true
}

// keepAllServed calls keepServed for each mount until ctx ends.
func (m *Mounter) keepAllServed(ctx context.Context) {
	for {
		for _, o := range m.mounted() {
			m.keepServed(ctx, o)
		}
		if clock.Sleep(ctx, clock.Real, pollInterval) != nil {
			return
		}
	}
}

// keepServed starts a process for a mount that has an outdated one, or may have none.
func (m *Mounter) keepServed(ctx context.Context, o mountinfo.Mount) {
	alive, hangs := m.probe.check(o.At)
	if !alive {
		return
	}
	m.processMu.Lock()
	defer m.processMu.Unlock()
	if now, _ := mountinfo.At(mountinfo.Table("self"), o.At); now.Dev != o.Dev {
		return
	}
	isDue := !m.isCurrent(o.At) && !time.Now().Before(m.nextUpgrade[o.At])
	if isDue && m.upgrade(ctx, o) || !hangs {
		return
	}
	// It is parked, or waits for the server. In the second case the new process fails at once.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), processTimeout)
	defer cancel()
	if name, err := m.volumeName(o.Source); err == nil && m.serve(ctx, name, o.At, false) == nil {
		m.o.Log.Info("continued the mount of a volume whose process had exited", "dir", o.At)
	}
}
