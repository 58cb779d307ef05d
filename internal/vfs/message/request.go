package message

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// RequestID is the wire form of a fsapi.RequestID, or empty for none. Without a Slot it is just the ID, as earlier
// releases send it. Otherwise it is one byte with the Slot's length, the Slot padded with zeros to
// fsapi.MaxRequestIDLen, and the ID. An older server treats the whole string as the ID, and so still distinguishes
// slots.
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
