package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// source is an object that is copied, with a request about it.
type source struct {
	from *request // for the bucket and key of the source
	o    *object
}

// copySource finds what the header x-amz-copy-source names, if it may be read and is as the
// request wants it.
func (q *request) copySource() (*source, error) {
	text := q.r.Header.Get("X-Amz-Copy-Source")
	path, query, _ := strings.Cut(text, "?")
	path, err := url.PathUnescape(path)
	values, err2 := url.ParseQuery(query)
	bucket, key, ok := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if err != nil || err2 != nil || !ok || bucket == "" || key == "" {
		return nil, refuse("InvalidArgument", "Copy Source must mention the source bucket and key: sourcebucket/sourcekey")
	}
	from := *q
	from.bucketName, from.key, from.query = bucket, key, values
	if from.b, err = q.openBucket(bucket); err != nil {
		return nil, err
	}
	if want := q.r.Header.Get("X-Amz-Source-Expected-Bucket-Owner"); want != "" && want != ownerOf(q.ownerOf(from.b)).ID {
		return nil, refuse("AccessDenied", "The bucket %s is not owned by %s", bucket, want)
	}
	s := &source{from: &from}
	if s.o, err = s.from.wanted("s3:GetObject"); err != nil {
		return nil, err
	}
	secret, err := sourceKeyOf(q.r)
	if err == nil {
		err = s.o.unlock(s.from, secret)
	}
	if err != nil {
		return nil, err
	}
	c := conditionsOf(q.r.Header, "X-Amz-Copy-Source-")
	if err := c.check(s.o); err != nil {
		return nil, failed("x-amz-copy-source-if-") // also where a read would answer "not modified"
	}
	return s, nil
}

// errChanged says that a source was written while it was copied: what is described is not what
// was copied.
var errChanged = fsapi.Errorf(fsapi.Conflict, "the source was written to while it was copied: try again")

// unchanged calls fn again while it finds that its source is being written.
func unchanged(fn func() error) error {
	for range 3 {
		if err := fn(); !errors.Is(err, errChanged) {
			return err
		}
	}
	return errChanged
}

// still is errChanged where an open source is not as it was looked at.
func (s *source) still(ctx context.Context, f vfs.File) error {
	a, err := f.Attr(ctx)
	if err == nil && !sameContent(&a, &s.o.attr) {
		err = errChanged
	}
	return err
}

func (q *request) copyObject() error { return unchanged(q.copyOnce) }

// copyOnce makes an object of another one, whose bytes it shares.
func (q *request) copyOnce() error {
	s, err := q.copySource()
	if err != nil {
		return err
	}
	rec, err := q.copiedRecord(s)
	if err != nil {
		return err
	}
	if err := q.allowGranted("s3:PutObject", q.key, requestTags(rec.Tags), false); err != nil {
		return err
	}
	if q.locked, err = q.lockAsked(); err != nil {
		return err
	}
	t, err := q.aim(q.key)
	if err != nil {
		return err
	}
	if err := checkWrite(q.r.Header, t.now); err != nil {
		return err
	}
	a, err := q.putCopy(t, s, &rec)
	if err != nil {
		return err
	}
	rec.showEncryption(q.w.Header())
	q.showWritten(&rec)
	if s.from.b.settings.Versioning != "" {
		q.w.Header().Set("X-Amz-Copy-Source-Version-Id", s.o.version())
	}
	out := copied("CopyObjectResult", &rec, a.Mtime)
	if rec.Sum != nil {
		out.Kind = rec.Sum.kindOf(len(rec.Parts) > 0)
	}
	return q.xml(http.StatusOK, out)
}

// putCopy writes what a source has.
func (q *request) putCopy(t *target, s *source, rec *record) (fsapi.Attr, error) {
	whole := span{0, s.o.size()}
	if s.o.rec.Folder { // which has no file
		if err := s.sumAsked(q, whole, rec); err != nil {
			return fsapi.Attr{}, err
		}
		return q.store(t, rec, nil)
	}
	return q.aside(t, rec, func(f vfs.File) error {
		if !s.sameKey(rec) {
			return s.recrypt(q, f, rec)
		}
		if rec.key != nil { // the copy shares the ciphertext
			rec.key, rec.SSE = s.o.rec.key, s.o.rec.SSE
		}
		if err := s.copy(q, f, 0, span{0, s.o.attr.Size}); err != nil {
			return err
		}
		return s.sumAsked(q, whole, rec)
	}, nil)
}

