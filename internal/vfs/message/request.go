package message

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// RequestID is the Slot and ID of a fsapi.RequestID; empty: none. Without a Slot it is the ID, as earlier releases send it. With
// one it is the Slot's length in a byte, the Slot, zeros up to fsapi.MaxRequestIDLen, and the ID: so a server of an earlier
// release, which takes it all for an ID, tells slots apart.
type RequestID string

// EncodeRequestID encodes a request.
func EncodeRequestID(r fsapi.RequestID) RequestID {
	if r.Slot == "" || r.ID == "" {
		return RequestID(r.ID)
	}
	return RequestID(string([]byte{byte(len(r.Slot))}) + r.Slot + strings.Repeat("\x00", max(0, fsapi.MaxRequestIDLen-len(r.Slot))) + r.ID)
}

// Decode is the reverse of EncodeRequestID. Malformed input yields an ID that is too long, which the volume refuses.
func (r RequestID) Decode() fsapi.RequestID {
	const head = 1 + fsapi.MaxRequestIDLen
	if len(r) <= head || r[0] > fsapi.MaxRequestIDLen {
		return fsapi.RequestID{ID: string(r)}
	}
	return fsapi.RequestID{Slot: string(r[1 : 1+r[0]]), ID: string(r[head:])}
}

func request(c *Coder, p *RequestID) { text(c, (*string)(p)) }

// CachedResult is the request of OpCachedResult. The reply is an Attr.
type CachedResult struct{ Request RequestID }

// Fields implements Message.
func (m *CachedResult) Fields(c *Coder) { request(c, &m.Request) }
