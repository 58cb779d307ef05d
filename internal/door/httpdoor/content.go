package httpdoor

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// ETag is the entity tag of one state of one inode, with its quotes (RFC 9110, 8.8.3).
func ETag(a *fsapi.Attr) string { return fmt.Sprintf(`"%x-%x"`, uint64(a.Ino), a.Change) }

// SetType sets the headers with a media type, so that browsers show what users have written
// and never run it.
func SetType(h http.Header, kind string) {
	h.Set("Content-Type", kind)
	h.Set("X-Content-Type-Options", "nosniff")
	if Active(kind) {
		h.Set("Content-Security-Policy", "sandbox")
	}
}

// Active reports whether browsers may run scripts in a document with a Content-Type. Users choose
// these through S3, so it reads them as browsers do: in any case, and also as a list.
func Active(kind string) bool {
	for one := range strings.SplitSeq(strings.ToLower(kind), ",") {
		media, _, _ := strings.Cut(one, ";")
		top, sub, _ := strings.Cut(strings.TrimSpace(media), "/")
		sub, _, _ = strings.Cut(strings.ReplaceAll(sub, "\t", " "), " ")
		switch {
		case sub == "html", sub == "xml", sub == "xsl", strings.HasSuffix(sub, "+xml"), top == "multipart":
			return true
		case sub == "", sub == "*", sub == "unknown": // browsers guess
			return true
		}
	}
	return false
}

// Content is a file as http.ServeContent wants it: a reader that can seek. It is for one
// goroutine at a time.
type Content struct {
	ctx  context.Context
	f    vfs.File
	off  int64
	size int64
	err  error
	buf  []byte // of the last piece
	read []byte // what of it is to be given next, from off on
}

// Each read of a file has its price, in a cluster a question to the other nodes, and http.ServeContent
// asks for 32 KiB at a time. So pieces grow while a client goes on reading.
const largestPiece = 256 << 10

// OpenContent opens one version of a file, with vfs.OpenStable besides flags, and returns its attributes.
func OpenContent(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, fsapi.Attr, error) {
	f, err := fs.Open(ctx, c, ino, flags|vfs.OpenStable)
	if err != nil {
		return nil, fsapi.Attr{}, err
	}
	a, err := f.Attr(ctx)
	if err != nil {
		_ = f.Close() // nothing was written
		return nil, a, err
	}
	return f, a, nil
}

// NewContent reads a file of OpenContent, which stays the caller's. size is what clients are told, in bytes.
func NewContent(ctx context.Context, f vfs.File, size int64) *Content {
	return &Content{ctx: ctx, f: f, size: size}
}

// Size is how many bytes there are.
func (c *Content) Size() int64 { return c.size }

// Err is why reading failed; nil: it did not. http.ServeContent does not say so, and the client
// must not take what it got for the whole.
func (c *Content) Err() error { return c.err }

// Serve is http.ServeContent, but holds the header back until the first bytes were read. err
// is Err. If sent is false, nothing went out and the caller answers with the error. Otherwise
// the caller must cut the connection; the client then has every byte before the failed read.
func (c *Content) Serve(w http.ResponseWriter, r *http.Request, name string, mtime time.Time) (sent bool, err error) {
	held := &heldHeader{ResponseWriter: w, content: c, piece: piece}
	if x := exchangeOf(r.Context()); x != nil && x.remote {
		held.piece = remotePiece
	}
	if v := r.Header.Get("If-Range"); v != "" && v[0] != '"' { // two versions can have one date (RFC 9110, 8.8.2.2)
		r.Header.Del("Range")
	}
	http.ServeContent(held, r, name, mtime, c)
	switch {
	case c.err == nil:
		held.send()
	case held.sent:
		_ = http.NewResponseController(w).Flush() // the connection is cut either way
	default:
		for _, name := range []string{"Accept-Ranges", "Content-Disposition", "Content-Length", "Content-Range", "Content-Type", "ETag", "Last-Modified"} {
			w.Header().Del(name)
		}
	}
	return held.sent, c.err
}

// heldHeader delays WriteHeader until the first Write.
type heldHeader struct {
	http.ResponseWriter
	content *Content
	piece   int64 // bytes that are read at a time
	status  int
	sent    bool
}

// WriteHeader implements http.ResponseWriter.
func (h *heldHeader) WriteHeader(status int) { h.status = status }

// Write implements http.ResponseWriter.
func (h *heldHeader) Write(p []byte) (int, error) {
	h.send()
	return h.ResponseWriter.Write(p)
}

// piece is the bytes that are read at a time: fewer than any chunk has, since chunks that
// are read whole do not go to the cache, and who downloads a file again, or while its
// bucket is away, wants it from there.
const piece = 32 << 10

// remotePiece is the same on a node that asks the leader for each piece.
const remotePiece = 1 << 20

// ReadFrom implements io.ReaderFrom.
func (h *heldHeader) ReadFrom(r io.Reader) (int64, error) {
	size := h.piece
	if l, ok := r.(*io.LimitedReader); ok {
		size = max(min(size, l.N), 1)
		if c := h.content; l.R == io.Reader(c) { // one range; several come through a pipe
			c.ctx = vfs.WithReadEnd(c.ctx, c.off+l.N)
		}
	}
	return io.CopyBuffer(struct{ io.Writer }{h}, struct{ io.Reader }{r}, make([]byte, size))
}

func (h *heldHeader) send() {
	if !h.sent && h.status != 0 {
		h.ResponseWriter.WriteHeader(h.status)
	}
	h.sent = true
}

// Read implements io.Reader.
func (c *Content) Read(p []byte) (int, error) {
	if c.off >= c.size {
		return 0, io.EOF
	}
	if len(c.read) == 0 {
		if c.err = c.next(len(p)); c.err != nil {
			return 0, c.err
		}
	}
	n := copy(p, c.read)
	c.read, c.off = c.read[n:], c.off+int64(n)
	return n, nil
}

// next reads the next piece, for who asks for so many bytes.
func (c *Content) next(asked int) error {
	size := max(asked, min(2*len(c.buf), largestPiece))
	if len(c.buf) < size {
		c.buf = make([]byte, size)
	}
	p := c.buf[:min(int64(size), c.size-c.off)]
	n, err := c.f.ReadAt(c.ctx, p, c.off)
	if err == nil && n < len(p) {
		err = vfs.ErrChanged
	}
	if err != nil {
		return err
	}
	c.read, c.ctx = p, vfs.WithoutRetries(c.ctx) // from now on an error would cut the response
	return nil
}

// Seek implements io.Seeker.
func (c *Content) Seek(off int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		off += c.off
	case io.SeekEnd:
		off += c.size
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "seek to %d", off)
	}
	if off != c.off {
		c.off, c.read = off, nil
	}
	return off, nil
}
