//go:build linux

package fuse

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// absent remembers the names that the kernel of a shared mount has cached as not existing. A server waits for such a mount
// only at the first change of a directory, which ends the mount's lease on it. So that change must invalidate all of them,
// or a second one would return before it shows. Safe for concurrent use.
type absent struct {
	mu         sync.Mutex
	since      time.Time                         // when young was begun; guarded by mu
	young, old map[fsapi.Ino]map[string]struct{} // by directory; guarded by mu
}

// add notes a name that the kernel caches for ttl. Older ones are forgotten.
func (a *absent) add(dir fsapi.Ino, name string, ttl time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now := time.Now(); now.Sub(a.since) > ttl {
		a.since, a.old, a.young = now, a.young, map[fsapi.Ino]map[string]struct{}{}
	}
	if a.young[dir] == nil {
		a.young[dir] = map[string]struct{}{}
	}
	a.young[dir][name] = struct{}{}
}

// take returns and forgets the names of a directory.
func (a *absent) take(dir fsapi.Ino) (names []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, m := range [...]map[fsapi.Ino]map[string]struct{}{a.young, a.old} {
		for name := range m[dir] {
			names = append(names, name)
		}
		delete(m, dir)
	}
	return names
}

// drop forgets a name that this mount has made: its entry must not be invalidated needlessly.
func (a *absent) drop(dir fsapi.Ino, name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.young[dir], name)
	delete(a.old[dir], name)
}
