package s3migrate

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// copyObject streams a version from the source to Strake, which checks it against the source's entity
// tag and checksum before it commits it.
func (k *keyCopy) copyObject(ctx context.Context, v *version, after string) (err error) {
	c := s3import.Change{Action: s3import.Add, Version: v.Version, After: after}
	if c.Parts, err = k.from.parts(ctx, k.key, v); err != nil {
		return err
	}
	digest, _, inParts := strings.Cut(v.ETag, "-")
	raw, notHex := hex.DecodeString(digest)
	isMD5 := notHex == nil && len(raw) == 16 && v.header.Get("X-Amz-Server-Side-Encryption") == ""
	partsUnknown := inParts && c.Parts == nil
	c.OpaqueETag = !isMD5 || partsUnknown // Strake cannot recompute it
	if partsUnknown {
		k.note(k.key, "version %s is stored in one part: the source does not tell the sizes of its parts", v.ID)
	} else {
		setChecksum(&c, v.header)
	}
	first, err := k.stream(ctx, v, c, nil)
	if responseOf(err).Code != "BadDigest" {
		return err
	}
	// Some servers return ETags that are not an MD5. Accept the content if a second read yields the same bytes.
	c.OpaqueETag, c.SumKind, c.Sum = true, "", ""
	if _, err = k.stream(ctx, v, c, first); err == nil {
		k.note(k.key, "version %s does not match its own ETag or checksum at the source; two reads gave the same bytes, "+
			"and those were copied", v.ID)
	}
	return err
}

// setChecksum takes the checksum from the headers of a version.
func setChecksum(c *s3import.Change, h http.Header) {
	for _, kind := range checksum.All() {
		if value := h.Get(kind.Header()); value != "" {
			c.SumKind, c.Sum = string(kind), value
			c.Composite = strings.Contains(value, "-") || h.Get("X-Amz-Checksum-Type") == "COMPOSITE" || !kind.Linear()
			return
		}
	}
}

// stream sends a version once, and returns the CRC of what was read. If trailer is not nil, Strake
// accepts only content with that CRC.
func (k *keyCopy) stream(ctx context.Context, v *version, c s3import.Change, trailer []byte) ([]byte, error) {
	resp, err := k.from.server.send(ctx, call{
		method: http.MethodGet, bucket: k.from.name, key: k.key, query: k.from.versionQuery(v.ID, ""),
	})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if etagOf(resp.Header) != v.ETag || resp.ContentLength >= 0 && resp.ContentLength != v.Size {
		return nil, errChanged
	}
	body := &crcTrailerReader{in: resp.Body, crc: checksum.CRC64NVME.New(), trailer: trailer, total: &k.run.Bytes}
	if err = k.to.change(ctx, k.key, c, k.headers(v), body); err != nil {
		k.run.Bytes.Add(-body.read.Load())
	}
	if sum := body.sum.Load(); sum != nil {
		return *sum, err
	}
	return nil, err
}

// crcTrailerReader yields the content and then its CRC. The counters are atomic because the HTTP transport may
// still be reading after the server has responded with an error.
type crcTrailerReader struct {
	in      io.Reader
	crc     hash.Hash
	trailer []byte // nil: the CRC of the content
	total   *atomic.Int64
	read    atomic.Int64
	sum     atomic.Pointer[[]byte] // nil: the content has not ended
}

// Read implements io.Reader.
func (r *crcTrailerReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	if r.sum.Load() != nil {
		return n, err
	}
	r.crc.Write(p[:n])
	r.read.Add(int64(n))
	r.total.Add(int64(n))
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	sum := r.crc.Sum(nil)
	r.sum.Store(&sum)
	if r.trailer == nil {
		r.trailer = sum
	}
	r.in = bytes.NewReader(r.trailer)
	return n, nil
}

// metadata returns the headers of an object that are copied unchanged.
func metadata(from http.Header) http.Header {
	h := http.Header{}
	for name, values := range from {
		if strings.HasPrefix(name, "X-Amz-Meta-") || slices.Contains([]string{
			"Content-Type", "Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires",
			"X-Amz-Website-Redirect-Location",
		}, name) {
			h[name] = values
		}
	}
	return h
}

// headers returns the PutObject headers for a version, and notes the properties that Strake stores differently.
func (k *keyCopy) headers(v *version) http.Header {
	h := metadata(v.header)
	if v.Tags != "" {
		h.Set("X-Amz-Tagging", v.Tags)
	}
	switch class := v.header.Get("X-Amz-Storage-Class"); class {
	case "", "STANDARD":
	case "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR":
		h.Set("X-Amz-Storage-Class", class)
	default:
		k.noteOnce("objects of storage class " + class + " become STANDARD")
	}
	switch sse := v.header.Get("X-Amz-Server-Side-Encryption"); {
	case sse == "":
	case !k.encrypted:
		k.noteOnce("objects that the source encrypts are stored unencrypted: the volume was made with cipher none")
	default:
		h.Set("X-Amz-Server-Side-Encryption", "AES256")
		if sse != "AES256" {
			k.noteOnce("objects with " + sse + " are encrypted with the volume's key, and show AES256")
		}
	}
	return h
}
