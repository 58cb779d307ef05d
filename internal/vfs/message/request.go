package message

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Request is the Slot and ID of a fsapi.Request; empty: none. Without a Slot it is the ID, as earlier releases send it. With
// one it is the Slot's length in a byte, the Slot, zeros up to fsapi.MaxRequestName, and the ID: so a server of an earlier
// release, which takes it all for an ID, tells slots apart.
type Request string

// RequestOf encodes a request.
func RequestOf(r fsapi.Request) Request {
	if r.Slot == "" || r.ID == "" {
		return Request(r.ID)
	}
	return Request(string([]byte{byte(len(r.Slot))}) + r.Slot + strings.Repeat("\x00", max(0, fsapi.MaxRequestName-len(r.Slot))) + r.ID)
}

// Decode is the reverse of RequestOf. Malformed input yields an ID that is too long, which the volume refuses.
func (r Request) Decode() fsapi.Request {
	const head = 1 + fsapi.MaxRequestName
	if len(r) <= head || r[0] > fsapi.MaxRequestName {
		return fsapi.Request{ID: string(r)}
	}
	return fsapi.Request{Slot: string(r[1 : 1+r[0]]), ID: string(r[head:])}
}

func request(c *Coder, p *Request) { text(c, (*string)(p)) }

// Replay is the request of OpReplay. The reply is an Attr.
type Replay struct{ Request Request }

// Fields implements Message.
func (m *Replay) Fields(c *Coder) { request(c, &m.Request) }
