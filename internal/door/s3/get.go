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
)

// readPiece is how much is read at a time, in bytes.
const readPiece = 1 << 20

// getObject answers GET and HEAD.
func (q *request) getObject() error {
	h := q.w.Header()
	before := h.Clone()
	var failed error // after the header was sent
	err := readObject(q, "s3:GetObject", func(o *object) error {
		err := q.send(o)
		if q.sent {
			failed = err
			return nil
		}
		clear(h) // what was said of the object is not true of what is answered
		maps.Copy(h, before)
		return err
	})
	return cmp.Or(err, failed)
}

// span is a part of an object, in bytes.
type span struct{ off, n int64 }

// send answers with an object.
func (q *request) send(o *object) error {
	if err := o.unlockNamed(q); err != nil {
		return err
	}
	c := conditionsOf(q.r.Header, "")
	if err := c.check(o); err != nil {
		return err
	}
	part, status, err := q.part(o)
	if err != nil {
		return err
	}
	h := q.w.Header()
	o.show(h)
	h.Set("Accept-Ranges", "bytes")
	q.showVersion(o.version())
	q.showLock(o)
	if strings.EqualFold(q.r.Header.Get("X-Amz-Checksum-Mode"), "ENABLED") {
		o.showSum(h, part)
	}
	if err := q.overrides(h); err != nil {
		return err
	}
	httpdoor.SetType(h, h.Get("Content-Type"))
	if status == http.StatusPartialContent {
		h.Set("Content-Range", "bytes "+itoa(part.off)+"-"+itoa(part.off+part.n-1)+"/"+itoa(o.size()))
	}
	if q.r.Method == http.MethodHead || part.n == 0 {
		contentLength(h, part.n)
		return q.empty(status)
	}
	return q.stream(o, part, status)
}

// stream sends the bytes. The header waits for the first of them, so that an error can still be answered.
func (q *request) stream(o *object, part span, status int) error {
	buf, release := httpdoor.Borrow(q.ctx, int(min(readPiece, part.n)))
	defer release()
	reading := q.ctx
	if part.n > readPiece {
		reading = vfs.WithShortReads(reading)
	}
	ctx := reading
	if o.encrypted == nil {
		ctx = vfs.WithFirstRead(reading, &vfs.FirstRead{P: buf, Off: part.off})
	}
	if err := o.open(ctx, q); err != nil {
		return err
	}
	f := o.plaintext(part)
	conn := http.NewResponseController(q.w)
	defer func() { _ = conn.SetWriteDeadline(deadline(false)) }()
	for off, left := part.off, part.n; left > 0; ctx = reading {
		n, err := f.ReadAt(vfs.WithReadEnd(ctx, part.off+part.n), buf[:min(int64(len(buf)), left)], off)
		if err == nil && n == 0 {
			err = vfs.ErrChanged
		}
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "read "+q.key)
		}
		if !q.sent {
			contentLength(q.w.Header(), part.n)
			q.w.WriteHeader(status)
			q.sent = true
		}
		_ = conn.SetWriteDeadline(deadline(true))
		if _, err := q.w.Write(buf[:n]); err != nil {
			return nil // the client went away
		}
		off, left = off+int64(n), left-int64(n)
	}
	return nil
}

func isGone(err error) bool { return fsapi.KindOf(err) == fsapi.Stale }

