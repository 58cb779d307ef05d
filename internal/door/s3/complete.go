package s3

import (
	"crypto/md5" // entity tags are made of it
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// storedParts lists the first limit parts of u whose numbers are greater than after.
func (q *request) storedParts(u *upload, after, limit int) ([]keyspace.Part, error) {
	list, err := q.keys().Parts(q.ctx, u.dir, after, limit)
	for i := range list {
		decryptChecksums(&list[i].Record, u.Record.sseKey)
	}
	return list, err
}

// completedPart is an entry of a CompleteMultipartUpload request.
type completedPart struct {
	PartNumber int
	ETag       string
	Sums       []anyElement `xml:",any"`
}

type anyElement struct {
	XMLName xml.Name
	Text    string `xml:",chardata"`
}

// completeUpload implements CompleteMultipartUpload. The object shares the extents of its parts and is durable before
// they are removed.
func (q *request) completeUpload() error {
	var in struct {
		XMLName xml.Name                   `xml:"CompleteMultipartUpload"`
		Part    boundedList[completedPart] `xml:"Part"`
	}
	if err := q.readXML(&in); err != nil {
		return err
	}
	done, err := q.lockUpload(q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	defer done()
	u, err := q.openUpload()
	if err != nil {
		return q.replyIfCompleted(in.Part, err)
	}
	chosen, err := q.selectParts(u, in.Part)
	if err != nil {
		return q.replyIfCompleted(in.Part, err)
	}
	rec := u.Record
	rec.UploadID = q.query.Get("uploadId")
	header, err := u.encryptionHeader(q.r.Header, &rec, chosen)
	if err != nil {
		return err
	}
	if err := combineRecords(&rec, u, chosen); err != nil {
		return err
	}
	if err := u.verifyChecksums(q.r.Header, chosen); err != nil {
		return err
	}
	if want := q.r.Header.Get("X-Amz-Mp-Object-Size"); want != "" && want != itoa(objectmeta.TotalSize(rec.Parts)) {
		return apiErrorf("InvalidRequest", "The provided 'x-amz-mp-object-size' header value does not match what was computed.")
	}
	for name, value := range u.Conditions {
		if q.r.Header.Get(name) == "" {
			q.r.Header.Set(name, value)
		}
	}
	t, err := q.resolveForWrite()
	if err != nil {
		return err
	}
	if q.retention, err = u.retention(); err != nil {
		return err
	}
	q.early.allowed = true
	_, err = q.putViaTempFile(t, &rec, func(f vfs.File) error {
		if err := q.reserveRecord(f, &rec); err != nil {
			return err
		}
		return q.concatParts(f, header, chosen)
	}, nil)
	if err == nil {
		detached := *q
		detached.ctx = q.detachedCtx() // a half-removed upload is useless to a client that retries
		version := ""
		if rec.Version != "" {
			version = objectmeta.VersionID(rec.Version)
		}
		err = keepAliveDuring(q, &rec, version, func() error { return detached.dropUpload(u) })
	}
	if err != nil {
		return err
	}
	return q.replyCompleted(&rec)
}

// lockUpload serializes the completion and abortion of an upload. Otherwise a slow duplicate completion could overwrite
// a newer object.
func (q *request) lockUpload(id string) (done func(), err error) {
	return q.locks.LockContext(q.ctx, "upload/"+id)
}

// replyIfCompleted handles a retry after a lost response. It succeeds if the current object came from this upload
// and these parts, and returns missing otherwise. The same parts in another upload may have had another lock or metadata.
func (q *request) replyIfCompleted(parts []completedPart, missing error) error {
	if code := toAPIError(missing).Code; code != "NoSuchUpload" && code != "InvalidPart" || len(parts) == 0 {
		return missing
	}
	etagHash := md5.New()
	for _, p := range parts {
		raw, err := hex.DecodeString(strings.Trim(p.ETag, `"`))
		if err != nil {
			return missing
		}
		etagHash.Write(raw)
	}
	o, err := q.keys().Find(q.ctx, q.key)
	if err != nil || o.ETag() != hex.EncodeToString(etagHash.Sum(nil))+"-"+strconv.Itoa(len(parts)) {
		return missing
	}
	if id := o.Record.UploadID; id == "" || id != q.query.Get("uploadId") {
		return missing
	}
	decryptChecksums(&o.Record, nil)
	return q.replyCompleted(&record{Record: o.Record})
}

func (q *request) replyCompleted(rec *record) error {
	rec.setEncryptionHeaders(q.w.Header())
	q.setNewVersionHeader(rec)
	out := struct {
		XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUploadResult"`
		Location string
		Bucket   string
		Key      string
		ETag     string
		Sum      *objectmeta.Checksum
		Kind     string `xml:"ChecksumType,omitempty"`
	}{Location: q.absoluteURL(q.r.URL.EscapedPath()), Bucket: q.bucket.name, Key: q.key, ETag: `"` + rec.ETag + `"`, Sum: rec.Sum}
	if rec.Sum != nil {
		out.Kind = rec.Sum.Type(true)
	}
	return q.replyXML(http.StatusOK, out)
}

// selectParts returns the stored parts that the client lists, after checking their order, ETags, checksums and sizes.
func (q *request) selectParts(u *upload, wanted []completedPart) ([]keyspace.Part, error) {
	if len(wanted) == 0 {
		return nil, errMalformedXML("it names no part")
	}
	stored, err := q.storedParts(u, 0, objectmeta.MaxParts)
	if err != nil {
		return nil, err
	}
	byNumber := map[int]keyspace.Part{}
	for _, p := range stored {
		byNumber[p.Number] = p
	}
	var chosen []keyspace.Part
	for i, w := range wanted {
		if i > 0 && w.PartNumber <= wanted[i-1].PartNumber {
			return nil, apiErrorf("InvalidPartOrder",
				"The list of parts was not in ascending order. The parts list must be specified in order by part number.")
		}
		p, ok := byNumber[w.PartNumber]
		if !ok || strings.Trim(w.ETag, `"`) != p.Record.ETag || !w.matchesChecksums(&p.Record) {
			return nil, apiErrorf("InvalidPart", "One or more of the specified parts could not be found. "+
				"The part may not have been uploaded, or the specified entity tag may not match the part's entity tag: part %d", w.PartNumber)
		}
		if err := w.checkVerifiable(u, &p.Record); err != nil {
			return nil, err
		}
		if i < len(wanted)-1 && p.Size() < minPartBytes {
			return nil, apiErrorf("EntityTooSmall",
				"Your proposed upload is smaller than the minimum allowed size: part %d has %d bytes, and all but the last have at least %d",
				w.PartNumber, p.Size(), minPartBytes)
		}
		chosen = append(chosen, p)
	}
	return chosen, nil
}

// matchesChecksums reports whether rec agrees with the checksums that the client listed.
func (p *completedPart) matchesChecksums(rec *objectmeta.Record) bool {
	for _, s := range p.Sums {
		name, ok := strings.CutPrefix(s.XMLName.Local, "Checksum")
		if stored := rec.Checksum(checksum.Parse(name)); ok && stored != nil && strings.TrimSpace(s.Text) != stored.Value {
			return false
		}
	}
	return true
}

// checkVerifiable rejects a listed checksum that the stored part rec has no counterpart for.
func (p *completedPart) checkVerifiable(u *upload, rec *objectmeta.Record) error {
	for _, s := range p.Sums {
		name, ok := strings.CutPrefix(s.XMLName.Local, "Checksum")
		if !ok || strings.TrimSpace(s.Text) == "" || rec.Checksum(checksum.Parse(name)) != nil {
			continue
		}
		if u.lacksKey() {
			return errKeyRequired("upload has checksums, and")
		}
		return apiErrorf("InvalidRequest", "Part %d was uploaded without a %s checksum: send that with the part", p.PartNumber, name)
	}
	return nil
}

// verifyChecksums compares the object's checksums in the headers of a completion with those of the parts. It
// rejects a checksum that cannot be derived from them.
func (u *upload) verifyChecksums(h http.Header, chosen []keyspace.Part) error {
	kind := h.Get("X-Amz-Checksum-Type")
	if kind != "" && u.Algorithm != "" && !u.AnyChecksum && u.FullObject != (kind == "FULL_OBJECT") {
		return apiErrorf("BadDigest", "The checksum type %s is not the one that the upload was created with.", kind)
	}
	for _, algorithm := range checksum.All() {
		want := h.Get(algorithm.Header())
		if want == "" {
			continue
		}
		parts := make([]objectmeta.Part, len(chosen))
		for i := range chosen {
			parts[i] = objectmeta.Part{Size: chosen[i].Size(), Sum: chosen[i].Record.Checksum(algorithm)}
			if parts[i].Sum == nil {
				return apiErrorf("InvalidRequest", "The %s checksum cannot be verified: name that algorithm in CreateMultipartUpload", algorithm)
			}
		}
		types := []bool{u.FullObject}
		if algorithm != u.Algorithm { // the upload has no type for it, and a match of either proves the content
			types = []bool{false, algorithm.Linear()}
		}
		matched := false
		for _, fullObject := range types {
			sum, err := (&upload{Algorithm: algorithm, FullObject: fullObject}).combineChecksums(parts)
			if err != nil {
				return err
			}
			matched = matched || sum.Matches(want)
		}
		if !matched {
			return apiErrorf("BadDigest", "The %s you specified did not match the calculated checksum.", algorithm)
		}
	}
	return nil
}

// combineRecords sets the ETag, checksum and part list of rec from the parts.
func combineRecords(rec *record, u *upload, parts []keyspace.Part) (err error) {
	etagHash := md5.New()
	for i, p := range parts {
		raw, err := hex.DecodeString(p.Record.ETag)
		if err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read the tag of a part")
		}
		etagHash.Write(raw)
		part := objectmeta.Part{Size: p.Size(), Sum: p.Record.Checksum(u.Algorithm)}
		if p.Number != i+1 {
			part.Number = p.Number
		}
		rec.Parts = append(rec.Parts, part)
	}
	rec.ETag = hex.EncodeToString(etagHash.Sum(nil)) + "-" + strconv.Itoa(len(parts))
	rec.Sum, err = u.combineChecksums(rec.Parts)
	rec.Parts = objectmeta.PackParts(rec.Parts)
	return err
}

// combineChecksums computes the object's checksum. It returns nil if any part lacks one.
func (u *upload) combineChecksums(parts []objectmeta.Part) (*objectmeta.Checksum, error) {
	var all, whole []byte
	for i, p := range parts {
		if p.Sum == nil {
			return nil, nil
		}
		sum, err := base64.StdEncoding.DecodeString(p.Sum.Value)
		if err != nil {
			return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the checksum of a part")
		}
		switch {
		case !u.FullObject:
			all = append(all, sum...)
		case i == 0:
			whole = sum
		default:
			whole = u.Algorithm.Combine(whole, sum, p.Size)
		}
	}
	if u.FullObject {
		return &objectmeta.Checksum{Algorithm: u.Algorithm, FullObject: true, Value: checksum.Text(whole)}, nil
	}
	h := u.Algorithm.New()
	h.Write(all)
	return &objectmeta.Checksum{Algorithm: u.Algorithm, Value: checksum.Text(h.Sum(nil)) + "-" + strconv.Itoa(len(parts))}, nil
}

// recordSlack bounds the bytes that the attribute name, stamp and version add to a stored record.
const recordSlack = 128

// reserveRecord charges a large record to the quotas in advance. After concatParts the data briefly counts twice, and a
// quota might reject the record.
func (q *request) reserveRecord(f vfs.File, rec *record) error {
	stored, err := rec.forStorage()
	if err != nil {
		return err
	}
	text, err := stored.JSON()
	n := len(text) + recordSlack
	if err != nil || int64(n) <= fsapi.FreeAttrBytes(objectmeta.TotalSize(rec.Parts)) {
		return err
	}
	return q.bucket.fs.Setxattr(q.ctx, q.serverCred, f.Ino(), vfs.ObjectXattr, make([]byte, min(n, fsapi.MaxXattr)), 0)
}

// concatParts writes header, which may be empty, and then clones the parts into f. Only the header needs free quota.
func (q *request) concatParts(f vfs.File, header []byte, parts []keyspace.Part) error {
	at := int64(len(header))
	if at > 0 {
		if _, err := f.WriteAt(q.ctx, header, 0); err != nil {
			return err
		}
	}
	for _, p := range parts {
		from, err := q.bucket.fs.Open(q.ctx, q.serverCred, p.Attr.Ino, vfs.OpenRead|vfs.OpenSuperseded)
		if isStale(err) {
			return apiErrorf("InvalidPart", "Part %d was uploaded again while the upload was completed", p.Number)
		}
		if err != nil {
			return err
		}
		err = vfs.CopyContent(q.ctx, from, 0, f, at, p.Attr.Size)
		if err = errors.Join(err, from.Close()); err != nil {
			return err
		}
		at += p.Attr.Size
	}
	return nil
}

// hashRange reads a range of the source, sets the ETag and checksum of rec, and copies the plaintext to also.
func (s *copySource) hashRange(q *request, part byteRange, kind checksum.Algorithm, rec *record, also io.Writer) error {
	tag := md5.New()
	to := io.MultiWriter(tag, also)
	var sum hash.Hash
	if kind != "" {
		sum = kind.New()
		to = io.MultiWriter(tag, sum, also)
	}
	if !s.object.Record.IsFolder { // a folder object has no file
		if err := s.copyPlaintext(q, part, to); err != nil {
			return err
		}
	}
	rec.setETag(tag.Sum(nil))
	if kind != "" {
		rec.Sum = &objectmeta.Checksum{Algorithm: kind, Value: checksum.Text(sum.Sum(nil))}
	}
	return nil
}

func (s *copySource) copyPlaintext(q *request, part byteRange, to io.Writer) error {
	f := s.object.plaintext(part)
	buf := make([]byte, min(readSize, max(part.n, 1)))
	for part.n > 0 {
		n, err := f.ReadAt(q.ctx, buf[:min(int64(len(buf)), part.n)], part.off)
		if err != nil {
			return err
		}
		if n == 0 {
			return vfs.ErrChanged
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return err
		}
		part.off, part.n = part.off+int64(n), part.n-int64(n)
	}
	return nil
}
