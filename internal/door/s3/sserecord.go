package s3

import (
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/ssec"
)

// ssecPrefix starts the SSE field of an SSE-C object: SSE-C/STORED/PLAIN, with the sizes of the file and the plaintext. Earlier
// releases preserve that field. It gives listings the size and rejects readers without a key; decryption does not need it.
const ssecPrefix = "SSE-C/"

// objectKey is the data key of an SSE-C object. It lives only as long as the request that supplied the customer key.
type objectKey struct {
	*ssec.Key
	client customerKey
}

func (r *record) markSSEC(stored, plain int64) { r.SSE = ssecPrefix + itoa(stored) + "/" + itoa(plain) }

// isSSEC reports whether S3 wrote the file with a customer key.
func (r *record) isSSEC() bool { return strings.HasPrefix(r.SSE, ssecPrefix) }

// size returns the object's plaintext size in bytes.
func (r *record) size(a *fsapi.Attr) int64 {
	n, _ := r.plainSize(a)
	return n
}

// plainSize returns size and whether the file counts as encrypted. It compares the file's size rather than its stamp,
// so that a copy with extended attributes is still an encrypted object.
func (r *record) plainSize(a *fsapi.Attr) (n int64, encrypted bool) {
	if !r.isSSEC() {
		return a.Size, false
	}
	stored, plain, _ := strings.Cut(r.SSE[len(ssecPrefix):], "/")
	n, err := strconv.ParseInt(plain, 10, 64)
	if err != nil || n < 0 || n > a.Size || stored != itoa(a.Size) {
		return a.Size, false
	}
	return n, true
}

// ClientEncrypted reports whether a file holds the ciphertext of an SSE-C object. xattr is its vfs.ObjectXattr.
func ClientEncrypted(a *fsapi.Attr, xattr []byte) bool {
	r := readRecord(xattr)
	_, encrypted := r.plainSize(a)
	return encrypted
}

func (o *object) size() int64 { return o.rec.size(&o.attr) }

// setETag sets the ETag from the MD5 of the plaintext.
func (r *record) setETag(md5 []byte) {
	if r.key != nil {
		r.ETag = r.key.ETag(md5)
		return
	}
	r.ETag = hex.EncodeToString(md5)
}

// encodeConcealed encodes an SSE-C record with encrypted checksums, which would otherwise reveal guessable content.
func (r *record) encodeConcealed() ([]byte, error) {
	if !r.isSSEC() {
		return nil, fsapi.Errorf(fsapi.NotSupported, "this request cannot encrypt with a customer-provided key")
	}
	stored := *r
	stored.key = nil
	stored.mapSums(r.key.Conceal)
	return stored.encode()
}

// decryptSums decrypts the stored checksums, or drops them if key is nil.
func (r *record) decryptSums(key *objectKey) {
	if r.key = key; key == nil {
		r.mapSums(func(string) string { return "" })
		return
	}
	r.mapSums(key.Reveal)
}

// mapSums replaces the value of each checksum, and drops those that become empty. It changes nothing that
// copies of the record share.
func (r *record) mapSums(change func(string) string) {
	one := func(s *sumRecord) *sumRecord {
		if s == nil {
			return nil
		}
		if v := change(s.Value); v != "" {
			return &sumRecord{Kind: s.Kind, Value: v, Whole: s.Whole}
		}
		return nil
	}
	r.Sum, r.Parts = one(r.Sum), slices.Clone(r.Parts)
	for i := range r.Parts {
		r.Parts[i].Sum = one(r.Parts[i].Sum)
	}
	if r.CRC != "" {
		r.CRC = change(r.CRC)
	}
}
