package s3

import (
	"crypto/md5" //nolint:gosec // an entity tag is one (RFC 1321)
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

// body is what a request sends, without the marks of chunks. Once it was read to its end,
// verify says whether it is what the client meant.
type body struct {
	in     io.Reader
	chunks *sigv4.Chunks // nil: it is sent as it is
	header http.Header
	size   int64 // bytes that are to come; -1: the client does not say
	read   int64
	conn   *http.ResponseController

	behind *md5lanes.Stream // takes the place of md5 in a body that is poured

	md5  hash.Hash
	sha  hash.Hash // nil: nothing was signed of it
	want string    // hash that was signed, as hexadecimal digits
	kind checksum.Algorithm
	sum  hash.Hash // nil: no checksum is asked for
	crc  hash.Hash // defaultSum, besides another one; nil: it is not needed
}

// defaultSum is the checksum of objects that come without one, as AWS has it.
const defaultSum = checksum.CRC64NVME

// newBody begins to read the body of the request.
func (q *request) newBody() (*body, error) {
	if q.r.ContentLength == 0 && q.r.Method == http.MethodPut && q.r.Header.Get("Content-Length") == "" && len(q.r.TransferEncoding) == 0 {
		return nil, refuse("MissingContentLength", "You must provide the Content-Length HTTP header.")
	}
	b := &body{in: q.r.Body, header: q.r.Header, size: q.r.ContentLength, md5: md5.New(), conn: http.NewResponseController(q.w)} //nolint:gosec // as above
	if sig := q.sig; sig != nil || q.r.Header.Get("X-Amz-Content-Sha256") != "" {
		if sig == nil { // nobody signed, but the body may still be sent in chunks
			if sig = (&sigv4.Signature{Payload: q.r.Header.Get("X-Amz-Content-Sha256")}); sig.Payload == sigv4.SignedChunks || sig.Payload == sigv4.SignedChunksWithTrailer {
				return nil, refuse("AccessDenied", "The chunks of the body are signed, and the request is not")
			}
		}
		if b.chunks = sig.Body(q.r.Body); b.chunks != nil {
			n, err := strconv.ParseInt(q.r.Header.Get("X-Amz-Decoded-Content-Length"), 10, 64)
			if err != nil || n < 0 {
				return nil, refuse("MissingContentLength", "You must provide the x-amz-decoded-content-length HTTP header.")
			}
			b.in, b.size = b.chunks, n
		} else if sig.Payload != sigv4.UnsignedPayload {
			if len(sig.Payload) != 2*sha256.Size {
				return nil, refuse("InvalidArgument", "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER, STREAMING-UNSIGNED-PAYLOAD-TRAILER or a valid sha256 value.")
			}
			b.sha, b.want = sha256.New(), strings.ToLower(sig.Payload)
		}
	}
	if text := q.r.Header.Get("Content-Md5"); len(q.r.Header.Values("Content-Md5")) > 0 {
		if sum, err := base64.StdEncoding.DecodeString(text); err != nil || len(sum) != md5.Size {
			return nil, refuse("InvalidDigest", "The Content-MD5 you specified is not valid.")
		}
	}
	return b, b.pickSum(q.r)
}

// pickSum finds the checksum that comes before or after the body.
func (b *body) pickSum(r *http.Request) error {
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") { // they speak of the object that is to be made
		return nil
	}
	trailer := strings.ToLower(b.header.Get("X-Amz-Trailer"))
	if err := knownSums(b.header, trailer); err != nil {
		return err
	}
	for _, a := range checksum.All() {
		if b.header.Get(a.Header()) == "" && trailer != a.Header() {
			continue
		}
		if b.kind != "" {
			return refuse("InvalidRequest", "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")
		}
		b.kind = a
	}
	asked := b.header.Get("X-Amz-Sdk-Checksum-Algorithm")
	switch a := checksum.Parse(asked); {
	case asked == "" || b.kind == a && a != "":
	case a == "" || b.kind != "":
		return refuse("InvalidRequest", "Value for x-amz-sdk-checksum-algorithm header is invalid.")
	default:
		b.kind = a
	}
	if b.kind != "" {
		b.sum = b.kind.New()
	}
	return nil
}

