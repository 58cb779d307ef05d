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

// ETag returns a quoted strong entity tag (RFC 9110, 8.8.3) made of the inode number and change counter.
func ETag(a *fsapi.Attr) string { return fmt.Sprintf(`"%x-%x"`, uint64(a.Ino), a.Change) }

// SetType sets Content-Type, along with the headers that stop browsers from running scripts in user content.
func SetType(h http.Header, kind string) {
	h.Set("Content-Type", kind)
	h.Set("X-Content-Type-Options", "nosniff")
	if Active(kind) {
		h.Set("Content-Security-Policy", "sandbox")
	}
}

// Active reports whether browsers may run scripts in a document of the given Content-Type. S3 clients can set
// any value, so it is parsed as browsers do: ignoring case, and as a comma-separated list.
func Active(kind string) bool {
	for one := range strings.SplitSeq(strings.ToLower(kind), ",") {
		media, _, _ := strings.Cut(one, ";")
		top, sub, _ := strings.Cut(strings.TrimSpace(media), "/")
		sub, _, _ = strings.Cut(strings.ReplaceAll(sub, "\t", " "), " ")
		switch {
		case sub == "html", sub == "xml", sub == "xsl", strings.HasSuffix(sub, "+xml"), top == "multipart":
			return true
		case sub == "", sub == "*", sub == "unknown": // browsers sniff the content
			return true
		}
	}
	return false
}

// Content adapts one version of a file to the io.ReadSeeker that http.ServeContent needs. It never ends early
// without an error: a short read is vfs.ErrChanged. It is not safe for concurrent use.
type Content struct {
	ctx    context.Context
	f      vfs.File
	off    int64
	size   int64
	err    error
	buf    []byte // read buffer
	unread []byte // the unconsumed part of buf, which starts at off
}

// maxReadAhead is the size in bytes up to which the read buffer doubles while a client keeps reading.
// http.ServeContent asks for only 32 KiB at a time, and in a cluster each read can cost a round trip.
const maxReadAhead = 256 << 10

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

// NewContent returns a reader for a file from OpenContent. size is the length announced to the client, in
// bytes. The caller must still close f.
func NewContent(ctx context.Context, f vfs.File, size int64) *Content {
	return &Content{ctx: ctx, f: f, size: size}
}

// Size returns the length of the content in bytes.
func (c *Content) Size() int64 { return c.size }

// Err returns the error of a failed read, or nil. http.ServeContent drops such errors, so its caller must check
// Err and abort the truncated response.
func (c *Content) Err() error { return c.err }

// Serve is like http.ServeContent, but delays the header until the first read has succeeded. If it returns an
// error and sent is false, the caller can still send an error response. If sent is true, the caller must abort
// the connection; every byte before the failed read has been flushed.
func (c *Content) Serve(w http.ResponseWriter, r *http.Request, name string, mtime time.Time) (sent bool, err error) {
	delayed := &delayedHeader{ResponseWriter: w, content: c, readSize: localReadSize}
	if x := exchangeOf(r.Context()); x != nil && x.remote {
		delayed.readSize = remoteReadSize
	}
	if v := r.Header.Get("If-Range"); v != "" && v[0] != '"' { // two versions can have one date (RFC 9110, 8.8.2.2)
		r.Header.Del("Range")
	}
	http.ServeContent(delayed, r, name, mtime, c)
	switch {
	case c.err == nil:
		delayed.send()
	case delayed.sent:
		_ = http.NewResponseController(w).Flush() // the connection is cut either way
	default:
		for _, name := range []string{
			"Accept-Ranges", "Content-Disposition", "Content-Length", "Content-Range", "Content-Type", "ETag", "Last-Modified",
		} {
			w.Header().Del(name)
		}
	}
	return delayed.sent, c.err
}

// delayedHeader delays WriteHeader until the first Write.
type delayedHeader struct {
	http.ResponseWriter
	content  *Content
	readSize int64 // bytes that are read at a time
	status   int
	sent     bool
}

// WriteHeader implements http.ResponseWriter.
func (h *delayedHeader) WriteHeader(status int) { h.status = status }

// Write implements http.ResponseWriter.
func (h *delayedHeader) Write(p []byte) (int, error) {
	h.send()
	h.content.responseBegins()
	return h.ResponseWriter.Write(p)
}

// localReadSize is the size of the copy buffer in bytes. It is smaller than a chunk, because chunks that are
// read whole bypass the cache. The cache should serve repeated downloads, also while a bucket is unreachable.
const localReadSize = 32 << 10

// remoteReadSize replaces localReadSize on a node where each read is a call to the leader.
const remoteReadSize = 1 << 20

// ReadFrom implements io.ReaderFrom.
func (h *delayedHeader) ReadFrom(r io.Reader) (int64, error) {
	size := h.readSize
	if l, ok := r.(*io.LimitedReader); ok {
		size = max(min(size, l.N), 1)
		if c := h.content; l.R == io.Reader(c) {
			c.ctx = vfs.WithReadEnd(c.ctx, c.off+l.N)
		} else {
			// Several ranges come through a pipe, from a goroutine that reads the file once it has written a part's header.
			c.responseBegins()
		}
	}
	return io.CopyBuffer(struct{ io.Writer }{h}, struct{ io.Reader }{r}, make([]byte, size))
}

func (h *delayedHeader) send() {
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
	if len(c.unread) == 0 {
		if c.err = c.refill(len(p)); c.err != nil {
			return 0, c.err
		}
	}
	n := copy(p, c.unread)
	c.unread, c.off = c.unread[n:], c.off+int64(n)
	return n, nil
}

// refill reads the next part of the file into the buffer: at least minSize bytes, unless the file ends first.
func (c *Content) refill(minSize int) error {
	size := max(minSize, min(2*len(c.buf), maxReadAhead))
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
	c.unread = p
	return nil
}

// responseBegins has further reads wait for unavailable storage, because an error would now cut the response. Until then
// they fail early, so that the client gets a 503.
func (c *Content) responseBegins() {
	if vfs.CallerOf(c.ctx).Retries { // only the first call writes, so later ones may overlap a Read
		c.ctx = vfs.WithoutRetries(c.ctx)
	}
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
		c.off, c.unread = off, nil
	}
	return off, nil
}
