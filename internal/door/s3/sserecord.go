package s3

import (
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/ssec"
)

// markPrefix begins record.SSE of a file that is encrypted with a client's key: SSE-C/STORED/PLAIN, with
// the sizes of the file and of its plaintext. Earlier releases keep that field when they rewrite a record.
// The mark serves listings, and refuses readers without a key. Decryption does not need it.
const markPrefix = "SSE-C/"

// objectKey is the key of an object, for as long as a request that has brought the client's key.
type objectKey struct {
	*ssec.Key
	client clientKey
}

func (r *record) mark(stored, plain int64) { r.SSE = markPrefix + itoa(stored) + "/" + itoa(plain) }

// marked reports whether the file was encrypted with a client's key when S3 wrote it.
func (r *record) marked() bool { return strings.HasPrefix(r.SSE, markPrefix) }

// size is that of the object in a file, in bytes.
func (r *record) size(a *fsapi.Attr) int64 {
	n, _ := r.plainSize(a)
	return n
}

// plainSize is size, and reports whether the file is taken for encrypted. It goes by the file's size, not
// by its stamp, so that a copy with attributes stays an encrypted object.
func (r *record) plainSize(a *fsapi.Attr) (n int64, encrypted bool) {
	if !r.marked() {
		return a.Size, false
	}
	stored, plain, _ := strings.Cut(r.SSE[len(markPrefix):], "/")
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

// setETag gives the record the entity tag for plaintext with an MD5.
func (r *record) setETag(md5 []byte) {
	if r.key != nil {
		r.ETag = r.key.ETag(md5)
		return
	}
	r.ETag = hex.EncodeToString(md5)
}

// concealedText is text for a record with a key. Checksums would give away short or guessable content.
func (r *record) concealedText() ([]byte, error) {
	if !r.marked() {
		return nil, fsapi.Errorf(fsapi.NotSupported, "this request cannot encrypt with a customer-provided key")
	}
	stored := *r
	stored.key = nil
	stored.mapSums(r.key.Conceal)
	return stored.text()
}

// reveal decrypts the checksums of a record as it was stored. Without a key it drops them.
func (r *record) reveal(key *objectKey) {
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