// part is what a request wants of an object, and the status for it.
func (q *request) part(o *object) (span, int, error) {
	whole := span{0, o.size()}
	wanted, ranged := q.r.Header.Get("Range"), q.r.Header.Get("Range") != ""
	if q.query.Get("partNumber") != "" {
		n, err := q.partNumber()
		if err != nil {
			return whole, 0, err
		}
		if ranged {
			return whole, 0, refuse("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
		}
		return q.numbered(o, n)
	}
	if !ranged {
		return whole, http.StatusOK, nil
	}
	if v := q.r.Header.Get("If-Range"); v != "" && !matches(v, `"`+o.rec.etag(&o.attr)+`"`) {
		return whole, http.StatusOK, nil
	}
	s, ok := parseRange(wanted, o.size())
	switch {
	case !ok: // as if there were none (RFC 9110, 14.2)
		return whole, http.StatusOK, nil
	case s.n <= 0:
		return whole, 0, &apiError{
			Code: "InvalidRange", Message: "The requested range is not satisfiable",
			header: http.Header{"Content-Range": {"bytes */" + itoa(o.size())}},
		}
	}
	return s, http.StatusPartialContent, nil
}

// parseRange reads a range of bytes; n is 0 where the object has nothing of it. Several
// ranges at a time are none, as in S3.
func parseRange(text string, size int64) (span, bool) {
	text, ok := strings.CutPrefix(text, "bytes=")
	from, to, dash := strings.Cut(strings.TrimSpace(text), "-")
	if !ok || !dash || strings.Contains(to, ",") {
		return span{}, false
	}
	if from == "" {
		n, err := strconv.ParseInt(to, 10, 64)
		n = min(n, size)
		return span{size - n, n}, err == nil && n >= 0
	}
	first, err := strconv.ParseInt(from, 10, 64)
	if err != nil || first < 0 {
		return span{}, false
	}
	last := size - 1
	if to != "" {
		end, err := strconv.ParseInt(to, 10, 64)
		if err != nil || end < first {
			return span{}, false
		}
		last = min(last, end)
	}
	return span{first, max(last-first+1, 0)}, true
}

// numbered is a part as it was uploaded.
func (q *request) numbered(o *object, n int) (span, int, error) {
	parts := o.rec.parts()
	if len(parts) == 0 || !o.rec.speaksOf(&o.attr) {
		if n == 1 {
			return span{0, o.size()}, http.StatusOK, nil
		}
		return span{}, 0, refuse("InvalidPartNumber", "The requested partnumber is not satisfiable")
	}
	q.w.Header().Set("X-Amz-Mp-Parts-Count", strconv.Itoa(len(parts)))
	at := int64(0)
	for i := range parts {
		number := parts[i].Number
		if number == n || i == n-1 && len(parts) == number {
			return span{at, parts[i].Size}, http.StatusPartialContent, nil
		}
		at += parts[i].Size
	}
	return span{}, 0, refuse("InvalidPartNumber", "The requested partnumber is not satisfiable")
}

// overrides sets the headers that the URL of a signed request asks for.
func (q *request) overrides(h http.Header) error {
	if len(q.query) == 0 {
		return nil
	}
	for _, name := range []string{"Content-Type", "Content-Language", "Expires", "Cache-Control", "Content-Disposition", "Content-Encoding"} {
		param := "response-" + strings.ToLower(name)
		if !q.query.Has(param) {
			continue
		}
		if q.sig == nil {
			return refuse("InvalidRequest", "Request specific response headers cannot be used for anonymous GET requests.")
		}
		h.Set(name, q.query.Get(param))
	}
	return nil
}

// showSum sets the header with the checksum that was sent with the object, or with the part
// that is answered. Clients compare it with the bytes they get: other ranges have none.
func (o *object) showSum(h http.Header, answered span) {
	s := o.rec.Sum
	if s == nil || !o.rec.speaksOf(&o.attr) {
		return
	}
	value := s.Value
	if answered.n != o.size() {
		if value = o.rec.partSum(answered); value == "" {
			return
		}
	}
	h.Set(s.Kind.Header(), value)
	h.Set("X-Amz-Checksum-Type", s.kindOf(len(o.rec.Parts) > 0))
}

// partSum is the checksum of the part that covers exactly a range; "" where there is none.
func (r *record) partSum(answered span) string {
	at := int64(0)
	for _, p := range r.parts() {
		if at == answered.off && p.Size == answered.n && p.Sum != nil && p.Sum.Kind == r.Sum.Kind {
			return p.Sum.Value
		}
		at += p.Size
	}
	return ""
}

// kindOf says whether a checksum is of all bytes or of the parts' checksums.
func (s *sumRecord) kindOf(parts bool) string {
	if parts && !s.Whole {
		return "COMPOSITE"
	}
	return "FULL_OBJECT"
}
