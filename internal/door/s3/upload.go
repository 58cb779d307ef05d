package s3

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// minPartBytes is the minimum size in bytes of every part but the last, as at AWS.
const minPartBytes = 5 << 20

// upload is a multipart upload in progress: a hidden directory with one file per part. Each part is durable before it
// is acknowledged.
type upload struct {
	dir *keyspace.Upload

	Key           string             `json:"key"`
	Owner         string             `json:"owner"`
	Record        record             `json:"record"`
	Algorithm     checksum.Algorithm `json:"sum,omitempty"`   // empty if an earlier release began it: the object gets none
	FullObject    bool               `json:"whole,omitempty"` // the checksum covers the bytes, not the parts' checksums
	AnyChecksum   bool               `json:"free,omitempty"`  // the client chose no algorithm, so parts may use any
	RetentionText string             `json:"retain,omitempty"`
	// RetentionPeriod is set if the retention is the bucket's default, which begins when the upload is completed.
	RetentionPeriod time.Duration `json:"retain_ns,omitempty"`

	// Conditions holds the writeConditions of CreateMultipartUpload, where MinIO's clients send them. They are
	// evaluated at once, and again on completion unless an earlier release serves that.
	Conditions map[string]string `json:"if,omitempty"`

	// PolicyKeys holds further condition keys of CreateMultipartUpload: see allowedAsUpload.
	PolicyKeys map[string]string `json:"keys,omitempty"`

	Encrypted encryptedUpload `json:"encrypted,omitzero"`
}

func (q *request) createUpload() error {
	p, err := keyspace.Locate(q.key)
	if err != nil {
		return err
	}
	u := upload{Key: q.key, Owner: q.user.Account(), PolicyKeys: uploadKeys(q.r.Header)}
	if u.Record, err = q.recordFromHeaders(); err != nil {
		return err
	}
	if err := u.parseChecksumHeaders(q.r.Header); err != nil {
		return err
	}
	retention, err := q.requestedRetention()
	if err != nil {
		return err
	}
	u.RetentionText, u.RetentionPeriod = retention.String(), retention.Period
	if isConditional(q.r.Header) {
		if _, err := q.resolveForWrite(); err != nil {
			return err
		}
		u.Conditions = map[string]string{}
		for name := range strings.FieldsSeq(writeConditions) {
			if value := q.r.Header.Get(name); value != "" {
				u.Conditions[name] = value
			}
		}
	}
	text, err := json.Marshal(u.forStorage())
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode an upload")
	}
	id, err := q.keys().CreateUpload(q.ctx, &p, text)
	if err == nil {
		err = q.syncBucket()
	}
	if err != nil {
		return err
	}
	u.Record.setEncryptionHeaders(q.w.Header())
	if !u.AnyChecksum {
		q.w.Header().Set("X-Amz-Checksum-Algorithm", string(u.Algorithm))
		q.w.Header().Set("X-Amz-Checksum-Type", (&objectmeta.Checksum{FullObject: u.FullObject}).Type(true))
	}
	return q.replyXML(http.StatusOK, struct {
		XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ InitiateMultipartUploadResult"`
		Bucket   string
		Key      string
		UploadID string `xml:"UploadId"`
	}{Bucket: q.bucket.name, Key: q.key, UploadID: id})
}

// parseChecksumHeaders sets the upload's checksum algorithm and type.
func (u *upload) parseChecksumHeaders(h http.Header) error {
	name, kind := h.Get("X-Amz-Checksum-Algorithm"), h.Get("X-Amz-Checksum-Type")
	if name == "" {
		if kind != "" {
			return apiErrorf("InvalidRequest", "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.")
		}
		u.Algorithm, u.FullObject, u.AnyChecksum = defaultChecksum, true, true
		return nil
	}
	if u.Algorithm = checksum.Parse(name); u.Algorithm == "" {
		return errUnknownChecksum()
	}
	u.FullObject = kind == "FULL_OBJECT" || kind == "" && u.Algorithm == checksum.CRC64NVME
	unknownType := kind != "" && kind != "COMPOSITE" && kind != "FULL_OBJECT"
	cannotCombine := u.FullObject && !u.Algorithm.Linear()
	if unknownType || cannotCombine || kind == "COMPOSITE" && u.Algorithm == checksum.CRC64NVME {
		return apiErrorf("InvalidRequest", "The %s checksum type cannot be used with the %s checksum algorithm.", kind, strings.ToLower(name))
	}
	return nil
}

