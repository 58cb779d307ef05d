package client

import (
	"net/http"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// StorePin remembers which store has accepted a mount. Only that store can then refuse it: a server with another, as on
// a machine that was installed again, counts as one that does not answer. The zero value knows no store. Safe for
// concurrent use.
type StorePin struct {
	id atomic.Pointer[string] // nil: none has accepted yet; "": it did not name itself
}

// Pin has Upgrade note the store in p, and all calls heed it. Clients of the same mount share p.
func (c *Client) Pin(p *StorePin) { c.pin = p }

// accepted notes the store that has accepted a connection. p may be nil.
func (p *StorePin) accepted(h http.Header) {
	if id := h.Get(api.StoreHeader); p != nil && (id != "" || p.id.Load() == nil) {
		p.id.Store(&id)
	}
}

// isSet reports whether a store has accepted a connection. p may be nil.
func (p *StorePin) isSet() bool { return p != nil && p.id.Load() != nil }

// stranger returns fsapi.NoDevice for an answer of another store. Servers of earlier releases do not name theirs, and
// are believed.
func (c *Client) stranger(h http.Header) error {
	if !c.pin.isSet() {
		return nil
	}
	if want, got := *c.pin.id.Load(), h.Get(api.StoreHeader); want == "" || got == "" || got == want {
		return nil
	}
	return fsapi.Errorf(fsapi.NoDevice, "%s serves another store than the one that is mounted: it may have been installed again", c.where)
}
