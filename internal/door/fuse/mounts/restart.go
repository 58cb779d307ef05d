package mounts

import (
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/door/localmount"
)

// resumeTimeout bounds the replay of the mounts' unsynced changes, which may wait for a drive.
const resumeTimeout = 30 * time.Second

// configured returns the mount of the configuration, with an absolute directory. Its Dir is "" if there is none.
func (m *Table) configured() mounttab.Request {
	c := &m.o.Config.Fuse
	req := mounttab.Request{Volume: c.Volume, Dir: c.Mount, AllowOther: c.AllowOther, Options: c.Options}
	if abs, err := filepath.Abs(c.Mount); err == nil && c.Mount != "" {
		req.Dir = abs
	}
	return req
}

// Resume takes over the mounts of the last process, with their open files and locks. Call it before any other door opens.
// It leaves the records of mounts that use a session to the caller.
func (m *Table) Resume(ctx context.Context) {
	if m.o.Failover { // the node continues them, as a client
		return
	}
	configured := m.configured()
	for _, r := range m.o.Records.Load() {
		if r.Session {
			continue
		}
		isWanted, wasConfigured := r.IsWanted(), r.Configured
		if r.Configured = r.Dir == configured.Dir; r.Configured {
			r.Request = configured
		}
		switch {
		case !r.Ended && m.resume(r, wasConfigured && !r.Configured):
		case isWanted && !r.Configured && !wasConfigured:
			r.Ended, r.Until = true, math.MaxInt64 // until it is mounted again, or no longer wanted
			m.save(&Mount{Dir: r.Dir, record: r})
			m.missing[r.Dir] = &missingMount{record: r}
		default:
			m.ended.Add(m.o.Records, r)
		}
	}
	var resumed []localmount.Server
	for _, o := range m.all() {
		resumed = append(resumed, o.server)
	}
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	localmount.Recover(ctx, resumed...)
}

// resume continues one mount if it is parked, and reports whether it did. With onlyIfUsed it removes one that nobody uses.
func (m *Table) resume(r mounttab.Record, onlyIfUsed bool) bool {
	parked, err := localmount.FindParked(r.ID, m.o.Log)
	if err != nil {
		return false
	}
	if onlyIfUsed && !parked.InUse(r.Dir) {
		if parked.Abandon(); r.IsAttached() {
			_ = localmount.Prepare(r.Dir) // it removes the mount
		}
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	isAttached := r.IsAttached()
	o, options, err := m.prepareLocked(r.Request)
	if err != nil {
		parked.Abandon()
	} else {
		if !isAttached {
			options.Door = m.numberedDoorLocked(r.Dir)
		}
		o.server, err = parked.Resume(options)
	}
	if err != nil {
		m.o.Log.Warn("a mount from before the restart cannot be continued: programs that still use it get errors", "dir", r.Dir, "err", err)
		return false
	}
	o.door, o.record, o.restored = options.Door, r, !r.Configured
	if m.made++; isAttached {
		m.open[r.Dir] = o
	} else {
		m.detached = append(m.detached, o)
	}
	m.save(&o)
	return true
}

// Open serves the resumed mounts, and makes the configured one and those that the last stop has ended.
func (m *Table) Open() error {
	if m.o.Failover {
		return nil
	}
	for _, o := range m.all() {
		if err := m.o.AwaitVolume(o.Volume); err != nil {
			return err
		}
		o.server.Start()
	}
	configured := m.configured()
	if configured.Dir != "" && !m.Has(configured.Dir) && !m.o.SkipConfigured() {
		if _, err := m.mount(configured, mounttab.Record{Configured: true}); err != nil {
			return err
		}
	}
	for _, dir := range m.missingDirs() {
		m.remount(dir)
	}
	return nil
}

// missingMount is a mount from before the restart that could not be continued, and has not been made again.
type missingMount struct {
	record mounttab.Record
	err    error // of the attempt; nil before that
}

func (m *Table) missingDirs() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.missing))
}

func (m *Table) remount(dir string) {
	m.mu.Lock()
	missing := m.missing[dir]
	m.mu.Unlock()
	if _, err := os.Lstat(dir); missing == nil || errors.Is(err, os.ErrNotExist) { // whoever has removed it wants no mount there
		m.forgetMissing(dir)
		return
	}
	_, err := m.mount(missing.record.Request, mounttab.Record{})
	m.mu.Lock()
	defer m.mu.Unlock()
	if o, ok := m.open[dir]; ok {
		o.restored = true
		m.open[dir] = o
		return
	}
	m.o.Log.Error("a mount did not come back after the restart", "dir", dir, "err", err)
	missing.err = err
}

