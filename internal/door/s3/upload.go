package s3

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// uploadXattr holds the JSON of an upload, on its directory.
const uploadXattr = "user.s3.upload"

// Limits on multipart uploads, as at AWS.
const (
	maxParts = 10_000
	minPart  = 5 << 20 // bytes, of all but the last
)

// upload is a multipart upload in progress: a hidden directory with one file per part. Each part is durable before it
// is acknowledged.
type upload struct {
	id     string
	dir    fsapi.Attr
	path   string   // from the volume's root
	parent []string // the directory that contains its uploadsName, relative to the bucket

	Key         string             `json:"key"`
	Owner       string             `json:"owner"`
	Record      record             `json:"record"`
	Sum         checksum.Algorithm `json:"sum,omitempty"`   // empty if an earlier release began it: the object gets none
	FullObject  bool               `json:"whole,omitempty"` // the checksum covers the bytes, not the parts' checksums
	AnyChecksum bool               `json:"free,omitempty"`  // the client chose no algorithm, so parts may use any
	Retain      string             `json:"retain,omitempty"`

	Encrypted encryptedUpload `json:"encrypted,omitzero"`
}

func (q *request) createUpload() error {
	p, err := locateKey(q.key)
	if err != nil {
		return err
	}
	u := upload{id: rand.Text(), Key: q.key, Owner: q.user.Account()}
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
	u.Retain = retention.String()
	text, err := json.Marshal(u.forStorage())
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode an upload")
	}
	ops, err := q.createUploadOps(u.id, &p, text)
	if err == nil {
		_, err = q.b.fs.Batch(q.ctx, q.root, ops)
	}
	if err == nil {
		err = q.syncBucket()
	}
	if err != nil {
		return err
	}
	u.Record.setEncryptionHeaders(q.w.Header())
	if !u.AnyChecksum {
		q.w.Header().Set("X-Amz-Checksum-Algorithm", string(u.Sum))
		q.w.Header().Set("X-Amz-Checksum-Type", (&sumRecord{Whole: u.FullObject}).checksumType(true))
	}
	return q.replyXML(http.StatusOK, struct {
		XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ InitiateMultipartUploadResult"`
		Bucket   string
		Key      string
		UploadID string `xml:"UploadId"`
	}{Bucket: q.b.name, Key: q.key, UploadID: u.id})
}

// parseChecksumHeaders sets the upload's checksum algorithm and type.
func (u *upload) parseChecksumHeaders(h http.Header) error {
	name, kind := h.Get("X-Amz-Checksum-Algorithm"), h.Get("X-Amz-Checksum-Type")
	if name == "" {
		if kind != "" {
			return apiErrorf("InvalidRequest", "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.")
		}
		u.Sum, u.FullObject, u.AnyChecksum = defaultSum, true, true
		return nil
	}
	if u.Sum = checksum.Parse(name); u.Sum == "" {
		return errUnknownChecksum()
	}
	u.FullObject = kind == "FULL_OBJECT" || kind == "" && u.Sum == checksum.CRC64NVME
	if u.FullObject && !u.Sum.Linear() || kind == "COMPOSITE" && u.Sum == checksum.CRC64NVME || kind != "" && kind != "COMPOSITE" && kind != "FULL_OBJECT" {
		return apiErrorf("InvalidRequest", "The %s checksum type cannot be used with the %s checksum algorithm.", kind, strings.ToLower(name))
	}
	return nil
}

func errUnknownChecksum() error {
	return apiErrorf("InvalidRequest", "Checksum algorithm provided is unsupported. Please try again with any of the valid types: %s", checksum.All())
}

func errNoSuchUpload() error {
	return apiErrorf("NoSuchUpload", "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.")
}

// openUpload finds the requested upload and verifies the SSE-C key, if the request has one.
func (q *request) openUpload() (*upload, error) {
	id := q.query.Get("uploadId")
	if id == "" || strings.ContainsAny(id, "/.\x00") {
		return nil, errNoSuchUpload()
	}
	at, err := q.lookupPath([]string{uploadsName, id})
	if err != nil {
		return nil, asNoUpload(err)
	}
	u, err := q.readUpload(id, at)
	if err == nil && u.Key != q.key {
		err = errNoSuchUpload()
	}
	if err == nil {
		err = u.unlock(q.r)
	}
	return u, err
}

// readUpload reads an upload by its entry in the bucket's directory of uploads.
func (q *request) readUpload(id string, dir fsapi.Attr) (*upload, error) {
	var in []string
	text, err := q.b.fs.Getxattr(q.ctx, q.root, dir.Ino, uploadXattr)
	if errors.Is(err, fsapi.NoAttr) {
		if dir, in, err = q.followUpload(id, dir.Ino); err == nil {
			text, err = q.b.fs.Getxattr(q.ctx, q.root, dir.Ino, uploadXattr)
		}
	}
	if err != nil {
		return nil, asNoUpload(err)
	}
	u := &upload{id: id, dir: dir, parent: in, path: q.uploadsPath(in) + "/" + id}
	err = json.Unmarshal(text, u)
	u.Key = cmp.Or(u.Key, u.Encrypted.Key)
	return u, fsapi.Wrap(fsapi.Corrupt, err, "read the upload "+id)
}

