package localmount

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
)

// process has the mounts of this process.
var process registry

// registry lists mounts from Mount until Unmount. It is safe for concurrent use.
type registry struct {
	mu     sync.Mutex
	mounts []*registered // guarded by mu
}

// registered is a mount in the registry.
type registered struct {
	Server
	o *Options
}

func (r *registry) add(s Server, o *Options) *registered {
	m := &registered{s, o}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mounts = append(r.mounts, m)
	return m
}

func (r *registry) remove(m *registered) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mounts = slices.DeleteFunc(r.mounts, func(other *registered) bool { return other == m })
}

// Unmount implements Server.
func (m *registered) Unmount(ctx context.Context) error {
	err := m.Server.Unmount(ctx)
	if chans.IsClosed(m.Done()) {
		process.remove(m)
	}
	return err
}

// Park implements Server.
func (m *registered) Park(ctx context.Context, stop keeper.Stop) bool {
	parked := m.Server.Park(ctx, stop)
	if parked {
		process.remove(m)
	}
	return parked
}

// each calls step for all mounts at once, so that one mount's outage does not keep the others from being saved.
func (r *registry) each(step func(*registered) error) error {
	r.mu.Lock()
	mounts := slices.Clone(r.mounts)
	r.mu.Unlock()
	errs := make([]error, len(mounts))
	var steps sync.WaitGroup
	for i, m := range mounts {
		if m.o.Shared && m.o.ReadOnly { // its session cannot write, even after a remount
			continue
		}
		steps.Go(func() {
			if err := step(m); err != nil && !m.outlivedVolume(err) {
				errs[i] = fmt.Errorf("mount %s: %w", m.o.Dir, err)
			}
		})
	}
	steps.Wait()
	return errors.Join(errs...)
}

// outlivedVolume reports whether err only says that the volume of a detached mount was closed or deleted.
func (m *registered) outlivedVolume(err error) bool {
	gone := errors.Is(err, fsapi.Closed) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale)
	return gone && !m.Attached()
}

// SyncAll calls Server.Sync for all mounts of this process.
func SyncAll(ctx context.Context) error {
	return process.each(func(m *registered) error { return m.Sync(ctx) })
}

// WriteBackVolume calls Server.WriteBack for the mounts of this process that use a volume without a session. It gives
// up after a minute.
func WriteBackVolume(ctx context.Context, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return process.each(func(m *registered) error {
		if m.o.Volume != volume {
			return nil
		}
		return m.WriteBack(ctx)
	})
}
