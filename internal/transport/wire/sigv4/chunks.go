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

// Bounds of a body in chunks.
const (
	maxChunk   = 1 << 30 // bytes
	maxTrailer = 16 << 10
)

// Chunks reads a body that is sent in chunks (Content-Encoding: aws-chunked). Bytes come out
// before the signature of their chunk was checked: who reads them must not use them for
// good before io.EOF.
type Chunks struct {
	in     *bufio.Reader
	s      *Signature // nil: chunks are not signed
	prev   string     // signature before the one that comes next
	want   string     // signature of the present chunk
	hash   hash.Hash  // of the present chunk
	left   int64      // of the present chunk
	opened bool       // a chunk was begun
	end    error
	lines  []byte // of the trailer, as they are signed
	wants  bool   // a trailer follows

	// Trailer has the headers after the body; complete at io.EOF.
	Trailer http.Header
}

// Body reads the body as Payload says it is sent; nil where it is sent as it is.
func (s *Signature) Body(body io.Reader) *Chunks {
	c := new(Chunks)
	switch s.Payload {
	case SignedChunks:
		c.s, c.prev = s, s.signature
	case SignedChunksWithTrailer:
		c.s, c.prev, c.wants = s, s.signature, true
	case UnsignedChunksWithTrailer:
		c.wants = true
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

// next ends the present chunk and begins the one after it. io.EOF after the last.
func (c *Chunks) next() error {
	if c.opened {
		if err := c.blank(); err != nil {
			return err
		}
		if err := c.check(); err != nil {
			return err
		}
	}
	line, err := c.line(1 << 10)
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
	if err := c.check(); err != nil {
		return err
	}
	return c.trail()
}

// check compares the signature of the present chunk.
func (c *Chunks) check() error {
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

// trail reads the headers after the last chunk, up to an empty line or the end. Where they are
// signed, the grammar of AWS and MinIO's clients have an empty line before the signature, and
// other clients have none.
func (c *Chunks) trail() error {
	signature, apart := "", c.s == nil || !c.wants
	for {
		line, err := c.line(maxTrailer)
		if err == nil && line == "" && signature == "" && !apart {
			apart = true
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
		case !ok || !c.wants:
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
	if c.s != nil && c.wants {
		if got := c.s.sign("AWS4-HMAC-SHA256-TRAILER", c.prev, hashed(c.lines)); !hmac.Equal([]byte(got), []byte(signature)) {
			return refuse("SignatureDoesNotMatch", "The signature of the trailer after the body does not match.")
		}
	}
	return io.EOF
}

// blank reads the end of a chunk's line.
func (c *Chunks) blank() error {
	line, err := c.line(2)
	if err == nil && line != "" {
		err = refuse("IncompleteBody", "A chunk of the body is longer than it says")
	}
	return err
}

// line reads up to a line feed. io.ErrUnexpectedEOF where there is none.
func (c *Chunks) line(most int) (string, error) {
	var b []byte
	for {
		part, err := c.in.ReadSlice('\n')
		b = append(b, part...)
		if len(b) > most+2 {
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