// need has a checksum computed that the client may not have sent. Where it sent another one,
// only defaultSum can be had besides.
func (b *body) need(a checksum.Algorithm) {
	switch {
	case b.sum == nil:
		b.kind, b.sum = a, a.New()
	case b.kind != a:
		b.crc = defaultSum.New()
	}
}

// knownSums refuses a checksum that cannot be computed here: who sends one relies on it.
func knownSums(h http.Header, trailer string) error {
	for name := range h {
		if err := knownSum(strings.ToLower(name)); err != nil {
			return err
		}
	}
	return knownSum(trailer)
}

func knownSum(header string) error {
	name, ok := strings.CutPrefix(header, "x-amz-checksum-")
	if !ok || name == "algorithm" || name == "type" || name == "mode" || checksum.Parse(name) != "" {
		return nil
	}
	return refuse("InvalidRequest", "The checksum %s is not there. Use one of %s", header, checksum.All())
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.in.Read(p)
	b.read += int64(n)
	if b.behind == nil {
		b.md5.Write(p[:n])
	}
	if b.sha != nil {
		b.sha.Write(p[:n])
	}
	if b.sum != nil {
		b.sum.Write(p[:n])
	}
	if b.crc != nil {
		b.crc.Write(p[:n])
	}
	return n, err
}

// buffer is a good size for reading the body, in bytes.
func (b *body) buffer() int64 {
	if b.size < 0 {
		return smallPut
	}
	return min(smallPut, max(b.size, 1))
}

// hurry cuts off a client that does not send within pieceTime, until done.
func hurry(conn *http.ResponseController) (done func()) {
	_ = conn.SetReadDeadline(deadline(true)) // a connection that cannot has none
	return func() { _ = conn.SetReadDeadline(deadline(false)) }
}

// fill reads until buf is full or the body ends, which is io.EOF.
func (b *body) fill(buf []byte) (n int, err error) {
	defer hurry(b.conn)()
	return httpdoor.Fill(b, buf)
}

// verify refuses a body that is not what the request says.
func (b *body) verify() error {
	if b.size >= 0 && b.read != b.size {
		return refuse("IncompleteBody", "You did not provide the number of bytes specified by the Content-Length HTTP header")
	}
	if b.sha != nil && hex.EncodeToString(b.sha.Sum(nil)) != b.want {
		return refuse("XAmzContentSHA256Mismatch", "The provided 'x-amz-content-sha256' header does not match what was computed.")
	}
	if text := b.header.Get("Content-Md5"); text != "" && text != base64.StdEncoding.EncodeToString(b.digest()) {
		return refuse("BadDigest", "The Content-MD5 you specified did not match what we received.")
	}
	if b.sum == nil {
		return nil
	}
	sent := b.header.Get(b.kind.Header())
	if sent == "" && b.chunks != nil {
		sent = b.chunks.Trailer.Get(b.kind.Header())
	}
	if sent != "" && sent != checksum.Text(b.sum.Sum(nil)) {
		return refuse("BadDigest", "The %s you specified did not match the calculated checksum.", b.kind)
	}
	return nil
}

// digest is the MD5 of what was read. Nothing can be read afterwards.
func (b *body) digest() []byte {
	if b.behind != nil {
		return b.behind.Close()
	}
	return b.md5.Sum(nil)
}

// whole reads a body of at most len(buf)-1 bytes.
func (b *body) whole(buf []byte) ([]byte, error) {
	n, err := b.fill(buf)
	if !errors.Is(err, io.EOF) {
		if err == nil {
			err = refuse("IncompleteBody", "The body is longer than it says")
		}
		return nil, err
	}
	return buf[:n], b.verify()
}

// pieceTime is how long a client may take for a piece of smallPut bytes: one that is slower
// than some 5 KB/s is cut off.
const pieceTime = 3 * time.Minute

// deadline is when the next piece must have passed; the zero time ends it, as a connection
// serves other requests afterwards.
func deadline(on bool) time.Time {
	if !on {
		return time.Time{}
	}
	return time.Now().Add(pieceTime)
}
