package agent

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mounts"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/transport/stream"
)

const (
	firstMountRetry   = 100 * time.Millisecond // between the first attempts to mount, for which programs may be waiting
	mountRetry        = 5 * time.Second        // between later ones
	forcedUnmountWait = 30 * time.Second       // for the write-back and the abort of a busy mount
	mountIdle         = time.Second            // how long a server's in-process mount must be idle before it is replaced
)

// Mounts manages the FUSE mounts of a node's process. Like 'strake mount', each uses a session, so it follows the
// leader, and its open files survive when the server restarts in another role. Safe for concurrent use.
type Mounts struct {
	cfg         *config.Config
	log         *slog.Logger
	again       <-chan struct{}
	serverEnded chan struct{}
	records     mounttab.Records
	ended       mounttab.Ended
	stop        atomic.Pointer[keeper.Stop] // of the process; nil until it stops
	agent       atomic.Pointer[Agent]       // the last that has mounted; nil: none

	running sync.WaitGroup
	mu      sync.Mutex
	stops   map[string]context.CancelFunc // by directory; guarded by mu
	failing map[string]string             // why a mount keeps failing, by directory; guarded by mu
	closed  bool                          // guarded by mu
}

// NewMounts returns an empty set of mounts. A signal on again makes a stopping mount leave its unsaved data in its spool.
func NewMounts(cfg *config.Config, log *slog.Logger, again <-chan struct{}) *Mounts {
	return &Mounts{
		records: mounttab.In(cfg.Data.Dir),
		cfg:     cfg, log: log, again: again, serverEnded: make(chan struct{}), stops: map[string]context.CancelFunc{}, failing: map[string]string{},
	}
}

// trouble returns peer.NodeStatus.MountTrouble.
func (m *Mounts) trouble() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Values(m.failing))
}

// Problems reports the mounts that keep failing, and the bind mounts of those that have ended.
func (m *Mounts) Problems() (out []problem.Problem) {
	for _, text := range m.trouble() {
		out = append(out, problem.New("mount_failed", problem.Warning, text, "this server cannot mount %s", text).
			WithAdvice("Remove the cause. Strake tries again every few seconds."))
	}
	return append(out, m.ended.Problems()...)
}

// setTrouble records why the mount at dir keeps failing, or with nil that it does not.
func (m *Mounts) setTrouble(dir string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if delete(m.failing, dir); err != nil {
		m.failing[dir] = dir + ": " + problem.OneLine(err)
	}
}

// During calls serve, and parks or unmounts everything when ctx ends or serve returns. The mounts need the server to save
// their data, so the context passed to serve is cancelled only after they have finished. Call it once.
func (m *Mounts) During(ctx context.Context, serve func(context.Context) error) error {
	serving, saved := context.WithCancel(context.WithoutCancel(ctx))
	ctx, end := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() {
		m.stop.Store(new(keeper.StopOf(ctx)))
		m.unmountAll(true)
		m.running.Wait()
		saved()
	})
	err := serve(serving)
	end()
	close(m.serverEnded)
	select {
	case <-serving.Done():
	case <-time.After(stream.ShutdownGrace + forcedUnmountWait):
	}
	return err
}

// unmountAll starts unmounting all mounts and does not wait. With final, it also refuses new ones.
func (m *Mounts) unmountAll(final bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = m.closed || final
	for _, stop := range m.stops {
		stop()
	}
}

// mountFiles starts the configured mount and those of the last process once, if this node is trusted. Otherwise it stops all mounts.
func (l *Agent) mountFiles() {
	if l.Trusted() {
		l.mounting.Do(func() {
			l.Mounts.agent.Store(l)
			l.Mounts.Restore(l.member.Name(), true)
			l.Mounts.startConfigured(l.member.Name())
		})
		return
	}
	l.Mounts.unmountAll(false)
	if dir := l.Config.Fuse.Mount; dir != "" {
		l.notMounting.Do(func() {
			l.Log.Warn("fuse.mount is ignored while this node has no keys: 'strake mount DIR --server URL' mounts the files there", "mount", dir)
		})
	}
}

