package s3

import (
	"bytes"
	"crypto/md5" // an entity tag is one (RFC 1321)
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/md5lanes"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// requestBody reads a request's payload, removing aws-chunked framing and hashing as it goes. The payload must not be
// committed until it has been read to the end and verify has succeeded.
type requestBody struct {
	in        io.Reader
	chunks    *sigv4.Chunks // nil if the payload is not chunked
	header    http.Header
	size      int64 // declared length in bytes; -1 if unknown
	bytesRead int64
	conn      *http.ResponseController

	asyncMD5 *md5lanes.Stream // replaces md5 for a payload of more than one piece

	md5       hash.Hash
	sha       hash.Hash // nil if the payload is unsigned
	signedSHA string    // in hexadecimal
	algorithm checksum.Algorithm
	sum       hash.Hash // nil if no checksum is needed
	extraCRC  hash.Hash // computes defaultChecksum in addition to sum; may be nil
}

// defaultChecksum is the checksum algorithm for objects uploaded without one, as at AWS.
const defaultChecksum = checksum.CRC64NVME

// newBody validates the payload headers and returns a reader for the payload.
func (q *request) newBody() (*requestBody, error) {
	if q.r.ContentLength == 0 && q.r.Method == http.MethodPut && q.r.Header.Get("Content-Length") == "" && len(q.r.TransferEncoding) == 0 {
		return nil, apiErrorf("MissingContentLength", "You must provide the Content-Length HTTP header.")
	}
	b := &requestBody{in: q.r.Body, header: q.r.Header, size: q.r.ContentLength, conn: http.NewResponseController(q.w)}
	b.md5 = md5.New()
	if q.received != nil {
		b.in, b.size = bytes.NewReader(q.received), int64(len(q.received)) // its signature and trailer have been verified
	} else if err := b.applySignature(q.sig); err != nil {
		return nil, err
	}
	if text := q.r.Header.Get("Content-Md5"); len(q.r.Header.Values("Content-Md5")) > 0 {
		if sum, err := base64.StdEncoding.DecodeString(text); err != nil || len(sum) != md5.Size {
			return nil, apiErrorf("InvalidDigest", "The Content-MD5 you specified is not valid.")
		}
	}
	return b, b.selectChecksum(q.r)
}

// applySignature prepares to remove the aws-chunked framing or to verify the signed hash, whichever
// x-amz-content-sha256 selects. sig is nil for an anonymous request, which may still have that header.
func (b *requestBody) applySignature(sig *sigv4.Signature) error {
	if sig == nil {
		sig = &sigv4.Signature{Payload: b.header.Get("X-Amz-Content-Sha256")}
		switch sig.Payload {
		case "":
			return nil
		case sigv4.SignedChunks, sigv4.SignedChunksWithTrailer:
			return apiErrorf("AccessDenied", "The chunks of the body are signed, and the request is not")
		}
	}
	b.chunks = sig.Body(b.in)
	switch {
	case b.chunks != nil:
		n, err := strconv.ParseInt(b.header.Get("X-Amz-Decoded-Content-Length"), 10, 64)
		if err != nil || n < 0 {
			return apiErrorf("MissingContentLength", "You must provide the x-amz-decoded-content-length HTTP header.")
		}
		b.in, b.size = b.chunks, n
	case sig.Payload == sigv4.UnsignedPayload:
	case len(sig.Payload) == 2*sha256.Size:
		b.sha, b.signedSHA = sha256.New(), strings.ToLower(sig.Payload)
	default:
		return apiErrorf("InvalidArgument", "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD, "+
			"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER, STREAMING-UNSIGNED-PAYLOAD-TRAILER or a valid sha256 value.")
	}
	return nil
}

// selectChecksum finds the checksum algorithm that the headers or the trailer announce.
func (b *requestBody) selectChecksum(r *http.Request) error {
	trailer := strings.ToLower(b.header.Get("X-Amz-Trailer"))
	if err := checkChecksumHeaders(b.header, trailer); err != nil {
		return err
	}
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") { // these headers describe the completed object
		return nil
	}
	for _, a := range checksum.All() {
		if b.header.Get(a.Header()) == "" && trailer != a.Header() {
			continue
		}
		if b.algorithm != "" {
			return apiErrorf("InvalidRequest", "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")
		}
		b.algorithm = a
	}
	requested := b.header.Get("X-Amz-Sdk-Checksum-Algorithm")
	switch a := checksum.Parse(requested); {
	case requested == "" || b.algorithm == a && a != "":
	case a == "" || b.algorithm != "":
		return apiErrorf("InvalidRequest", "Value for x-amz-sdk-checksum-algorithm header is invalid.")
	default:
		b.algorithm = a
	}
	if b.algorithm != "" {
		b.sum = b.algorithm.New()
	}
	return nil
}

// requireChecksum computes checksum a even if the client sent none. If the client chose another algorithm, a must be
// defaultChecksum.
func (b *requestBody) requireChecksum(a checksum.Algorithm) {
	switch {
	case b.sum == nil:
		b.algorithm, b.sum = a, a.New()
	case b.algorithm != a:
		b.extraCRC = defaultChecksum.New()
	}
}

// checkChecksumHeaders rejects unsupported algorithms, because the client relies on the verification.
func checkChecksumHeaders(h http.Header, trailer string) error {
	for name := range h {
		if err := checkChecksumHeader(strings.ToLower(name)); err != nil {
			return err
		}
	}
	return checkChecksumHeader(trailer)
}

