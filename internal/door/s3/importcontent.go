package s3

import (
	"bytes"
	"crypto/md5" // entity tags are made of it
	"encoding/base64"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// importedContent is the request body of an imported object. It returns an error instead of io.EOF if the bytes do not
// match the source's description, so that corrupt data is never committed or locked.
type importedContent struct {
	io.Closer
	in       io.Reader
	want     *s3import.Change
	left     int64 // bytes
	finalErr error // result of finish; nil until then
	crc      hash.Hash

	// For multipart objects only.
	upload        upload
	parts         []keyspace.Part // read completely
	partBytesRead int64           // bytes read of the current part
	md5, sum      hash.Hash       // of the current part
	combined      record
}

// newImportedContent rewrites r as an ordinary PutObject, which verifies the ETag and checksum of a single-part object.
func newImportedContent(r *http.Request, want *s3import.Change) (*importedContent, error) {
	c := &importedContent{Closer: r.Body, in: r.Body, want: want, left: want.Version.Size, crc: defaultChecksum.New()}
	r.Body, r.ContentLength = c, want.Version.Size
	kind := checksum.Parse(want.SumKind)
	if want.SumKind != "" && kind == "" {
		return nil, errUnknownChecksum()
	}
	if len(want.Parts) > 0 {
		c.upload.Algorithm, c.upload.FullObject = kind, !want.Composite
		if kind == "" {
			c.upload.Algorithm, c.upload.FullObject = defaultChecksum, true
		}
		if c.upload.FullObject && !c.upload.Algorithm.Linear() {
			return nil, apiErrorf("InvalidRequest", "The FULL_OBJECT checksum type cannot be used with the %s checksum algorithm.", kind)
		}
		c.md5, c.sum = md5.New(), c.upload.Algorithm.New()
		return c, nil
	}
	if kind != "" {
		r.Header.Set(kind.Header(), want.Sum)
	}
	if !want.OpaqueETag {
		raw, err := hex.DecodeString(want.Version.ETag)
		if err != nil {
			return nil, apiErrorf("InvalidDigest", "The entity tag %s is no MD5", want.Version.ETag)
		}
		r.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(raw))
	}
	return c, nil
}

// Read implements io.Reader.
func (c *importedContent) Read(p []byte) (int, error) {
	if c.left == 0 {
		if c.finalErr == nil {
			c.finalErr = c.finish()
		}
		return 0, c.finalErr
	}
	n, err := c.in.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	c.crc.Write(p[:n])
	c.hashParts(p[:n])
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // the trailer is missing
	}
	return n, err
}

// hashParts adds bytes to the parts that they belong to, and closes those that are complete.
func (c *importedContent) hashParts(p []byte) {
	for len(c.parts) < len(c.want.Parts) {
		size := c.want.Parts[len(c.parts)]
		n := min(int64(len(p)), size-c.partBytesRead)
		c.md5.Write(p[:n])
		c.sum.Write(p[:n])
		p = p[n:]
		c.partBytesRead += n
		if c.partBytesRead < size {
			return
		}
		rec := objectmeta.Record{
			ETag: hex.EncodeToString(c.md5.Sum(nil)), Sum: &objectmeta.Checksum{Algorithm: c.upload.Algorithm, Value: checksum.Text(c.sum.Sum(nil))},
		}
		c.parts = append(c.parts, keyspace.Part{Number: len(c.parts) + 1, Attr: fsapi.Attr{Size: size}, Record: rec})
		c.partBytesRead = 0
		c.md5.Reset()
		c.sum.Reset()
	}
}

// finish reads the trailer and verifies the content. It returns io.EOF on success.
func (c *importedContent) finish() error {
	var sent [s3import.TrailerSize]byte
	if _, err := io.ReadFull(c.in, sent[:]); err != nil {
		return io.ErrUnexpectedEOF
	}
	if !bytes.Equal(sent[:], c.crc.Sum(nil)) {
		return apiErrorf("IncompleteBody", "The content was changed on its way: it does not match the CRC behind it")
	}
	if len(c.want.Parts) == 0 {
		return io.EOF
	}
	c.hashParts(nil)
	if err := combineRecords(&c.combined, &c.upload, c.parts); err != nil {
		return err
	}
	switch {
	case !c.want.OpaqueETag && c.combined.ETag != c.want.Version.ETag:
		return apiErrorf("BadDigest", "The parts have the entity tag %s, not %s", c.combined.ETag, c.want.Version.ETag)
	case c.want.SumKind != "" && !c.combined.Sum.Matches(c.want.Sum):
		return apiErrorf("BadDigest", "The %s you specified did not match the calculated checksum.", c.upload.Algorithm)
	}
	return io.EOF
}

// fillRecord copies the source's ETag and the part list into rec, once the content has been read.
func (c *importedContent) fillRecord(rec *record) {
	rec.ETag = c.want.Version.ETag
	if len(c.parts) > 0 {
		rec.Parts, rec.Sum = c.combined.Parts, c.combined.Sum
	}
}
