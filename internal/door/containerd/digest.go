package containerd

import (
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"hash"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// canonical is the digest algorithm that applies unless the client names another.
const canonical = "sha256"

// algorithms lists the supported digest algorithms, each with the number of hex digits in its digests.
var algorithms = map[string]struct {
	hash   func() hash.Hash
	digits int
}{
	canonical: {sha256.New, 2 * sha256.Size},
	"sha384":  {sha512.New384, 2 * sha512.Size384},
	"sha512":  {sha512.New, 2 * sha512.Size},
}

// digest is an OCI content digest, written ALGORITHM:HEX.
type digest struct{ algorithm, hex string }

func (d digest) String() string { return d.algorithm + ":" + d.hex }

// parseDigest returns fsapi.Invalid for a malformed digest or an unknown algorithm. Both parts of the result
// are safe to use as file names.
func parseDigest(s string) (digest, error) {
	name, digits, _ := strings.Cut(s, ":")
	a, ok := algorithms[name]
	if !ok || len(digits) != a.digits || strings.Trim(digits, "0123456789abcdef") != "" {
		return digest{}, fsapi.Errorf(fsapi.Invalid, "%q is not a valid digest: want one such as sha256:e3b0…, "+
			"with all digits in lower case (also sha384, sha512)", s)
	}
	return digest{name, digits}, nil
}

// digestOf returns the digest of the bytes written to h.
func digestOf(algorithm string, h hash.Hash) digest {
	return digest{algorithm, hex.EncodeToString(h.Sum(nil))}
}