func (q *request) partNumber() (int, error) {
	n, err := strconv.Atoi(q.query.Get("partNumber"))
	if err != nil || n < 1 || n > maxParts {
		return 0, apiErrorf("InvalidArgument", "Part number must be an integer between 1 and %d, inclusive", maxParts)
	}
	return n, nil
}

func partName(n int) string { return fmt.Sprintf("%05d", n) }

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
	if u.Sum != "" && !u.AnyChecksum && in.kind != "" && in.kind != u.Sum {
		return apiErrorf("InvalidRequest", "Checksum Type mismatch occurred, expected checksum Type: %s, actual checksum Type: %s", strings.ToLower(string(u.Sum)), strings.ToLower(string(in.kind)))
	}
	rec, err := u.newPart(in.kind != "")
	if err != nil {
		return err
	}
	if u.Sum != "" {
		in.requireChecksum(u.Sum)
	}
	defer in.digest()
	err = q.storePart(u, n, &rec, func(f vfs.File) error { return q.streamToFile(in, f) }, func() { rec.setDigests(in) })
	if err != nil {
		return err
	}
	u.Record.setEncryptionHeaders(q.w.Header())
	q.w.Header().Set("ETag", `"`+rec.ETag+`"`)
	if rec.Sum != nil {
		q.w.Header().Set(rec.Sum.Kind.Header(), rec.Sum.Value)
	}
	return q.replyEmpty(http.StatusOK)
}

// storePart atomically stores the output of fill as part n. See putViaTempFile for fill and synced.
func (q *request) storePart(u *upload, n int, rec *record, fill func(f vfs.File) error, synced func()) error {
	tmp := tmpPrefix + rand.Text()
	sender := &fsapi.Cred{Uid: q.cred.Uid, Gid: q.cred.Gid, Checked: true, Door: fsapi.ParseDoor(door)} // the part counts to the sender's quotas
	_, f, err := q.b.fs.Create(q.ctx, sender, u.dir.Ino, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
			err = errNoSuchUpload()
		}
		return err
	}
	err = rec.encryptPart(q.ctx, f, fill)
	if err == nil {
		err = f.Sync(q.ctx, false)
	}
	if err = errors.Join(err, f.Close()); err == nil {
		if synced != nil {
			synced()
		}
		var text []byte
		if text, err = rec.encode(); err == nil {
			path := u.path + "/" + partName(n)
			_, err = q.b.fs.Batch(q.ctx, q.root, []vfs.Op{{Kind: vfs.OpRename, Path: u.path + "/" + tmp, To: path}, {Kind: vfs.OpXattr, Path: path, To: objectXattr, Data: text, Stamped: true}})
		}
	}
	if err != nil {
		_ = q.b.fs.Unlink(q.detachedCtx(), q.root, u.dir.Ino, tmp)
		if lostRace(err) { // the upload was aborted or completed
			err = errNoSuchUpload()
		}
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
	if err := s.o.open(q.ctx, s.from); err != nil { // not in storePart, which takes fsapi.Stale for an aborted upload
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
	err = q.storePart(u, n, &rec, func(f vfs.File) error {
		if rec.key != nil || s.o.encrypted != nil {
			return s.hashRange(q, part, u.Sum, &rec, &fileWriter{ctx: q.ctx, file: f})
		}
		if err := vfs.CopyContent(q.ctx, s.o.content, part.off, f, 0, part.n); err != nil {
			return err
		}
		return s.hashRange(q, part, u.Sum, &rec, io.Discard)
	}, nil)
	if err != nil {
		return err
	}
	if s.from.b.settings.Versioning != "" {
		q.w.Header().Set("X-Amz-Copy-Source-Version-Id", s.o.versionID())
	}
	u.Record.setEncryptionHeaders(q.w.Header())
	return q.replyXML(http.StatusOK, newCopyResult("CopyPartResult", &rec, q.o.Clock.Now()))
}

// retention returns the retention for the completed object.
func (u *upload) retention() (policy.Retained, error) {
	if u.Retain == "" {
		return policy.Retained{}, nil
	}
	return policy.ParseRetained(u.Retain)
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
	for {
		if err := q.removeLeftovers(u.dir.Ino, true); err != nil && !errors.Is(err, fsapi.Stale) {
			return err
		}
		err := q.removeEmptyDir(slices.Concat(u.parent, []string{uploadsName, u.id})...)
		if errors.Is(err, fsapi.NotEmpty) { // a part arrived concurrently
			continue
		}
		if err == nil && len(u.parent) > 0 {
			_ = q.removeEmptyDir(slices.Concat(u.parent, []string{uploadsName})...) // it stays while it holds other uploads
			err = q.removeEmptyDir(uploadsName, u.id)
		}
		if err != nil {
			return err
		}
		return q.syncBucket()
	}
}
