package s3

import (
	"cmp"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// readSize is the size of one read from an object, in bytes.
const readSize = 1 << 20

// getObject implements GetObject and HeadObject. The headers and all bytes of a response come from one version (promise D23).
func (q *request) getObject() error {
	h := q.w.Header()
	before := h.Clone()
	var failed error // after the header was sent
	err := readObject(q, "s3:GetObject", func(o *objectReader) error {
		err := q.sendObject(o)
		if q.responseStarted {
			failed = err
			return nil
		}
		clear(h) // the object's headers do not apply to a retry or an error
		maps.Copy(h, before)
		return err
	})
	return cmp.Or(err, failed)
}

type byteRange struct{ off, n int64 }

func (q *request) sendObject(o *objectReader) error {
	if err := o.applyRequestKey(q); err != nil {
		return err
	}
	c := parsePreconditions(q.r.Header, "")
	if err := c.check(o); err != nil {
		return err
	}
	part, status, err := q.requestedRange(o)
	if err != nil {
		return err
	}
	h := q.w.Header()
	o.setHeaders(h)
	h.Set("Accept-Ranges", "bytes")
	q.showVersion(o.Object)
	q.setLockHeaders(o.Object)
	if strings.EqualFold(q.r.Header.Get("X-Amz-Checksum-Mode"), "ENABLED") {
		o.setChecksumHeaders(h, part)
	}
	if err := q.applyHeaderOverrides(h); err != nil {
		return err
	}
	httpdoor.SetType(h, h.Get("Content-Type"))
	if status == http.StatusPartialContent {
		h.Set("Content-Range", "bytes "+itoa(part.off)+"-"+itoa(part.off+part.n-1)+"/"+itoa(o.Size()))
	}
	if q.r.Method == http.MethodHead || part.n == 0 {
		setContentLength(h, part.n)
		return q.replyEmpty(status)
	}
	return q.sendContent(o, part, status)
}

// sendContent sends a range of o. It writes the header after the first read, so that an early failure still gets an
// error response.
func (q *request) sendContent(o *objectReader, part byteRange, status int) error {
	buf, release := httpdoor.Borrow(q.ctx, int(min(readSize, part.n)))
	defer release()
	ctx := vfs.WithReadEnd(q.ctx, part.off+part.n)
	var first []byte
	if o.encrypted == nil {
		first = buf[:min(int64(len(buf)), part.n)]
	}
	n, err := o.openAndRead(q.ctx, q, first, part.off)
	if err != nil {
		return err
	}
	f := o.plaintext(part)
	conn := http.NewResponseController(q.w)
	defer func() { _ = conn.SetWriteDeadline(ioDeadline(false)) }()
	for off, left := part.off, part.n; left > 0; n = 0 {
		if n == 0 {
			n, err = f.ReadAt(ctx, buf[:min(int64(len(buf)), left)], off)
		}
		if err == nil && n == 0 {
			err = vfs.ErrChanged
		}
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "read "+q.key)
		}
		if !q.responseStarted {
			setContentLength(q.w.Header(), part.n)
			q.w.WriteHeader(status)
			q.responseStarted, ctx = true, vfs.WithoutRetries(ctx)
		}
		_ = conn.SetWriteDeadline(ioDeadline(true))
		if _, err := q.w.Write(buf[:n]); err != nil {
			return nil // the client disconnected
		}
		off, left = off+int64(n), left-int64(n)
	}
	return nil
}

func isStale(err error) bool { return fsapi.KindOf(err) == fsapi.Stale }

