package nlm

import (
	"strings"

	"github.com/strakefs/strake/internal/vfs"
)

// Client returns the address of the host behind a lock owner, or "" if the owner is not an NLM client.
func (d *Door) Client(o vfs.LockOwner) string {
	if o.Door != door {
		return ""
	}
	for _, h := range d.allHosts() {
		if uint64(h.id) == o.Owner>>32 {
			return h.addr.String()
		}
	}
	return ""
}

// Free forcibly releases the locks of the client with the given address or host name. n is the number of
// ranges released. ok reports whether the client had any locks, blocked locks or share reservations.
func (d *Door) Free(client string) (n int, ok bool) {
	for _, h := range d.allHosts() {
		if h.addr.String() != client && !sameHostName(h.name, strings.ToLower(client)) {
			continue
		}
		h.mu.Lock()
		n += h.locks
		if h.locks > 0 || h.waits > 0 || h.shares > 0 {
			ok = true
		}
		h.releaseAll()
		h.d.grace.resolveHost(h.hostKey)
		h.mu.Unlock()
	}
	return n, ok
}
