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
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// copySource is the object that a copy reads.
type copySource struct {
	from   *request // for the bucket and key of the source
	object *objectReader
}

// withCopySource authorizes the object named by x-amz-copy-source, checks its preconditions and calls use. It calls use
// again if the object is replaced during the copy.
func (q *request) withCopySource(use func(*copySource) error) error {
	text := q.r.Header.Get("X-Amz-Copy-Source")
	path, query, _ := strings.Cut(text, "?")
	path, err := url.PathUnescape(path)
	values, err2 := url.ParseQuery(query)
	bucket, key, ok := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if err != nil || err2 != nil || !ok || bucket == "" || key == "" {
		return apiErrorf("InvalidArgument", "Copy Source must mention the source bucket and key: sourcebucket/sourcekey")
	}
	from := *q
	from.bucketName, from.key, from.query = bucket, key, values
	if from.bucket, err = q.openBucket(q.ctx, bucket); err != nil {
		return err
	}
	if err := checkExpectedOwner(q, from.bucket, "X-Amz-Source-Expected-Bucket-Owner"); err != nil {
		return err
	}
	attempts := 0
	q.early.allowed = true
	return readObject(&from, "s3:GetObject", func(o *objectReader) error {
		secret, err := sourceKeyOf(q.r)
		if err == nil {
			err = o.applyCustomerKey(&from, secret)
		}
		if err != nil {
			return err
		}
		c := parsePreconditions(q.r.Header, "X-Amz-Copy-Source-")
		if err := c.check(o); err != nil {
			return errPrecondition("x-amz-copy-source-if-") // even if a GET would return 304
		}
		// Normally use opens the source as late as possible, so that the copy is recent. A retry opens it at once, so
		// that frequent overwrites cannot starve the copy.
		if attempts++; attempts > 1 {
			if err := o.open(q.ctx, &from); err != nil {
				return err
			}
		}
		if from.mayShowID(o.Object) {
			q.w.Header().Set("X-Amz-Copy-Source-Version-Id", o.ID)
		}
		return use(&copySource{from: &from, object: o})
	})
}

func (q *request) copyObject() error {
	q.early.abortOnError = true
	return q.withCopySource(q.copyOnce)
}

// copyOnce is one attempt of CopyObject.
func (q *request) copyOnce(s *copySource) error {
	rec, err := q.copiedRecord(s)
	if err != nil {
		return err
	}
	if err := q.authorizeWith("s3:PutObject", q.key, requestTags(rec.Tags), false); err != nil {
		return err
	}
	if q.retention, err = q.requestedRetention(); err != nil {
		return err
	}
	t, err := q.resolveForWrite()
	if err != nil {
		return err
	}
	a, err := q.putCopy(t, s, &rec)
	if err != nil {
		return err
	}
	rec.setEncryptionHeaders(q.w.Header())
	q.setNewVersionHeader(&rec)
	out := newCopyResult("CopyObjectResult", &rec, a.Mtime)
	if rec.Sum != nil {
		out.Kind = rec.Sum.Type(len(rec.Parts) > 0)
	}
	return q.replyXML(http.StatusOK, out)
}

// putCopy stores the source at t. The copy shares the source's extents unless the SSE-C key changes.
func (q *request) putCopy(t *keyspace.Target, s *copySource, rec *record) (fsapi.Attr, error) {
	whole := byteRange{0, s.object.Size()}
	if s.object.Record.IsFolder { // a folder object has no file
		if err := s.addRequestedChecksum(q, whole, rec); err != nil {
			return fsapi.Attr{}, err
		}
		return q.storeBytes(t, rec, nil)
	}
	return q.putViaTempFile(t, rec, func(f vfs.File) error {
		if err := s.object.open(q.ctx, s.from); err != nil {
			return err
		}
		if !s.sameKey(rec) {
			rec.rekeyed = s.rekeys(q, rec)
			return s.reencrypt(q, f, rec)
		}
		if rec.sseKey != nil { // the copy shares the ciphertext
			rec.sseKey, rec.SSE = s.object.sseKey, s.object.Record.SSE
		}
		if err := vfs.CopyContent(q.ctx, s.object.content, 0, f, 0, s.object.Attr.Size); err != nil {
			return err
		}
		return s.addRequestedChecksum(q, whole, rec)
	}, nil)
}