// MountConfigured starts the mount at fuse.mount unless it is running, and returns the result of the first
// attempt.
func (m *Mounts) MountConfigured(ctx context.Context) error {
	select {
	case err := <-m.startConfigured(forward.NodeName(&m.cfg.Cluster)):
		return err
	case <-ctx.Done():
		return nil
	}
}

func (m *Mounts) startConfigured(node string) <-chan error {
	c := &m.cfg.Fuse
	return m.start(node, mounttab.Record{Request: mounttab.Request{Volume: c.Volume, Dir: c.Mount, Options: c.Options, AllowOther: c.AllowOther}}, mount.Options{})
}

// Restore starts the mounts of the last process that used a session, and with all also the others. It leaves the
// configured one to MountConfigured, unless only this call knows that it is there.
func (m *Mounts) Restore(node string, all bool) {
	for _, r := range m.records.Load() {
		m.mu.Lock()
		running := m.stops[r.Dir] != nil
		m.mu.Unlock()
		switch {
		case running || !r.Session && !all:
		case m.isConfigured(r.Dir) && r.IsAttached():
			c := &m.cfg.Fuse
			r.Volume, r.Options, r.AllowOther = c.Volume, c.Options, c.AllowOther
			m.start(node, r, mount.Options{})
		case !m.isConfigured(r.Dir) && r.IsWanted():
			m.start(node, r, mount.Options{})
		default:
			m.ended.Add(m.records, r)
		}
	}
}

func (m *Mounts) isConfigured(dir string) bool {
	configured, err := filepath.Abs(m.cfg.Fuse.Mount)
	return m.cfg.Fuse.Mount != "" && err == nil && dir == configured
}

// HasConfigured reports whether the mount at fuse.mount is running.
func (m *Mounts) HasConfigured() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Keys(m.stops)), m.isConfigured)
}

// TakeOver continues each of a server's in-process mounts through a session. A mount that cannot be parked is replaced in the
// background instead, when it is idle. TakeOver returns the directories that the server still serves.
func (m *Mounts) TakeOver(ctx context.Context, own *mounts.Table) []string {
	node := forward.NodeName(&m.cfg.Cluster)
	for _, o := range own.List() {
		r, release := own.HandOver(ctx, o.Dir)
		if release == nil {
			m.replaceWhenIdle(node, own, o.Request())
			continue
		}
		const timeout = mounts.HandOverTimeout / 2
		select {
		case err := <-m.start(node, r, mount.Options{LocksKeptUntil: time.Now().Add(timeout)}):
			if err == nil {
				release()
				continue
			}
		case <-time.After(timeout):
		}
		time.AfterFunc(timeout, release) // the mount tries again
	}
	return own.Serving()
}

func (m *Mounts) replaceWhenIdle(node string, own *mounts.Table, req mounttab.Request) {
	free := false
	// The session is already open here, so the directory is unmounted only for an instant.
	m.start(node, mounttab.Record{Request: req}, mount.Options{BeforeMount: func(ctx context.Context) (err error) {
		for !free {
			if free, err = own.Expire(req.Dir); err != nil || !free && clock.Sleep(ctx, clock.Real, mountIdle) != nil {
				return errUnwanted
			}
		}
		return nil
	}})
}

// errUnwanted ends the attempts to make a mount that was unmounted meanwhile.
var errUnwanted = errors.New("the mount is no longer wanted")

// start serves the mount of r in the background, unless its directory is empty or already mounted. r.ID is that of an earlier
// mount there, or "". The channel receives the result of the first attempt.
func (m *Mounts) start(node string, r mounttab.Record, o mount.Options) <-chan error {
	first := make(chan error, 1)
	dir, err := filepath.Abs(r.Dir)
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.Dir == "" || err != nil || m.closed || m.stops[dir] != nil {
		first <- fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+r.Dir)
		return first
	}
	r.Dir = dir
	o.Server, o.Node, o.Volume, o.Dir, o.Options, o.AllowOther = node, node, r.Volume, dir, r.Options, r.AllowOther
	o.Scale, o.RestartTimeout = m.cfg.Scale(), m.cfg.Fuse.RestartTimeout
	ctx, stop := context.WithCancel(keeper.WithStop(context.Background(), m.currentStop))
	m.stops[dir] = stop
	var once sync.Once
	m.running.Go(func() {
		defer stop()
		m.serveRecorded(ctx, r, o, func(err error) { once.Do(func() { first <- err }) })
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.stops, dir)
	})
	return first
}

