package s3

import (
	"crypto/md5" //nolint:gosec // entity tags are made of it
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
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// storedPart is an uploaded part.
type storedPart struct {
	number int
	attr   fsapi.Attr
	rec    record
}

// size returns the part's plaintext size in bytes.
func (p *storedPart) size() int64 { return p.rec.size(&p.attr) }

// storedParts lists the parts of u whose numbers are greater than after.
func (q *request) storedParts(u *upload, after int) (list []storedPart, err error) {
	h, err := q.b.fs.OpenDir(q.ctx, q.root, u.dir.Ino)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(q.ctx, partName(after), objectXattr, func(e fsapi.Dirent, v []byte) bool {
		n, err := strconv.Atoi(e.Name)
		if rec := readRecord(v); err == nil && rec.describes(&e.Attr) { // a part modified through another door must be uploaded again
			if rec.isSSEC() {
				rec.decryptSums(u.Record.key)
			}
			list = append(list, storedPart{n, e.Attr, rec})
		}
		return true
	})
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
	header, err := u.encryptionHeader(q.r.Header, &rec, chosen)
	if err != nil {
		return err
	}
	if err := combineRecords(&rec, u, chosen); err != nil {
		return err
	}
	if want := q.r.Header.Get(u.Sum.Header()); rec.Sum != nil && want != "" && !rec.Sum.matches(want) {
		return apiErrorf("BadDigest", "The %s you specified did not match the calculated checksum.", u.Sum)
	}
	if want := q.r.Header.Get("X-Amz-Mp-Object-Size"); want != "" && want != itoa(mergeParts(rec.Parts)[0].Size) {
		return apiErrorf("InvalidRequest", "The provided 'x-amz-mp-object-size' header value does not match what was computed.")
	}
	t, err := q.resolveTarget(q.key)
	if err == nil {
		err = checkWrite(q.r.Header, t.current)
	}
	if err != nil {
		return err
	}
	if q.retention, err = u.retention(); err != nil {
		return err
	}
	_, err = q.putViaTempFile(t, &rec, func(f vfs.File) error {
		if err := q.reserveRecord(f, &rec); err != nil {
			return err
		}
		return q.concatParts(f, header, chosen)
	}, nil)
	if err == nil {
		detached := *q
		detached.ctx = q.detachedCtx() // a half-removed upload is useless to a client that retries
		err = detached.dropUpload(u)
	}
	if err != nil {
		return err
	}
	return q.replyCompleted(&rec)
}

// matches compares s with a client's checksum, which may omit the part count.
func (s *sumRecord) matches(sent string) bool {
	digest, _, _ := strings.Cut(s.Value, "-") // Base64 has no hyphen
	return sent == s.Value || sent == digest
}

// lockUpload serializes the completion and abortion of an upload. Otherwise a slow duplicate completion could overwrite
// a newer object.
func (q *request) lockUpload(id string) (done func(), err error) {
	return q.locks.LockContext(q.ctx, "upload/"+id)
}

// replyIfCompleted handles a retry after a lost response. It succeeds if the current object consists of the same parts,
// and returns missing otherwise.
func (q *request) replyIfCompleted(parts []completedPart, missing error) error {
	if code := toAPIError(missing).Code; code != "NoSuchUpload" && code != "InvalidPart" || len(parts) == 0 {
		return missing
	}
	tags := md5.New() //nolint:gosec // as above
	for _, p := range parts {
		raw, err := hex.DecodeString(strings.Trim(p.ETag, `"`))
		if err != nil {
			return missing
		}
		tags.Write(raw)
	}
	o, err := q.findCurrent(q.key)
	if err != nil || o.rec.etag(&o.attr) != hex.EncodeToString(tags.Sum(nil))+"-"+strconv.Itoa(len(parts)) {
		return missing
	}
	if o.rec.isSSEC() {
		o.rec.decryptSums(nil)
	}
	return q.replyCompleted(&o.rec)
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
		Sum      *sumRecord
		Kind     string `xml:"ChecksumType,omitempty"`
	}{Location: q.absoluteURL(q.r.URL.EscapedPath()), Bucket: q.b.name, Key: q.key, ETag: `"` + rec.ETag + `"`, Sum: rec.Sum}
	if rec.Sum != nil {
		out.Kind = rec.Sum.checksumType(true)
	}
	return q.replyXML(http.StatusOK, out)
}

// selectParts returns the stored parts that the client lists, after checking their order, ETags, checksums and sizes.
func (q *request) selectParts(u *upload, wanted []completedPart) ([]storedPart, error) {
	if len(wanted) == 0 {
		return nil, apiErrorf("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema: it names no part")
	}
	stored, err := q.storedParts(u, 0)
	if err != nil {
		return nil, err
	}
	byNumber := map[int]storedPart{}
	for _, p := range stored {
		byNumber[p.number] = p
	}
	var chosen []storedPart
	for i, w := range wanted {
		if i > 0 && w.PartNumber <= wanted[i-1].PartNumber {
			return nil, apiErrorf("InvalidPartOrder", "The list of parts was not in ascending order. The parts list must be specified in order by part number.")
		}
		p, ok := byNumber[w.PartNumber]
		if !ok || strings.Trim(w.ETag, `"`) != p.rec.ETag || !w.hasSum(&p.rec) {
			return nil, apiErrorf("InvalidPart", "One or more of the specified parts could not be found. The part may not have been uploaded, or the specified entity tag may not match the part's entity tag: part %d", w.PartNumber)
		}
		if i < len(wanted)-1 && p.size() < minPart {
			return nil, apiErrorf("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size: part %d has %d bytes, and all but the last have at least %d", w.PartNumber, p.size(), minPart)
		}
		chosen = append(chosen, p)
	}
	return chosen, nil
}