// requestedRange evaluates Range, If-Range and partNumber, and returns the bytes to send and the HTTP status.
func (q *request) requestedRange(o *objectReader) (byteRange, int, error) {
	whole := byteRange{0, o.Size()}
	wanted, ranged := q.r.Header.Get("Range"), q.r.Header.Get("Range") != ""
	if q.query.Get("partNumber") != "" {
		n, err := q.partNumber()
		if err != nil {
			return whole, 0, err
		}
		if ranged {
			return whole, 0, apiErrorf("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
		}
		return q.partRange(o, n)
	}
	if !ranged {
		return whole, http.StatusOK, nil
	}
	if v := q.r.Header.Get("If-Range"); v != "" && !etagMatches(v, `"`+o.ETag()+`"`) {
		return whole, http.StatusOK, nil
	}
	s, ok := parseRange(wanted, o.Size())
	switch {
	case !ok: // an invalid Range is ignored (RFC 9110, 14.2)
		return whole, http.StatusOK, nil
	case s.n <= 0:
		return whole, 0, &apiError{
			Code: "InvalidRange", Message: "The requested range is not satisfiable",
			header: http.Header{"Content-Range": {"bytes */" + itoa(o.Size())}},
		}
	}
	return s, http.StatusPartialContent, nil
}

// parseRange parses a Range header. An unsatisfiable range has length 0. Multiple ranges are invalid, as at AWS.
func parseRange(text string, size int64) (byteRange, bool) {
	text, ok := strings.CutPrefix(text, "bytes=")
	from, to, dash := strings.Cut(strings.TrimSpace(text), "-")
	if !ok || !dash || strings.Contains(to, ",") {
		return byteRange{}, false
	}
	if from == "" {
		n, err := strconv.ParseInt(to, 10, 64)
		n = min(n, size)
		return byteRange{size - n, n}, err == nil && n >= 0
	}
	first, err := strconv.ParseInt(from, 10, 64)
	if err != nil || first < 0 {
		return byteRange{}, false
	}
	last := size - 1
	if to != "" {
		end, err := strconv.ParseInt(to, 10, 64)
		if err != nil || end < first {
			return byteRange{}, false
		}
		last = min(last, end)
	}
	return byteRange{first, max(last-first+1, 0)}, true
}

// partRange returns the range of part n of a multipart object.
func (q *request) partRange(o *objectReader, n int) (byteRange, int, error) {
	parts := o.Record.ExpandParts()
	if len(parts) == 0 || !o.Record.Describes(&o.Attr) {
		if n == 1 {
			return byteRange{0, o.Size()}, http.StatusOK, nil
		}
		return byteRange{}, 0, apiErrorf("InvalidPartNumber", "The requested partnumber is not satisfiable")
	}
	q.w.Header().Set("X-Amz-Mp-Parts-Count", strconv.Itoa(len(parts)))
	at := int64(0)
	for i := range parts {
		number := parts[i].Number
		if number == n || i == n-1 && len(parts) == number {
			return byteRange{at, parts[i].Size}, http.StatusPartialContent, nil
		}
		at += parts[i].Size
	}
	return byteRange{}, 0, apiErrorf("InvalidPartNumber", "The requested partnumber is not satisfiable")
}

// applyHeaderOverrides applies the response-* parameters of a signed request.
func (q *request) applyHeaderOverrides(h http.Header) error {
	if len(q.query) == 0 {
		return nil
	}
	for _, name := range []string{"Content-Type", "Content-Language", "Expires", "Cache-Control", "Content-Disposition", "Content-Encoding"} {
		param := "response-" + strings.ToLower(name)
		if !q.query.Has(param) {
			continue
		}
		if q.sig == nil {
			return apiErrorf("InvalidRequest", "Request specific response headers cannot be used for anonymous GET requests.")
		}
		h.Set(name, q.query.Get(param))
	}
	return nil
}

// setChecksumHeaders reports the checksum if sent is the whole object or exactly one part. Clients verify it against
// the bytes they receive, so other ranges get none.
func (o *objectReader) setChecksumHeaders(h http.Header, sent byteRange) {
	s := o.Record.Sum
	if s == nil || !o.Record.Describes(&o.Attr) {
		return
	}
	value := s.Value
	if sent.n != o.Size() {
		if value = partSum(&o.Record, sent); value == "" {
			return
		}
	}
	h.Set(s.Algorithm.Header(), value)
	h.Set("X-Amz-Checksum-Type", s.Type(len(o.Record.Parts) > 0))
}

// partSum returns the checksum of the part that covers exactly sent, or "".
func partSum(r *objectmeta.Record, sent byteRange) string {
	at := int64(0)
	for _, p := range r.ExpandParts() {
		if at == sent.off && p.Size == sent.n && p.Sum != nil && p.Sum.Algorithm == r.Sum.Algorithm {
			return p.Sum.Value
		}
		at += p.Size
	}
	return ""
}
