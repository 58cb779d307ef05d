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

// Keys caches derived signing keys, each of which a client uses for a whole day. A hit requires the same
// secret, so the cache cannot keep a changed secret valid. The zero value is ready, and a nil *Keys caches
// nothing. It is safe for concurrent use.
type Keys struct {
	slots [256]atomic.Pointer[signingKey] // indexed by a hash of the access key; a collision evicts
}

// keySource holds the inputs of key derivation.
type keySource struct{ secret, day, region, service string }

// signingKey is safe for concurrent use.
type signingKey struct {
	keySource
	key []byte

	mu  sync.Mutex
	mac hash.Hash // reused, as creating an HMAC costs more than signing; guarded by mu
}

// sign returns the hexadecimal HMAC of text. It overwrites text.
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

// maxRegion limits the length of a cached key's region, which the client chooses.
const maxRegion = 64

func (k *Keys) slot(accessKey string) *atomic.Pointer[signingKey] {
	return &k.slots[crc32.ChecksumIEEE([]byte(accessKey))%uint32(len(k.slots))]
}

// derive returns a signing key, and whether it came from the cache.
func (k *Keys) derive(accessKey string, from keySource) (_ *signingKey, known bool) {
	if k != nil {
		if s := k.slot(accessKey).Load(); s != nil && s.keySource == from {
			return s, true
		}
	}
	// Copy these substrings, so that the cache does not retain a large header.
	from.day, from.region, from.service = strings.Clone(from.day), strings.Clone(from.region), strings.Clone(from.service)
	key := deriveKey(from.secret, from.day, from.region, from.service)
	return &signingKey{keySource: from, key: key, mac: hmac.New(sha256.New, key)}, false
}

// keep caches a key. Call it only after the key has verified a request.
func (k *Keys) keep(accessKey string, key *signingKey) {
	if k != nil && len(key.region) <= maxRegion {
		k.slot(accessKey).Store(key)
	}
}
