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
	"github.com/strakefs/strake/internal/door/fuse/mounts"
	"github.com/strakefs/strake/internal/transport/stream"
)

const (
	mountRetry        = 5 * time.Second  // between attempts to mount
	forcedUnmountWait = 30 * time.Second // for the write-back and the abort of a busy mount
	mountIdle         = time.Second      // how long a server's in-process mount must be idle before it is replaced
)

// Mounts manages the FUSE mounts of a node's process. Like 'strake mount', each uses a session, so it follows the
// leader, and its open files survive when the server restarts in another role. Safe for concurrent use.
type Mounts struct {
	cfg         *config.Config
	log         *slog.Logger
	again       <-chan struct{}
	serverEnded chan struct{}

	running sync.WaitGroup
	mu      sync.Mutex
	stops   map[string]context.CancelFunc // by directory; guarded by mu
	failing map[string]string             // why a mount keeps failing, by directory; guarded by mu
	closed  bool                          // guarded by mu
}

// NewMounts returns an empty set of mounts. A signal on again makes a stopping mount leave its unsaved data in its spool.
func NewMounts(cfg *config.Config, log *slog.Logger, again <-chan struct{}) *Mounts {
	return &Mounts{
		cfg: cfg, log: log, again: again, serverEnded: make(chan struct{}), stops: map[string]context.CancelFunc{}, failing: map[string]string{},
	}
}

// trouble returns peer.NodeStatus.MountTrouble.
func (m *Mounts) trouble() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Values(m.failing))
}

// setTrouble records why the mount at dir keeps failing, or with nil that it does not.
func (m *Mounts) setTrouble(dir string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if delete(m.failing, dir); err != nil {
		m.failing[dir] = dir + ": " + problem.OneLine(err)
	}
}

// During calls serve, and unmounts everything when ctx ends or serve returns. The mounts need the server to save
// their data, so the context passed to serve is cancelled only after they have finished. Call it once.
func (m *Mounts) During(ctx context.Context, serve func(context.Context) error) error {
	serving, saved := context.WithCancel(context.WithoutCancel(ctx))
	ctx, end := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() {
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

// mountFiles starts the configured mount once, if this node is trusted. Otherwise it stops all mounts.
func (l *Agent) mountFiles() {
	if l.Trusted() {
		l.mounting.Do(func() { l.Mounts.startConfigured(l.member.Name()) })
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
	return m.start(mount.Options{Server: node, Volume: c.Volume, Dir: c.Mount, Options: c.Options, AllowOther: c.AllowOther, Scale: m.cfg.Scale()})
}

// TakeOver replaces each of a server's in-process mounts with a session mount. It does so in the background, when
// the mount is idle, because open files cannot move to a session. It returns the directories that the server
// still serves.
func (m *Mounts) TakeOver(own *mounts.Table) []string {
	for _, o := range own.List() {
		as, free := o.Request(), false
		m.start(mount.Options{
			Server: forward.NodeName(&m.cfg.Cluster), Volume: as.Volume, Dir: as.Dir, Options: as.Options, AllowOther: as.AllowOther, Scale: m.cfg.Scale(),
			// The session is already open here, so the directory is unmounted only for an instant.
			BeforeMount: func(ctx context.Context) (err error) {
				for !free {
					if free, err = own.Expire(as.Dir); err != nil || !free && clock.Sleep(ctx, clock.Real, mountIdle) != nil {
						return errUnwanted
					}
				}
				return nil
			},
		})
	}
	return own.Serving()
}

// errUnwanted ends the attempts to make a mount that was unmounted meanwhile.
var errUnwanted = errors.New("the mount is no longer wanted")

// start serves a mount in the background, unless o.Dir is empty or already mounted. The channel receives the
// result of the first attempt.
func (m *Mounts) start(o mount.Options) <-chan error {
	first := make(chan error, 1)
	dir, err := filepath.Abs(o.Dir)
	m.mu.Lock()
	defer m.mu.Unlock()
	if o.Dir == "" || err != nil || m.closed || m.stops[dir] != nil {
		first <- fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+o.Dir)
		return first
	}
	ctx, stop := context.WithCancel(context.Background())
	m.stops[dir] = stop
	var once sync.Once
	m.running.Go(func() {
		defer stop()
		m.serve(ctx, o, func(err error) { once.Do(func() { first <- err }) })
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.stops, dir)
	})
	return first
}

// serve retries until the mount succeeds, calling tried with the result of each attempt, and then serves it. It
// returns after an unmount, or when ctx has ended and all data is saved.
func (m *Mounts) serve(ctx context.Context, o mount.Options, tried func(error)) {
	defer tried(nil)
	defer m.setTrouble(o.Dir, nil)
	o.HasFailover, o.Embedded = func() bool { return true }, true
	o.Places, o.Force = mount.InData(m.cfg.Data.Dir), m.serverEnded
	for logged := ""; ; {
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
		} else if !noLeader.Load() {
			m.setTrouble(o.Dir, err)
		}
		if clock.Sleep(ctx, clock.Real, mountRetry) != nil {
			return
		}
	}
}