// sumAsked gives a copy the checksum that the request names. Where its source has it, nothing
// is read.
func (s *source) sumAsked(q *request, whole span, rec *record) error {
	asked := q.r.Header.Get("X-Amz-Checksum-Algorithm")
	if asked == "" {
		return nil
	}
	kind := checksum.Parse(asked)
	if kind == "" {
		return noAlgorithm()
	}
	if rec.Sum != nil && rec.Sum.Kind == kind && rec.Sum.kindOf(len(rec.Parts) > 0) == "FULL_OBJECT" {
		return nil
	}
	var read record
	if err := s.hash(q, whole, kind, &read, io.Discard); err != nil {
		return err
	}
	rec.Sum = read.Sum
	rec.Sum.Whole = true
	return nil
}

type copyResult struct {
	XMLName      xml.Name
	LastModified string
	ETag         string
	Sum          *sumRecord
	Kind         string `xml:"ChecksumType,omitempty"`
}

func copied(name string, rec *record, at time.Time) copyResult {
	return copyResult{XMLName: xml.Name{Space: namespace, Local: name}, LastModified: stamp(at), ETag: `"` + rec.ETag + `"`, Sum: rec.Sum}
}

// copiedRecord is that of the source, but for what the request replaces.
func (q *request) copiedRecord(s *source) (record, error) {
	rec, err := q.recordOf()
	if err != nil {
		return rec, err
	}
	old := &s.o.rec
	directive, tagging := q.r.Header.Get("X-Amz-Metadata-Directive"), q.r.Header.Get("X-Amz-Tagging-Directive")
	for _, d := range []string{directive, tagging} {
		if d != "" && d != "COPY" && d != "REPLACE" {
			return rec, refuse("InvalidArgument", "Unknown metadata directive: %q; give COPY or REPLACE", d)
		}
	}
	if directive != "REPLACE" {
		redirect := rec.Headers[redirectHeader]
		same := tagging != "REPLACE" && redirect == "" && rec.Class == old.Class && q.r.Header.Get(sseHeader) == "" && rec.key == nil && old.key == nil
		if s.from.b.name == q.b.name && s.o.key == q.key && same && !s.from.query.Has("versionId") {
			return rec, refuse("InvalidRequest", "This copy request is illegal because it is trying to copy an object to itself without changing the object's metadata, storage class, website redirect location or encryption attributes.")
		}
		rec.Type, rec.Headers, rec.Meta = s.o.mediaType(), withRedirect(old.Headers, redirect), old.Meta
	}
	if tagging != "REPLACE" {
		rec.Tags = old.Tags
	}
	rec.ETag = old.etag(&s.o.attr)
	if old.speaksOf(&s.o.attr) {
		rec.Sum, rec.Parts = old.Sum, old.Parts
	}
	return rec, nil
}

// copy brings a part of the source's file, as it is stored, into a file: by sharing what is stored where both are in
// one volume.
func (s *source) copy(q *request, to vfs.File, at int64, part span) error {
	if s.o.rec.Folder {
		return nil
	}
	from, err := s.from.b.fs.Open(q.ctx, s.from.cred, s.o.attr.Ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }() // it is only read
	if s.from.b.volume == q.b.volume {
		if err := copyRange(q.ctx, from, part, to, at); err != nil {
			return err
		}
		return s.still(q.ctx, from)
	}
	buf := make([]byte, readPiece)
	for part.n > 0 {
		n, err := from.ReadAt(q.ctx, buf[:min(int64(len(buf)), part.n)], part.off)
		if err == nil && n == 0 {
			err = io.ErrUnexpectedEOF
		}
		if err == nil {
			_, err = to.WriteAt(q.ctx, buf[:n], at)
		}
		if err != nil {
			return err
		}
		part.off, part.n, at = part.off+int64(n), part.n-int64(n), at+int64(n)
	}
	return s.still(q.ctx, from)
}

func copyRange(ctx context.Context, from vfs.File, part span, to vfs.File, at int64) error {
	for part.n > 0 {
		n, err := from.CopyRange(ctx, part.off, to, at, part.n)
		if err != nil {
			return err
		}
		if n == 0 {
			return refuse("InternalError", "The copy source was truncated during the copy")
		}
		part.off, part.n, at = part.off+n, part.n-n, at+n
	}
	return nil
}

// copiedSpan is the part of a source that the header x-amz-copy-source-range names.
func (q *request) copiedSpan(s *source) (span, error) {
	text := q.r.Header.Get("X-Amz-Copy-Source-Range")
	if text == "" {
		return span{0, s.o.size()}, nil
	}
	rest, ok := strings.CutPrefix(text, "bytes=")
	from, to, _ := strings.Cut(rest, "-")
	first, err := strconv.ParseInt(from, 10, 64)
	last, err2 := strconv.ParseInt(to, 10, 64)
	if !ok || errors.Join(err, err2) != nil || first > last || first < 0 {
		return span{}, refuse("InvalidArgument", "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the zero-based offsets of the first and last bytes to copy")
	}
	if last >= s.o.size() {
		return span{}, refuse("InvalidRange", "Range specified is not valid for source object of size: %d", s.o.size())
	}
	return span{first, last - first + 1}, nil
}
