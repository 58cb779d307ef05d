package sigv4

import (
	"hash/crc32"
	"strings"
	"sync/atomic"
)

// Keys remembers signing keys, of which a client uses one for a whole day. It decides nothing: a key is
// found only with the secret that it was derived from. The zero value is ready, and nil remembers none.
// Safe for concurrent use.
type Keys struct {
	slots [256]atomic.Pointer[signingKey] // by access key; one displaces another
}

// keySource is all that a signing key is derived from.
type keySource struct{ secret, day, region, service string }

type signingKey struct {
	keySource
	key []byte
}

// maxRegion bounds the bytes of a region that is remembered: clients choose it.
const maxRegion = 64

func (k *Keys) slot(accessKey string) *atomic.Pointer[signingKey] {
	return &k.slots[crc32.ChecksumIEEE([]byte(accessKey))%uint32(len(k.slots))]
}

// derive returns a signing key, which must not be changed, and whether it was remembered.
func (k *Keys) derive(accessKey string, from keySource) (key []byte, known bool) {
	if k != nil {
		if s := k.slot(accessKey).Load(); s != nil && s.keySource == from {
			return s.key, true
		}
	}
	return deriveKey(from.secret, from.day, from.region, from.service), false
}

// keep remembers a key with which a request was signed.
func (k *Keys) keep(accessKey string, from keySource, key []byte) {
	if k == nil || len(from.region) > maxRegion {
		return
	}
	// These are parts of a header, which may be large.
	from.day, from.region, from.service = strings.Clone(from.day), strings.Clone(from.region), strings.Clone(from.service)
	k.slot(accessKey).Store(&signingKey{from, key})
}
