package s3

import (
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

// copySource calls use with one version of what the header x-amz-copy-source names, if it may be
// read and is as the request wants it. use is called again if that version is lost meanwhile.
func (q *request) copySource(use func(*source) error) error {
	text := q.r.Header.Get("X-Amz-Copy-Source")
	path, query, _ := strings.Cut(text, "?")
	path, err := url.PathUnescape(path)
	values, err2 := url.ParseQuery(query)
	bucket, key, ok := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if err != nil || err2 != nil || !ok || bucket == "" || key == "" {
		return refuse("InvalidArgument", "Copy Source must mention the source bucket and key: sourcebucket/sourcekey")
	}
	from := *q
	from.bucketName, from.key, from.query = bucket, key, values
	if from.b, err = q.openBucket(bucket); err != nil {
		return err
	}
	if want := q.r.Header.Get("X-Amz-Source-Expected-Bucket-Owner"); want != "" && want != ownerOf(q.ownerOf(from.b)).ID {
		return refuse("AccessDenied", "The bucket %s is not owned by %s", bucket, want)
	}
	attempts := 0
	return readObject(&from, "s3:GetObject", func(o *object) error {
		secret, err := sourceKeyOf(q.r)
		if err == nil {
			err = o.unlock(&from, secret)
		}
		if err != nil {
			return err
		}
		c := conditionsOf(q.r.Header, "X-Amz-Copy-Source-")
		if err := c.check(o); err != nil {
			return failed("x-amz-copy-source-if-") // also where a read would answer "not modified"
		}
		// use opens the source as late as it can, so that the copy is recent. Frequent uploads must not starve it.
		if attempts++; attempts > 1 {
			if err := o.open(q.ctx, &from); err != nil {
				return err
			}
		}
		return use(&source{from: &from, o: o})
	})
}

func (q *request) copyObject() error { return q.copySource(q.copyOnce) }

// copyOnce makes an object of another one, whose bytes it shares.
func (q *request) copyOnce(s *source) error {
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
		if err := s.o.open(q.ctx, s.from); err != nil {
			return err
		}
		if !s.sameKey(rec) {
			return s.recrypt(q, f, rec)
		}
		if rec.key != nil { // the copy shares the ciphertext
			rec.key, rec.SSE = s.o.rec.key, s.o.rec.SSE
		}
		if err := vfs.CopyContent(q.ctx, s.o.content, 0, f, 0, s.o.attr.Size); err != nil {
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