// Has reports whether the table has a mount at dir, an absolute path.
func (m *Table) Has(dir string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.open[dir]
	return ok
}

// all returns the mounts, including those that are detached.
func (m *Table) all() []Mount {
	list := m.List()
	m.mu.Lock()
	defer m.mu.Unlock()
	return append(list, m.detached...)
}

func (m *Table) save(o *Mount) {
	if err := m.o.Records.Save(&o.record); err != nil {
		m.o.Log.Warn("a mount will not survive a restart", "dir", o.Dir, "err", err)
	}
}

// Shutdown ends all mounts if the stop is meant to last, and otherwise leaves them to Close. The caller must then flush
// the volumes.
func (m *Table) Shutdown(ctx context.Context) error {
	if m.stopping.Store(true); m.o.Stop() != keeper.StopLasting {
		return nil
	}
	return m.Close(ctx)
}

// Close parks the mounts that are to outlive this process, and ends the others. Call it as late as possible, since their
// programs wait from then on. The caller must then flush the volumes.
func (m *Table) Close(ctx context.Context) error {
	m.stopping.Store(true)
	all, stop := m.all(), m.o.Stop()
	m.mu.Lock()
	m.open, m.detached = map[string]Mount{}, nil
	m.mu.Unlock()
	wasAttached, parked := make([]bool, len(all)), make([]bool, len(all))
	var parking sync.WaitGroup
	for i, o := range all {
		wasAttached[i] = o.record.IsAttached()
		parking.Go(func() { parked[i] = o.server.Park(ctx, stop) })
	}
	parking.Wait()
	var errs []error
	for i, o := range slices.Backward(all) {
		if parked[i] {
			m.o.Log.Info("the mount stays for the next start, and programs that use it wait", "dir", o.Dir, "timeout", o.timeout)
			continue
		}
		errs = append(errs, o.server.Unmount(ctx))
		remount := time.Duration(0)
		if wasAttached[i] && stop != keeper.StopLasting {
			remount = max(o.timeout, time.Minute)
		}
		m.o.Records.End(&o.record, remount)
	}
	return errors.Join(errs...)
}

// HandOverTimeout is how long the locks of a mount are kept after HandOver.
const HandOverTimeout = 30 * time.Second

// HandOver parks the mount at dir, for a session of this process to continue it. Nobody else gets its locks, and its
// unlinked files stay, until the caller calls release, which it must do within HandOverTimeout. release is nil if the
// mount cannot be parked.
func (m *Table) HandOver(ctx context.Context, dir string) (r mounttab.Record, release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.open[dir]
	if !ok || !o.server.Attached() || !o.server.Park(ctx, keeper.StopRestart) {
		return r, nil
	}
	delete(m.open, dir)
	releaseLocks := o.backend.YieldLocks(func(door string) bool { return door == o.door }, HandOverTimeout)
	return o.record, func() {
		releaseLocks()
		o.server.Release()
	}
}

// Problems reports what a restart has not brought back.
func (m *Table) Problems() (out []problem.Problem) {
	m.mu.Lock()
	for _, dir := range slices.Sorted(maps.Keys(m.missing)) {
		if err := m.missing[dir].err; err != nil {
			out = append(out, problem.New("mount_failed", problem.Warning, dir, "%s was mounted before the restart, and is not now: %s", dir, problem.OneLine(err)).
				WithAdvice("Mount it again with 'strake mount'. If it is no longer needed, run %s.", shell.Inline("strake umount %s", dir)))
		}
	}
	m.mu.Unlock()
	for _, o := range m.List() {
		if o.server.Outdated() {
			out = append(out, problem.New("mount_outdated", problem.Warning, o.Dir, "%s still has its earlier options, because programs used it during the restart", o.Dir).
				WithAdvice("End those programs, and restart the server again."))
		}
	}
	return append(out, m.ended.Problems()...)
}

// forgetMissing gives up a mount that has not come back, and reports whether there was one.
func (m *Table) forgetMissing(dir string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.forgetMissingLocked(dir)
}

// forgetMissingLocked is forgetMissing. REQUIRES m.mu.
func (m *Table) forgetMissingLocked(dir string) bool {
	missing := m.missing[dir]
	if delete(m.missing, dir); missing != nil {
		m.ended.Add(m.o.Records, missing.record)
	}
	return missing != nil
}
