package nlm

import (
	"strings"

	"github.com/strakefs/strake/internal/vfs"
)

// Client is the address of the host that an owner of locks is; "": it is none of this door.
func (d *Door) Client(o vfs.LockOwner) string {
	if o.Door != door {
		return ""
	}
	for _, h := range d.all() {
		if uint64(h.id) == o.Owner>>32 {
			return h.addr.String()
		}
	}
	return ""
}

// Free gives back the locks of a client that will not do so itself, and says how many ranges
// they were; ok where there is one. A client is known by its address and its name.
func (d *Door) Free(client string) (n int, ok bool) {
	for _, h := range d.all() {
		if h.addr.String() != client && !same(h.name, strings.ToLower(client)) {
			continue
		}
		h.mu.Lock()
		n += h.locks
		if h.locks > 0 || h.waits > 0 || h.shares > 0 {
			ok = true
		}
		h.free()
		h.d.grace.absolve(h.hostKey)
		h.mu.Unlock()
	}
	return n, ok
}
