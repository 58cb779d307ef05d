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

// uploadXattr says, on the directory of an upload, what is to become of it, as JSON.
const uploadXattr = "user.s3.upload"

// Bounds of uploads in parts, as AWS has them.
const (
	maxParts = 10_000
	minPart  = 5 << 20 // bytes, of all but the last
)

// upload is an object that comes in parts.
type upload struct {
	id   string
	dir  fsapi.Attr
	path string   // from the volume's root
	in   []string // the directory that it is kept in, from the bucket's down

	Key    string             `json:"key"`
	Owner  string             `json:"owner"`
	Record record             `json:"record"`
	Sum    checksum.Algorithm `json:"sum,omitempty"`   // empty: an earlier version began it, and it gets none
	Whole  bool               `json:"whole,omitempty"` // its checksum is of all bytes
	Free   bool               `json:"free,omitempty"`  // the client chose no checksum: parts may come with any
	Retain string             `json:"retain,omitempty"`

	Encrypted encryptedUpload `json:"encrypted,omitzero"`
}

func (q *request) createUpload() error {
	p, err := placeOf(q.key)
	if err != nil {
		return err
	}
	u := upload{id: rand.Text(), Key: q.key, Owner: q.who.Account()}
	if u.Record, err = q.recordOf(); err != nil {
		return err
	}
	if err := u.checksums(q.r.Header); err != nil {
		return err
	}
	locked, err := q.lockAsked()
	if err != nil {
		return err
	}
	u.Retain = locked.String()
	text, err := json.Marshal(u.stored())
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode an upload")
	}
	ops, err := q.placeUpload(u.id, &p, text)
	if err == nil {
		_, err = q.b.fs.Batch(q.ctx, q.root, ops)
	}
	if err == nil {
		err = q.durable()
	}
	if err != nil {
		return err
	}
	u.Record.showEncryption(q.w.Header())
	if !u.Free {
		q.w.Header().Set("X-Amz-Checksum-Algorithm", string(u.Sum))
		q.w.Header().Set("X-Amz-Checksum-Type", (&sumRecord{Whole: u.Whole}).kindOf(true))
	}
	return q.xml(http.StatusOK, struct {
		XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ InitiateMultipartUploadResult"`
		Bucket   string
		Key      string
		UploadID string `xml:"UploadId"`
	}{Bucket: q.b.name, Key: q.key, UploadID: u.id})
}

// checksums reads which checksum the parts will have, and what is made of them.
func (u *upload) checksums(h http.Header) error {
	name, kind := h.Get("X-Amz-Checksum-Algorithm"), h.Get("X-Amz-Checksum-Type")
	if name == "" {
		if kind != "" {
			return refuse("InvalidRequest", "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.")
		}
		u.Sum, u.Whole, u.Free = defaultSum, true, true
		return nil
	}
	if u.Sum = checksum.Parse(name); u.Sum == "" {
		return noAlgorithm()
	}
	u.Whole = kind == "FULL_OBJECT" || kind == "" && u.Sum == checksum.CRC64NVME
	if u.Whole && !u.Sum.Linear() || kind == "COMPOSITE" && u.Sum == checksum.CRC64NVME || kind != "" && kind != "COMPOSITE" && kind != "FULL_OBJECT" {
		return refuse("InvalidRequest", "The %s checksum type cannot be used with the %s checksum algorithm.", kind, strings.ToLower(name))
	}
	return nil
}

func noAlgorithm() error {
	return refuse("InvalidRequest", "Checksum algorithm provided is unsupported. Please try again with any of the valid types: %s", checksum.All())
}

func noUpload() error {
	return refuse("NoSuchUpload", "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.")
}

// openUpload finds the upload that a request names, and checks the client's key if it brings one.
func (q *request) openUpload() (*upload, error) {
	id := q.query.Get("uploadId")
	if id == "" || strings.ContainsAny(id, "/.\x00") {
		return nil, noUpload()
	}
	at, err := q.below([]string{uploadsName, id})
	if err != nil {
		return nil, asNoUpload(err)
	}
	u, err := q.readUpload(id, at)
	if err == nil && u.Key != q.key {
		err = noUpload()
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
	u := &upload{id: id, dir: dir, in: in, path: q.uploadsPath(in) + "/" + id}
	err = json.Unmarshal(text, u)
	u.Key = cmp.Or(u.Key, u.Encrypted.Key)
	return u, fsapi.Wrap(fsapi.Corrupt, err, "read the upload "+id)
}

// partNumber reads the number of a part.
func (q *request) partNumber() (int, error) {
	n, err := strconv.Atoi(q.query.Get("partNumber"))
	if err != nil || n < 1 || n > maxParts {
		return 0, refuse("InvalidArgument", "Part number must be an integer between 1 and %d, inclusive", maxParts)
	}
	return n, nil
}

func partName(n int) string { return fmt.Sprintf("%05d", n) }

// putPart stores a part, which takes the place of one with its number.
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
	if u.Sum != "" && !u.Free && in.kind != "" && in.kind != u.Sum {
		return refuse("InvalidRequest", "Checksum Type mismatch occurred, expected checksum Type: %s, actual checksum Type: %s", strings.ToLower(string(u.Sum)), strings.ToLower(string(in.kind)))
	}
	rec, err := u.newPart(in.kind != "")
	if err != nil {
		return err
	}
	if u.Sum != "" {
		in.need(u.Sum)
	}
	defer in.digest()
	err = q.storePart(u, n, &rec, func(f vfs.File) error { return q.pour(in, f) }, func() { rec.sealed(in) })
	if err != nil {
		return err
	}
	u.Record.showEncryption(q.w.Header())
	q.w.Header().Set("ETag", `"`+rec.ETag+`"`)
	if rec.Sum != nil {
		q.w.Header().Set(rec.Sum.Kind.Header(), rec.Sum.Value)
	}
	return q.empty(http.StatusOK)
}

