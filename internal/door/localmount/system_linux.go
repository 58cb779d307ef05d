package localmount

import (
	"cmp"
	"context"
	"log/slog"
	"sync"

	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/vfs/remote"
)

func mount(o *Options) (Server, error) {
	o.SyncHooked = hook.install(cmp.Or(o.Log, slog.Default()))
	s, err := fuse.Mount(o.Options)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func findParked(id string, log *slog.Logger) (Parked, error) {
	p, err := fuse.FindParked(id, log)
	if err != nil {
		return nil, err
	}
	return parkedFUSE{p}, nil
}

type parkedFUSE struct{ *fuse.Parked }

// Resume implements Parked.
func (p parkedFUSE) Resume(o Options) (Server, error) {
	o.SyncHooked = hook.install(cmp.Or(o.Log, slog.Default()))
	s, err := p.Parked.Resume(o.Options)
	if err != nil {
		return nil, err
	}
	return process.add(s, &o), nil
}

func recoverMounts(ctx context.Context, resumed []Server) {
	servers := make([]*fuse.Server, len(resumed))
	for i, s := range resumed {
		servers[i] = s.(*registered).Server.(*fuse.Server) // Resume has made it
	}
	fuse.Recover(ctx, servers...)
}

func prepare(dir string) error { return fuse.Prepare(dir) }

// hook is the sync hook of this process.
var hook syncHook

type syncHook struct {
	once  sync.Once
	works bool
}

// install lets sync(2) reach all mounts of this process, and reports whether it does.
func (h *syncHook) install(log *slog.Logger) bool {
	h.once.Do(func() {
		err := fuse.HookSync(syncForMachine, log)
		if h.works = err == nil; !h.works {
			log.Debug("plain sync may not wait for the mounts: use 'sync DIR' or 'strake flush'", "why", err)
		}
	})
	return h.works
}

func syncForMachine(ctx context.Context) error {
	return process.each(func(m *registered) error { return m.Server.(*fuse.Server).SyncForMachine(ctx) })
}

// Suit sets the options of a session that depend on how it is mounted.
func Suit(r *remote.Options, o *Options) {
	r.QuietDoor, r.SelectiveNotices, r.DirLeases = "fuse", true, !o.NoDirLeases
	r.IsExiting, r.DependsOnLock = fuse.Dying, fuse.Descends
}
