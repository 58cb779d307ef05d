package sigv4

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"hash/crc32"
	"strings"
	"sync"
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

// signingKey is safe for concurrent use.
type signingKey struct {
	keySource
	key []byte

	mu  sync.Mutex
	mac hash.Hash // of key: making one costs more than a signature; guarded by mu
}

// sign is the signature of a text, in hexadecimal digits. It overwrites the text.
func (k *signingKey) sign(text []byte) string {
	mac := k.mac
	if k.mu.TryLock() {
		defer k.mu.Unlock()
		mac.Reset()
	} else {
		mac = hmac.New(sha256.New, k.key)
	}
	mac.Write(text)
	return hex.EncodeToString(mac.Sum(text[:0]))
}

// maxRegion bounds the bytes of a region that is remembered: clients choose it.
const maxRegion = 64

func (k *Keys) slot(accessKey string) *atomic.Pointer[signingKey] {
	return &k.slots[crc32.ChecksumIEEE([]byte(accessKey))%uint32(len(k.slots))]
}

// derive returns a signing key, and whether it was remembered.
func (k *Keys) derive(accessKey string, from keySource) (_ *signingKey, known bool) {
	if k != nil {
		if s := k.slot(accessKey).Load(); s != nil && s.keySource == from {
			return s, true
		}
	}
	// These are parts of a header, which may be large.
	from.day, from.region, from.service = strings.Clone(from.day), strings.Clone(from.region), strings.Clone(from.service)
	key := deriveKey(from.secret, from.day, from.region, from.service)
	return &signingKey{keySource: from, key: key, mac: hmac.New(sha256.New, key)}, false
}

// keep remembers a key with which a request was signed.
func (k *Keys) keep(accessKey string, key *signingKey) {
	if k != nil && len(key.region) <= maxRegion {
		k.slot(accessKey).Store(key)
	}
}
