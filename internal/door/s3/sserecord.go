package s3

import (
	"encoding/hex"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// objectKey is the data key of an SSE-C object. It lives only as long as the request that supplied the customer key.
type objectKey struct {
	*ssec.Key
	customer customerKey
}

// setETag sets the ETag from the MD5 of the plaintext.
func (r *record) setETag(md5 []byte) {
	if r.sseKey != nil {
		r.ETag, r.plainMD5 = r.sseKey.ETag(md5), hex.EncodeToString(md5)
		return
	}
	r.ETag = hex.EncodeToString(md5)
}

// forStorage returns the record to store. With SSE-C its checksums are encrypted, because they would reveal guessable
// content.
func (r *record) forStorage() (*objectmeta.Record, error) {
	if r.sseKey == nil {
		return &r.Record, nil
	}
	if !r.IsSSEC() {
		return nil, fsapi.Errorf(fsapi.NotSupported, "this request cannot encrypt with a customer-provided key")
	}
	stored := r.Record
	mapChecksums(&stored, r.sseKey.Conceal)
	return &stored, nil
}

// decryptChecksums decrypts the stored checksums of an SSE-C record, or drops them if key is nil.
func decryptChecksums(r *objectmeta.Record, key *objectKey) {
	switch {
	case !r.IsSSEC():
	case key == nil:
		mapChecksums(r, func(string) string { return "" })
	default:
		mapChecksums(r, key.Reveal)
	}
}

// mapChecksums replaces the value of each checksum, and drops those that become empty. It changes nothing that
// copies of the record share.
func mapChecksums(r *objectmeta.Record, change func(string) string) {
	one := func(s *objectmeta.Checksum) *objectmeta.Checksum {
		if s == nil {
			return nil
		}
		if v := change(s.Value); v != "" {
			return &objectmeta.Checksum{Algorithm: s.Algorithm, Value: v, FullObject: s.FullObject}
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
