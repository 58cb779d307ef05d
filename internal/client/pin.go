package client

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// StorePin remembers the id of the store that accepted a mount, so that only that store can later reject it. An
// error from a different store, as on a reinstalled machine, counts as an unreachable server. The zero value is
// ready to use. Safe for concurrent use.
type StorePin struct {
	id atomic.Pointer[string] // nil: not connected yet; "": the server sent no id
}

// Pin makes Upgrade record the store in p, and checks error responses against it. The clients of a mount share
// p.
func (c *Client) Pin(p *StorePin) { c.pin = p }

// record remembers the store that has accepted a connection. p may be nil.
func (p *StorePin) record(h http.Header) {
	if id := h.Get(api.StoreHeader); p != nil && (id != "" || p.id.Load() == nil) {
		p.id.Store(&id)
	}
}

// isSet reports whether a store has accepted a connection. p may be nil.
func (p *StorePin) isSet() bool { return p != nil && p.id.Load() != nil }

// checkStore returns fsapi.NoDevice if a response comes from a store other than the pinned one. Older servers
// send no id, and pass.
func (c *Client) checkStore(h http.Header) error {
	if !c.pin.isSet() {
		return nil
	}
	if want, got := *c.pin.id.Load(), h.Get(api.StoreHeader); want == "" || got == "" || got == want {
		return nil
	}
	return fsapi.Errorf(fsapi.NoDevice, "%s serves another store than the one that is mounted: it may have been installed again", c.name)
}

// StoreID asks the server for the id of its store, as in api.StoreHeader. It returns "" if there is no answer, or the
// answer has no id.
func (c *Client) StoreID(ctx context.Context) string {
	resp, err := Send(ctx, c, apiv1.Healthz, "", api.Empty{}, nil, nil)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	return resp.Header.Get(api.StoreHeader)
}
