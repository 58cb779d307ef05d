package keyring

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// givenKey is the content of a key file.
type givenKey struct{ content []byte }

// GivenKey returns a KEK for the content of a key file that the caller has read, and should wipe afterwards. It
// can open a keyring, but not wrap one.
func GivenKey(content []byte) KEK { return givenKey{content} }

func (givenKey) Name() string { return KindFile.String() }
func (givenKey) kind() Kind   { return KindFile }

func (givenKey) seal(context.Context, []byte, []byte) (params, sealed []byte, err error) {
	return nil, nil, fsapi.Errorf(fsapi.NotSupported, "keyring: nothing is wrapped with a key that was given once: name its file in keys.file")
}

func (w givenKey) open(_ context.Context, params, sealed, aad []byte) ([]byte, error) {
	key := parseKey(w.content)
	if key == nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the key file does not have %d bytes, nor as many in hexadecimal or base64", keyLen)
	}
	seed, ok := openLocal(key, sealed, aad, params)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"the key file is another key (fingerprint %x) than the one that wraps the keyring (%x)", fingerprint(key), params)
	}
	return seed, nil
}

// Newest returns the copy of a keyring with the highest generation, or nil if all are damaged.
func Newest(copies [][]byte) (best []byte) {
	var newest uint64
	for _, b := range copies {
		if g, err := Generation(b); err == nil && (best == nil || g > newest) {
			best, newest = b, g
		}
	}
	return best
}