func errUnknownChecksum() error {
	return apiErrorf("InvalidRequest", "Checksum algorithm provided is unsupported. Please try again with any of the valid types: %s",
		checksum.All())
}

// openUpload finds the requested upload and verifies the SSE-C key, if the request has one.
func (q *request) openUpload() (*upload, error) {
	u, err := loadUpload(q, q.query.Get("uploadId"))
	if err == nil && u.Key != q.key {
		err = keyspace.ErrNoSuchUpload
	}
	if err == nil {
		err = u.applyCustomerKey(q.r)
	}
	if err == nil && (q.r.Method == http.MethodPut || q.r.Method == http.MethodPost) {
		err = u.checkRepeatedHeaders(q)
	}
	return u, err
}

// checkRepeatedHeaders rejects a part or a completion that asks for a lock or for encryption that the object will
// not get. Both are fixed when the upload is created, but some clients repeat the headers in every request.
func (u *upload) checkRepeatedHeaders(q *request) error {
	h := q.r.Header
	if algorithm := h.Get(sseHeader); algorithm != "" && !q.opts.IsEncrypted(q.bucket.volume) {
		return checkEncryptionAvailable(q, algorithm, "")
	}
	r, err := u.retention()
	if err != nil {
		return err
	}
	mode := h.Get("X-Amz-Object-Lock-Mode")
	until, _ := time.Parse(time.RFC3339, h.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	otherMode := mode != "" && !strings.EqualFold(mode, string(r.Mode))
	newHold := h.Get("X-Amz-Object-Lock-Legal-Hold") == "ON" && !r.Hold
	if otherMode || newHold || until.Truncate(time.Second).After(r.Until) {
		return apiErrorf("InvalidRequest", "The upload was created without this lock: send the Object Lock headers with CreateMultipartUpload")
	}
	return nil
}

// loadUpload reads the upload with an id, or returns keyspace.ErrNoSuchUpload.
func loadUpload(q *request, id string) (*upload, error) {
	dir, err := q.keys().FindUpload(q.ctx, id)
	if err != nil {
		return nil, err
	}
	return parseUpload(dir)
}

// parseUpload decodes the state that createUpload stored.
func parseUpload(dir *keyspace.Upload) (*upload, error) {
	u := &upload{dir: dir}
	err := json.Unmarshal(dir.State, u)
	u.Key = cmp.Or(u.Key, u.Encrypted.Key)
	return u, fsapi.Wrap(fsapi.Corrupt, err, "read the upload "+dir.ID)
}

func (q *request) partNumber() (int, error) {
	n, err := strconv.Atoi(q.query.Get("partNumber"))
	if err != nil || n < 1 || n > objectmeta.MaxParts {
		return 0, apiErrorf("InvalidArgument", "Part number must be an integer between 1 and %d, inclusive", objectmeta.MaxParts)
	}
	return n, nil
}

// putPart implements UploadPart. It replaces any part with the same number.
func (q *request) putPart() error {
	n, err := q.partNumber()
	if err != nil {
		return err
	}
	u, err := q.openUpload()
	if err != nil {
		return err
	}
	in, err := q.newBody()
	if err != nil {
		return err
	}
	if u.Algorithm != "" && !u.AnyChecksum && in.algorithm != "" && in.algorithm != u.Algorithm {
		return apiErrorf("InvalidRequest", "Checksum Type mismatch occurred, expected checksum Type: %s, actual checksum Type: %s",
			strings.ToLower(string(u.Algorithm)), strings.ToLower(string(in.algorithm)))
	}
	rec, err := u.newPart(in.algorithm != "")
	if err != nil {
		return err
	}
	if u.Algorithm != "" {
		in.requireChecksum(u.Algorithm)
	}
	defer in.finishMD5()
	err = q.storePart(u, n, &rec, func(f vfs.File) error { return q.streamToFile(in, f) }, func() { rec.setDigests(in) })
	if err != nil {
		return err
	}
	u.Record.setEncryptionHeaders(q.w.Header())
	q.w.Header().Set("ETag", `"`+rec.ETag+`"`)
	if rec.Sum != nil {
		q.w.Header().Set(rec.Sum.Algorithm.Header(), rec.Sum.Value)
	}
	return q.replyEmpty(http.StatusOK)
}

// storePart atomically stores the output of fill as part n. See putViaTempFile for fill and synced.
func (q *request) storePart(u *upload, n int, rec *record, fill func(f vfs.File) error, synced func()) error {
	err := q.keys().PutPart(q.ctx, u.dir, n, func(f vfs.File) (*objectmeta.Record, error) {
		if err := rec.encryptPart(q.ctx, f, fill); err != nil {
			return nil, err
		}
		if err := f.Sync(q.ctx, false); err != nil {
			return nil, err
		}
		if synced != nil {
			synced()
		}
		return rec.forStorage()
	})
	if err != nil {
		return err
	}
	return q.syncBucket()
}

// copyPart implements UploadPartCopy.
func (q *request) copyPart() error {
	n, err := q.partNumber()
	if err != nil {
		return err
	}
	u, err := q.openUpload()
	if err != nil {
		return err
	}
	return q.withCopySource(func(s *copySource) error { return q.copyPartOnce(u, n, s) })
}

func (q *request) copyPartOnce(u *upload, n int, s *copySource) error {
	if err := s.object.open(q.ctx, s.from); err != nil { // not in storePart, which takes fsapi.Stale for an aborted upload
		return err
	}
	part, err := q.copySourceRange(s)
	if err != nil {
		return err
	}
	rec, err := u.newPart(false)
	if err != nil {
		return err
	}
	if s.rekeys(q, &rec) {
		rec.EncryptedPart.Rekeyed = true
	}
	fill := func(f vfs.File) error {
		if rec.sseKey != nil || s.object.encrypted != nil {
			return s.hashRange(q, part, u.Algorithm, &rec, &fileWriter{ctx: q.ctx, file: f})
		}
		if err := vfs.CopyContent(q.ctx, s.object.content, part.off, f, 0, part.n); err != nil {
			return err
		}
		return s.hashRange(q, part, u.Algorithm, &rec, io.Discard)
	}
	if err := keepAliveDuring(q, &u.Record, "", func() error { return q.storePart(u, n, &rec, fill, nil) }); err != nil {
		return err
	}
	u.Record.setEncryptionHeaders(q.w.Header())
	return q.replyXML(http.StatusOK, newCopyResult("CopyPartResult", &rec, q.opts.Clock.Now()))
}

// retention returns the retention for the completed object.
func (u *upload) retention() (policy.Retained, error) {
	if u.RetentionText == "" {
		return policy.Retained{}, nil
	}
	r, err := policy.ParseRetained(u.RetentionText)
	r.Period = u.RetentionPeriod
	return r, err
}

func (q *request) abortUpload() error {
	done, err := q.lockUpload(q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	defer done()
	u, err := q.openUpload()
	if err != nil {
		return err
	}
	if err := q.dropUpload(u); err != nil {
		return err
	}
	return q.replyEmpty(http.StatusNoContent)
}

// dropUpload removes an upload with its parts.
func (q *request) dropUpload(u *upload) error {
	if err := q.keys().RemoveUpload(q.ctx, u.dir); err != nil {
		return err
	}
	return q.syncBucket()
}
