package sigv4

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// Limits of an aws-chunked body.
const (
	maxChunk   = 1 << 30 // bytes
	maxTrailer = 16 << 10
)

// Chunks decodes a body with Content-Encoding: aws-chunked. Each chunk's signature covers the previous one, so
// chunks cannot be dropped or reordered. Read returns data before its signature has been verified: the caller
// must not commit any of it until Read returns io.EOF.
type Chunks struct {
	in         *bufio.Reader
	s          *Signature // nil: chunks are not signed
	prev       string     // the previous signature in the chain
	want       string     // the signature that the current chunk claims
	hash       hash.Hash  // SHA-256 of the current chunk so far
	left       int64      // unread bytes of the current chunk
	opened     bool       // the first chunk header has been read
	end        error
	lines      []byte // the trailer in canonical form
	hasTrailer bool

	// Trailer holds the trailing headers. It is complete once Read has returned io.EOF.
	Trailer http.Header
}

// Body returns a decoder for body, or nil if s.Payload is not a chunked encoding. For signed chunks, call
// Verify first.
func (s *Signature) Body(body io.Reader) *Chunks {
	c := new(Chunks)
	switch s.Payload {
	case SignedChunks:
		c.s, c.prev = s, s.signature
	case SignedChunksWithTrailer:
		c.s, c.prev, c.hasTrailer = s, s.signature, true
	case UnsignedChunksWithTrailer:
		c.hasTrailer = true
	default:
		return nil
	}
	c.in, c.Trailer, c.hash = bufio.NewReaderSize(body, 64<<10), http.Header{}, sha256.New()
	return c
}

// Read implements io.Reader.
func (c *Chunks) Read(p []byte) (int, error) {
	for c.end == nil && c.left == 0 {
		c.end = c.next()
	}
	if c.end != nil {
		return 0, c.end
	}
	n, err := c.in.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	if c.s != nil {
		c.hash.Write(p[:n])
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		c.end = err
	}
	return n, err
}

// next verifies the current chunk and reads the next chunk header. It returns io.EOF after the final chunk.
func (c *Chunks) next() error {
	if c.opened {
		if err := c.readChunkEnd(); err != nil {
			return err
		}
		if err := c.verifyChunk(); err != nil {
			return err
		}
	}
	line, err := c.readLine(1 << 10)
	if err != nil {
		return err
	}
	size, rest, _ := strings.Cut(line, ";")
	if c.left, err = strconv.ParseInt(size, 16, 64); err != nil || c.left < 0 || c.left > maxChunk {
		return refuse("InvalidChunkSizeError", "A chunk of the body begins with %q, which is not a valid size", size)
	}
	if c.s != nil {
		var ok bool
		if c.want, ok = strings.CutPrefix(rest, "chunk-signature="); !ok {
			return refuse("IncompleteBody", "A chunk of the body has no signature")
		}
	}
	c.opened = true
	c.hash.Reset()
	if c.left > 0 {
		return nil
	}
	if err := c.verifyChunk(); err != nil {
		return err
	}
	return c.readTrailer()
}

// verifyChunk verifies the signature of the current chunk, if chunks are signed.
func (c *Chunks) verifyChunk() error {
	if c.s == nil {
		return nil
	}
	got := c.s.sign("AWS4-HMAC-SHA256-PAYLOAD", c.prev, hashed(nil), hex.EncodeToString(c.hash.Sum(nil)))
	if !hmac.Equal([]byte(got), []byte(c.want)) {
		return refuse("SignatureDoesNotMatch", "The signature of a chunk of the body does not match.")
	}
	c.prev = got
	return nil
}

// readTrailer reads and verifies the trailing headers, up to an empty line or the end of the body, and returns
// io.EOF on success. A signed trailer may have one empty line before its signature: AWS's grammar and MinIO's
// clients have it, and other clients do not.
func (c *Chunks) readTrailer() error {
	signature, blankEnds := "", c.s == nil || !c.hasTrailer
	for {
		line, err := c.readLine(maxTrailer)
		if err == nil && line == "" && signature == "" && !blankEnds {
			blankEnds = true
			continue
		}
		if errors.Is(err, io.ErrUnexpectedEOF) && line == "" || err == nil && line == "" {
			break
		}
		if err != nil {
			return err
		}
		name, value, ok := strings.Cut(line, ":")
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		switch {
		case !ok || !c.hasTrailer:
			return refuse("MalformedTrailerError", "The trailer after the body is not understood: %q", line)
		case name == "x-amz-trailer-signature":
			signature = value
		default:
			c.Trailer.Add(name, value)
			c.lines = append(append(append(append(c.lines, name...), ':'), value...), '\n')
			if len(c.lines) > maxTrailer {
				return refuse("MalformedTrailerError", "The trailer after the body is too long")
			}
		}
	}
	if c.s != nil && c.hasTrailer {
		if got := c.s.sign("AWS4-HMAC-SHA256-TRAILER", c.prev, hashed(c.lines)); !hmac.Equal([]byte(got), []byte(signature)) {
			return refuse("SignatureDoesNotMatch", "The signature of the trailer after the body does not match.")
		}
	}
	return io.EOF
}

// readChunkEnd consumes the CRLF that follows a chunk's data.
func (c *Chunks) readChunkEnd() error {
	line, err := c.readLine(2)
	if err == nil && line != "" {
		err = refuse("IncompleteBody", "A chunk of the body is longer than it says")
	}
	return err
}

// readLine reads a line of up to limit bytes. It returns io.ErrUnexpectedEOF if the line feed is missing.
func (c *Chunks) readLine(limit int) (string, error) {
	var b []byte
	for {
		part, err := c.in.ReadSlice('\n')
		b = append(b, part...)
		if len(b) > limit+2 {
			return "", refuse("IncompleteBody", "A line between the chunks of the body is too long")
		}
		switch {
		case err == nil:
			return string(bytes.TrimRight(b, "\r\n")), nil
		case errors.Is(err, io.EOF):
			return string(b), io.ErrUnexpectedEOF
		case !errors.Is(err, bufio.ErrBufferFull):
			return "", err
		}
	}
}