// addRequestedChecksum sets the checksum that the request names. It reads the source only if rec lacks that checksum.
func (s *copySource) addRequestedChecksum(q *request, whole byteRange, rec *record) error {
	requested := q.r.Header.Get("X-Amz-Checksum-Algorithm")
	if requested == "" {
		return nil
	}
	kind := checksum.Parse(requested)
	if kind == "" {
		return errUnknownChecksum()
	}
	if rec.Sum != nil && rec.Sum.Algorithm == kind && rec.Sum.Type(len(rec.Parts) > 0) == "FULL_OBJECT" {
		return nil
	}
	var read record
	if err := s.hashRange(q, whole, kind, &read, io.Discard); err != nil {
		return err
	}
	rec.Sum = read.Sum
	rec.Sum.FullObject = true
	return nil
}

type copyResult struct {
	XMLName      xml.Name
	LastModified string
	ETag         string
	Sum          *objectmeta.Checksum
	Kind         string `xml:"ChecksumType,omitempty"`
}

func newCopyResult(name string, rec *record, at time.Time) copyResult {
	return copyResult{XMLName: xml.Name{Space: namespace, Local: name}, LastModified: xmlTime(at), ETag: `"` + rec.ETag + `"`, Sum: rec.Sum}
}

// copiedRecord builds the record of a copy from the source and the request's directives.
func (q *request) copiedRecord(s *copySource) (record, error) {
	rec, err := q.recordFromHeaders()
	if err != nil {
		return rec, err
	}
	old := &s.object.Record
	directive, tagging := q.r.Header.Get("X-Amz-Metadata-Directive"), q.r.Header.Get("X-Amz-Tagging-Directive")
	for _, d := range []string{directive, tagging} {
		if d != "" && d != "COPY" && d != "REPLACE" {
			return rec, apiErrorf("InvalidArgument", "Unknown metadata directive: %q; give COPY or REPLACE", d)
		}
	}
	if directive != "REPLACE" {
		redirect := rec.Headers[redirectHeader]
		encrypts := q.r.Header.Get(sseHeader) != "" || rec.sseKey != nil || s.object.sseKey != nil
		same := tagging != "REPLACE" && redirect == "" && rec.Class == old.Class && !encrypts
		if s.from.bucket.name == q.bucket.name && s.object.Key == q.key && same && !s.from.query.Has("versionId") {
			return rec, apiErrorf("InvalidRequest", "This copy request is illegal because it is trying to copy an object to "+
				"itself without changing the object's metadata, storage class, website redirect location or encryption attributes.")
		}
		rec.ContentType, rec.Headers, rec.UserMeta = mediaType(s.object.Object), withRedirect(old.Headers, redirect), old.UserMeta
	}
	if tagging != "REPLACE" {
		rec.Tags = old.Tags
	}
	rec.ETag = old.ETagOf(&s.object.Attr)
	if old.Describes(&s.object.Attr) {
		rec.Sum, rec.Parts = old.Sum, old.Parts
	}
	return rec, nil
}

// copySourceRange parses x-amz-copy-source-range. The default is the whole source.
func (q *request) copySourceRange(s *copySource) (byteRange, error) {
	text := q.r.Header.Get("X-Amz-Copy-Source-Range")
	if text == "" {
		return byteRange{0, s.object.Size()}, nil
	}
	rest, ok := strings.CutPrefix(text, "bytes=")
	from, to, _ := strings.Cut(rest, "-")
	first, err := strconv.ParseInt(from, 10, 64)
	last, err2 := strconv.ParseInt(to, 10, 64)
	if !ok || errors.Join(err, err2) != nil || first > last || first < 0 {
		return byteRange{}, apiErrorf("InvalidArgument",
			"The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the zero-based "+
				"offsets of the first and last bytes to copy")
	}
	if last >= s.object.Size() {
		return byteRange{}, apiErrorf("InvalidRange", "Range specified is not valid for source object of size: %d", s.object.Size())
	}
	return byteRange{first, last - first + 1}, nil
}