// currentStop returns the kind of the process's stop. A mount that is ended before that is not meant to return.
func (m *Mounts) currentStop() keeper.Stop {
	if stop := m.stop.Load(); stop != nil {
		return *stop
	}
	return keeper.StopLasting
}

// handOver has other voters lead before a mount is parked. A leader keeps a session's files for the mount's next process. A
// new one would make all clients wait for that, and only for seconds.
func (m *Mounts) handOver() {
	l := m.agent.Load()
	if l == nil {
		return
	}
	var steps sync.WaitGroup
	steps.Go(l.leading.Load().handOver)
	l.part.Host.each(func(_ uint32, p *runningPart) {
		if p.agent != nil {
			steps.Go(p.agent.leading.Load().handOver)
		}
	})
	steps.Wait()
}

// serveRecorded is serve, and keeps the mount's record for the next process.
func (m *Mounts) serveRecorded(ctx context.Context, r mounttab.Record, o mount.Options, tried func(error)) {
	mounted, parked := false, false
	o.Parked, o.BeforePark = func() { parked = true }, m.handOver
	o.Mounted = func(id string) {
		if mounted = true; r.ID != "" && r.ID != id {
			m.ended.Add(m.records, r)
		}
		r.ID, r.Session, r.Configured, r.Ended, r.Until = id, true, m.isConfigured(r.Dir), false, 0
		if err := m.records.Save(&r); err != nil {
			m.log.Warn("a mount will not survive a restart", "dir", r.Dir, "err", err)
		}
	}
	m.serve(ctx, o, tried)
	switch {
	case parked:
		m.log.Info("the mount stays for the next start, and programs that use it wait", "dir", r.Dir, "timeout", o.RestartTimeout)
	case mounted && m.currentStop() != keeper.StopLasting:
		m.records.End(&r, o.RestartTimeout)
	case mounted:
		m.records.End(&r, 0)
	}
}

// serve retries until the mount succeeds, calling tried with the result of each attempt, and then serves it. It
// returns after an unmount, or when ctx has ended and all data is saved.
func (m *Mounts) serve(ctx context.Context, o mount.Options, tried func(error)) {
	defer tried(nil)
	defer m.setTrouble(o.Dir, nil)
	o.HasFailover, o.Embedded = func() bool { return true }, true
	o.Places, o.Force = mount.InData(m.cfg.Data.Dir), m.serverEnded
	for logged, began := "", time.Now(); ; {
		mounted := false
		var noLeader atomic.Bool // status reports that by itself
		route, err := forward.NewVolumeDialer(ctx, m.cfg.Data.Dir, o.Volume)
		if noLeader.Store(err != nil && !errors.Is(err, fsapi.NotExist)); err == nil {
			o.StoreID = route.StoreID
			o.Dial = func(ctx context.Context, readOnly bool) (net.Conn, error) {
				c, err := route.Dial(ctx, readOnly)
				noLeader.Store(err != nil)
				return c, err
			}
			err = mount.Run(ctx, m.again, o, func(hides bool) {
				mounted = true
				m.setTrouble(o.Dir, nil)
				m.log.Info("the files are mounted", "dir", o.Dir)
				if hides {
					m.log.Warn("the mount hides files that were written to its directory while nothing was mounted: "+
						"they are not in the store, and appear when it is unmounted", "dir", o.Dir)
				}
				tried(nil)
			})
		}
		if mounted || ctx.Err() != nil || errors.Is(err, errUnwanted) { // an unmount holds even if it fails
			if err != nil && mounted {
				m.log.Error("the mount ended, and not everything was saved", "dir", o.Dir, "err", err)
			}
			return
		}
		if tried(err); err.Error() != logged {
			m.log.Warn("the files cannot be mounted now; trying again", "dir", o.Dir, "err", err)
			logged = err.Error()
		} else if !noLeader.Load() && time.Since(began) >= mountRetry {
			m.setTrouble(o.Dir, err)
		}
		if clock.Sleep(ctx, clock.Real, min(firstMountRetry+time.Since(began)/8, mountRetry)) != nil {
			return
		}
	}
}