// hasSum reports whether rec agrees with the checksums that the client listed.
func (w *completedPart) hasSum(rec *record) bool {
	for _, s := range w.Sums {
		name, ok := strings.CutPrefix(s.XMLName.Local, "Checksum")
		if stored := rec.sum(checksum.Parse(name)); ok && stored != nil && strings.TrimSpace(s.Text) != stored.Value {
			return false
		}
	}
	return true
}

// combineRecords sets the ETag, checksum and part list of rec from the parts.
func combineRecords(rec *record, u *upload, parts []storedPart) (err error) {
	tags := md5.New() //nolint:gosec // as above
	for i, p := range parts {
		raw, err := hex.DecodeString(p.rec.ETag)
		if err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read the tag of a part")
		}
		tags.Write(raw)
		part := partRecord{Size: p.size(), Sum: p.rec.sum(u.Sum)}
		if p.number != i+1 {
			part.Number = p.number
		}
		rec.Parts = append(rec.Parts, part)
	}
	rec.ETag = hex.EncodeToString(tags.Sum(nil)) + "-" + strconv.Itoa(len(parts))
	rec.Sum, err = u.combineChecksums(rec.Parts)
	rec.Parts = packParts(rec.Parts)
	return err
}

// combineChecksums computes the object's checksum. It returns nil if any part lacks one.
func (u *upload) combineChecksums(parts []partRecord) (*sumRecord, error) {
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
			whole = u.Sum.Combine(whole, sum, p.Size)
		}
	}
	if u.FullObject {
		return &sumRecord{Kind: u.Sum, Whole: true, Value: checksum.Text(whole)}, nil
	}
	h := u.Sum.New()
	h.Write(all)
	return &sumRecord{Kind: u.Sum, Value: checksum.Text(h.Sum(nil)) + "-" + strconv.Itoa(len(parts))}, nil
}

// recordSlack bounds the bytes that the attribute name, stamp and version add to a stored record.
const recordSlack = 128

// reserveRecord charges a large record to the quotas in advance. After concatParts the data briefly counts twice, and a
// quota might reject the record.
func (q *request) reserveRecord(f vfs.File, rec *record) error {
	text, err := rec.encode()
	n := len(text) + recordSlack
	if err != nil || int64(n) <= fsapi.FreeAttrBytes(mergeParts(rec.Parts)[0].Size) {
		return err
	}
	return q.b.fs.Setxattr(q.ctx, q.root, f.Ino(), objectXattr, make([]byte, min(n, fsapi.MaxXattr)), 0)
}

// concatParts writes header, which may be empty, and then clones the parts into f. Only the header needs free quota.
func (q *request) concatParts(f vfs.File, header []byte, parts []storedPart) error {
	at := int64(len(header))
	if at > 0 {
		if _, err := f.WriteAt(q.ctx, header, 0); err != nil {
			return err
		}
	}
	for _, p := range parts {
		from, err := q.b.fs.Open(q.ctx, q.root, p.attr.Ino, vfs.OpenRead|vfs.OpenSuperseded)
		if isStale(err) {
			return apiErrorf("InvalidPart", "Part %d was uploaded again while the upload was completed", p.number)
		}
		if err != nil {
			return err
		}
		err = vfs.CopyContent(q.ctx, from, 0, f, at, p.attr.Size)
		if err = errors.Join(err, from.Close()); err != nil {
			return err
		}
		at += p.attr.Size
	}
	return nil
}

// hashRange reads a range of the source, sets the ETag and checksum of rec, and copies the plaintext to also.
func (s *copySource) hashRange(q *request, part byteRange, kind checksum.Algorithm, rec *record, also io.Writer) error {
	tag := md5.New() //nolint:gosec // as above
	to := io.MultiWriter(tag, also)
	var sum hash.Hash
	if kind != "" {
		sum = kind.New()
		to = io.MultiWriter(tag, sum, also)
	}
	if !s.o.rec.Folder { // which has no file
		if err := s.copyPlaintext(q, part, to); err != nil {
			return err
		}
	}
	rec.setETag(tag.Sum(nil))
	if kind != "" {
		rec.Sum = &sumRecord{Kind: kind, Value: checksum.Text(sum.Sum(nil))}
	}
	return nil
}

func (s *copySource) copyPlaintext(q *request, part byteRange, to io.Writer) error {
	f := s.o.plaintext(part)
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