func checkChecksumHeader(header string) error {
	name, ok := strings.CutPrefix(header, "x-amz-checksum-")
	if !ok || name == "algorithm" || name == "type" || name == "mode" || checksum.Parse(name) != "" {
		return nil
	}
	return apiErrorf("InvalidRequest", "The checksum %s is not supported. Use one of %s", header, checksum.All())
}

// isEmptyChecksum reports whether a header, with its name in canonical form, gives the checksum of no bytes.
func isEmptyChecksum(name, value string) bool {
	suffix, ok := strings.CutPrefix(name, "X-Amz-Checksum-")
	a := checksum.Parse(suffix)
	return ok && a != "" && value == checksum.Text(a.New().Sum(nil))
}

// checkTrailer rejects a checksum that is announced and missing, or that has come unannounced and was not computed.
func (b *requestBody) checkTrailer() error {
	if b.chunks == nil {
		return nil
	}
	computed := b.algorithm.Header()
	for name := range b.chunks.Trailer {
		if strings.HasPrefix(name, "X-Amz-Checksum-") && !strings.EqualFold(name, computed) {
			return apiErrorf("MalformedTrailerError", "The trailer %s cannot be verified: announce it in x-amz-trailer", name)
		}
	}
	if strings.EqualFold(b.header.Get("X-Amz-Trailer"), computed) && b.chunks.Trailer.Get(computed)+b.header.Get(computed) == "" {
		return apiErrorf("MalformedTrailerError", "x-amz-trailer announces %s: send it after the body", computed)
	}
	return nil
}

// Read implements io.Reader.
func (b *requestBody) Read(p []byte) (int, error) {
	n, err := b.in.Read(p)
	b.bytesRead += int64(n)
	if b.asyncMD5 == nil {
		b.md5.Write(p[:n])
	}
	if b.sha != nil {
		b.sha.Write(p[:n])
	}
	if b.sum != nil {
		b.sum.Write(p[:n])
	}
	if b.extraCRC != nil {
		b.extraCRC.Write(p[:n])
	}
	return n, err
}

// limitReadTime sets a read deadline of ioTimeout. Call done to clear it.
func limitReadTime(conn *http.ResponseController) (done func()) {
	_ = conn.SetReadDeadline(ioDeadline(true)) // not every connection supports deadlines
	return func() { _ = conn.SetReadDeadline(ioDeadline(false)) }
}

// fill reads until buf is full. It returns io.EOF at the end of the payload.
func (b *requestBody) fill(buf []byte) (n int, err error) {
	for n < len(buf) && err == nil {
		done, got := limitReadTime(b.conn), 0
		got, err = httpdoor.Fill(b, buf[n:min(n+maxSmallPutBytes, len(buf))])
		n += got
		done()
	}
	return n, err
}

// verify checks the payload against its declared length, signed hash, Content-MD5 and checksum.
func (b *requestBody) verify() error {
	if b.size >= 0 && b.bytesRead != b.size {
		return apiErrorf("IncompleteBody", "You did not provide the number of bytes specified by the Content-Length HTTP header")
	}
	if b.sha != nil && hex.EncodeToString(b.sha.Sum(nil)) != b.signedSHA {
		return apiErrorf("XAmzContentSHA256Mismatch", "The provided 'x-amz-content-sha256' header does not match what was computed.")
	}
	if text := b.header.Get("Content-Md5"); text != "" && text != base64.StdEncoding.EncodeToString(b.finishMD5()) {
		return apiErrorf("BadDigest", "The Content-MD5 you specified did not match what we received.")
	}
	if err := b.checkTrailer(); err != nil || b.sum == nil {
		return err
	}
	sent := b.header.Get(b.algorithm.Header())
	if sent == "" && b.chunks != nil {
		sent = b.chunks.Trailer.Get(b.algorithm.Header())
	}
	if sent != "" && sent != checksum.Text(b.sum.Sum(nil)) {
		return apiErrorf("BadDigest", "The %s you specified did not match the calculated checksum.", b.algorithm)
	}
	return nil
}

// finishMD5 returns the MD5 of the payload. The caller must not read afterwards.
func (b *requestBody) finishMD5() []byte {
	if b.asyncMD5 != nil {
		return b.asyncMD5.Close()
	}
	return b.md5.Sum(nil)
}

// readAll reads and verifies a payload of known size. h computes the MD5 of a large one while the rest arrives.
func (b *requestBody) readAll(h *md5lanes.Hasher) (_ []byte, err error) {
	if b.size > pieceBytes {
		b.asyncMD5 = h.Open()
		defer b.finishMD5()
	}
	buf, n := make([]byte, b.size+1), 0
	for got := 0; n < len(buf) && err == nil; n += got {
		got, err = b.fill(buf[n:min(n+pieceBytes, len(buf))])
		if b.asyncMD5 != nil {
			b.asyncMD5.Add(buf[n:n+got], func() {})
		}
	}
	if !errors.Is(err, io.EOF) {
		if err == nil {
			err = apiErrorf("IncompleteBody", "The body is longer than its declared length")
		}
		return nil, err
	}
	return buf[:n], b.verify()
}

// ioTimeout is the time that a client gets to transfer maxSmallPutBytes bytes. It disconnects clients slower than about 5 KB/s.
const ioTimeout = 3 * time.Minute

// ioDeadline returns the deadline of the next transfer or, if on is false, the zero time that clears it for the
// connection's next request.
func ioDeadline(on bool) time.Time {
	if !on {
		return time.Time{}
	}
	return time.Now().Add(ioTimeout)
}
