package local

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// In WAL mode, SQLite's processes share an index by mapping the file DATABASE-shm. Through two page caches each would see
// its own, and they would corrupt the database. Every user holds a read lock on one byte of that file
// (https://sqlite.org/walformat.html), so such a lock is granted to one page cache at a time.

const (
	sqliteIndexSuffix = "-shm"
	sqliteUseByte     = 128
)

// isSQLiteUse reports whether l announces a new user of a database in WAL mode.
func isSQLiteUse(n *node, l *vfs.Lock) bool {
	if l.Flock || l.Reclaim || l.Type != vfs.LockRead || l.Start != sqliteUseByte || l.End != sqliteUseByte {
		return false
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	return strings.HasSuffix(n.in.Name, sqliteIndexSuffix)
}

// findOtherCache returns a lock on l's range that a client with another page cache holds, or nil.
func (il *inodeLocks) findOtherCache(l *vfs.Lock, client fsapi.ClientID) *vfs.Lock {
	for i := range il.posix {
		if h := &il.posix[i]; overlaps(h, l) && !sharesCache(h.Owner, l.Owner, il.clients[h.Owner], client) {
			return h
		}
	}
	return nil
}

// keepsOverlapping reports whether a lock on l's range is kept for a mount that restarts, with its page cache. REQUIRES t.mu.
func (t *LockTable) keepsOverlapping(ino fsapi.Ino, l *vfs.Lock) bool {
	return slices.ContainsFunc(t.kept[ino], func(k *vfs.Lock) bool { return !k.Flock && overlaps(k, l) })
}

// sharesCache reports whether two lock owners are on one mount, or for NFS on one machine. The clients are those of NFSv4.
func sharesCache(a, b vfs.LockOwner, clientOfA, clientOfB fsapi.ClientID) bool {
	const hostShift = 32 // the NLM and 9P doors have the host or connection in the upper half of an owner
	switch {
	case clientOfA != 0 || clientOfB != 0:
		return clientOfA == clientOfB
	case strings.HasSuffix(a.Door, "nfs:nlm"), strings.HasPrefix(a.Door, "9p:"), strings.Contains(a.Door, ":9p:"):
		return a.Door == b.Door && a.Owner>>hostShift == b.Owner>>hostShift
	}
	return a.Door == b.Door
}