// storePart makes a part of what fill writes. fill and synced are as for aside.
func (q *request) storePart(u *upload, n int, rec *record, fill func(f vfs.File) error, synced func()) error {
	tmp := tmpPrefix + rand.Text()
	sender := &fsapi.Cred{Uid: q.cred.Uid, Gid: q.cred.Gid, Checked: true, Door: door} // the part counts to the sender's quotas
	_, f, err := q.b.fs.Create(q.ctx, sender, u.dir.Ino, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
			err = noUpload()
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
		if text, err = rec.text(); err == nil {
			path := u.path + "/" + partName(n)
			_, err = q.b.fs.Batch(q.ctx, q.root, []vfs.Op{{Kind: vfs.OpRename, Path: u.path + "/" + tmp, To: path}, {Kind: vfs.OpXattr, Path: path, To: objectXattr, Data: text, Stamped: true}})
		}
	}
	if err != nil {
		_ = q.b.fs.Unlink(q.kept(), q.root, u.dir.Ino, tmp)
		if overtaken(err) { // it was aborted or completed, with all parts
			err = noUpload()
		}
		return err
	}
	return q.durable()
}

// copyPart makes a part of another object.
func (q *request) copyPart() error {
	n, err := q.partNumber()
	if err != nil {
		return err
	}
	u, err := q.openUpload()
	if err != nil {
		return err
	}
	return q.copySource(func(s *source) error { return q.copyPartOnce(u, n, s) })
}

func (q *request) copyPartOnce(u *upload, n int, s *source) error {
	if err := s.o.open(q.ctx, s.from); err != nil { // not in storePart, which takes fsapi.Stale for an aborted upload
		return err
	}
	part, err := q.copiedSpan(s)
	if err != nil {
		return err
	}
	rec, err := u.newPart(false)
	if err != nil {
		return err
	}
	err = q.storePart(u, n, &rec, func(f vfs.File) error {
		if rec.key != nil || s.o.encrypted != nil {
			return s.hash(q, part, u.Sum, &rec, &fileWriter{ctx: q.ctx, file: f})
		}
		if err := vfs.CopyContent(q.ctx, s.o.content, part.off, f, 0, part.n); err != nil {
			return err
		}
		return s.hash(q, part, u.Sum, &rec, io.Discard)
	}, nil)
	if err != nil {
		return err
	}
	if s.from.b.settings.Versioning != "" {
		q.w.Header().Set("X-Amz-Copy-Source-Version-Id", s.o.version())
	}
	u.Record.showEncryption(q.w.Header())
	return q.xml(http.StatusOK, copied("CopyPartResult", &rec, q.o.Clock.Now()))
}

// retained is what the object of an upload is put under.
func (u *upload) retained() (policy.Retained, error) {
	if u.Retain == "" {
		return policy.Retained{}, nil
	}
	return policy.ParseRetained(u.Retain)
}

func (q *request) abortUpload() error {
	done, err := q.endOf(q.query.Get("uploadId"))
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
	return q.empty(http.StatusNoContent)
}

// dropUpload removes an upload with its parts.
func (q *request) dropUpload(u *upload) error {
	for {
		if err := q.clear(u.dir.Ino, true); err != nil && !errors.Is(err, fsapi.Stale) {
			return err
		}
		err := q.removeBelow(slices.Concat(u.in, []string{uploadsName, u.id})...)
		if errors.Is(err, fsapi.NotEmpty) { // a part was on its way
			continue
		}
		if err == nil && len(u.in) > 0 {
			_ = q.removeBelow(slices.Concat(u.in, []string{uploadsName})...) // it stays while it holds other uploads
			err = q.removeBelow(uploadsName, u.id)
		}
		if err != nil {
			return err
		}
		return q.durable()
	}
}
