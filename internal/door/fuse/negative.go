//go:build linux

package fuse

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// negativeEntries records the names that the kernel of a shared mount has cached as nonexistent.
//
// The server waits for such a mount only at the first change of a directory, which ends the mount's lease on
// it. That change must therefore invalidate all negative entries of the directory. Otherwise a second change
// could return before this mount sees it. The type is safe for concurrent use.
type negativeEntries struct {
	mu         sync.Mutex
	since      time.Time                         // when the young generation began; guarded by mu
	young, old map[fsapi.Ino]map[string]struct{} // by directory; guarded by mu
}

// add records a name that the kernel caches for ttl. The generations rotate at most once per ttl, so the name
// is remembered for at least that long.
func (a *negativeEntries) add(dir fsapi.Ino, name string, ttl time.Duration) {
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
func (a *negativeEntries) take(dir fsapi.Ino) (names []string) {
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

// drop forgets a name that this mount has created, so that its valid entry is not invalidated needlessly.
func (a *negativeEntries) drop(dir fsapi.Ino, name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.young[dir], name)
	delete(a.old[dir], name)
}
