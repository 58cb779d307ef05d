//go:build linux

package fuse

import (
	"slices"
	"sync"
)

// maxLoggedRenames is how many renames of this mount an invalidation may lag behind.
const maxLoggedRenames = 64

// renameLog holds the mount's latest renames. After RENAME, the kernel moves its cached entry to the new name without
// asking which inode was renamed. If another door has just replaced the file, a stale entry thus escapes the
// invalidation of the old name, and must be dropped at the new one (K1). Safe for concurrent use.
type renameLog struct {
	mu   sync.Mutex
	list []loggedRename // oldest first; guarded by mu
}

type loggedRename struct{ from, to entry }

// add records a rename. Call it before the reply, while the kernel's directory lock holds invalidations back.
func (l *renameLog) add(from, to entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list = append(l.list, loggedRename{from, to}); len(l.list) > maxLoggedRenames {
		l.list = l.list[1:]
	}
}

// take removes the renames of a name, and returns their targets.
func (l *renameLog) take(from entry) (targets []entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = slices.DeleteFunc(l.list, func(r loggedRename) bool {
		if r.from == from {
			targets = append(targets, r.to)
		}
		return r.from == from
	})
	return targets
}

// followRenames drops the names to which the kernel may have moved its entry for e, which was just invalidated. Some
// may be valid, which costs a lookup. It is not for directories: dropping a valid one breaks getcwd(3) below it.
func (v *invalidator) followRenames(e entry) {
	targets := v.renames.take(e)
	for i := 0; i < min(len(targets), maxLoggedRenames); i++ {
		v.sendName(targets[i], 0)
		targets = append(targets, v.renames.take(targets[i])...)
	}
}
