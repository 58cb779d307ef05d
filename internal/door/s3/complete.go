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

// storedPart is a part that has arrived.
type storedPart struct {
	number int
	attr   fsapi.Attr
	rec    record
}

// size is that of the part as it was sent, in bytes.
func (p *storedPart) size() int64 { return p.rec.size(&p.attr) }

// parts are those of an upload that have arrived, after a number.
func (q *request) parts(u *upload, after int) (list []storedPart, err error) {
	h, err := q.b.fs.OpenDir(q.ctx, q.root, u.dir.Ino)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(q.ctx, partName(after), objectXattr, func(e fsapi.Dirent, v []byte) bool {
		n, err := strconv.Atoi(e.Name)
		if rec := readRecord(v); err == nil && rec.speaksOf(&e.Attr) { // one that another door changed must be sent again
			if rec.marked() {
				rec.reveal(u.Record.key)
			}
			list = append(list, storedPart{n, e.Attr, rec})
		}
		return true
	})
	return list, err
}

// chosenPart is a part as the client names it at the end.
type chosenPart struct {
	PartNumber int
	ETag       string
	Sums       []anyElement `xml:",any"`
}

type anyElement struct {
	XMLName xml.Name
	Text    string `xml:",chardata"`
}

// completeUpload makes the object of its parts, whose bytes it shares.
func (q *request) completeUpload() error {
	var in struct {
		XMLName xml.Name            `xml:"CompleteMultipartUpload"`
		Part    several[chosenPart] `xml:"Part"`
	}
	if err := q.document(&in); err != nil {
		return err
	}
	done, err := q.endOf(q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	defer done()
	u, err := q.openUpload()
	if err != nil {
		return q.again(in.Part, err)
	}
	chosen, err := q.choose(u, in.Part)
	if err != nil {
		return q.again(in.Part, err)
	}
	rec := u.Record
	header, err := u.header(q.r.Header, &rec, chosen)
	if err != nil {
		return err
	}
	if err := join(&rec, u, chosen); err != nil {
		return err
	}
	if want := q.r.Header.Get(u.Sum.Header()); rec.Sum != nil && want != "" && !rec.Sum.is(want) {
		return refuse("BadDigest", "The %s you specified did not match the calculated checksum.", u.Sum)
	}
	if want := q.r.Header.Get("X-Amz-Mp-Object-Size"); want != "" && want != itoa(asOne(rec.Parts)[0].Size) {
		return refuse("InvalidRequest", "The provided 'x-amz-mp-object-size' header value does not match what was computed.")
	}
	t, err := q.aim(q.key)
	if err == nil {
		err = checkWrite(q.r.Header, t.now)
	}
	if err != nil {
		return err
	}
	if q.locked, err = u.retained(); err != nil {
		return err
	}
	_, err = q.aside(t, &rec, func(f vfs.File) error {
		if err := q.reserveRecord(f, &rec); err != nil {
			return err
		}
		return q.joinBytes(f, header, chosen)
	}, nil)
	if err == nil {
		on := *q
		on.ctx = q.kept() // half of the parts would be of no use to a client that tries again
		err = on.dropUpload(u)
	}
	if err != nil {
		return err
	}
	return q.completed(&rec)
}

// is compares with a checksum that a client sends. Some leave out the number of parts.
func (s *sumRecord) is(sent string) bool {
	digest, _, _ := strings.Cut(s.Value, "-") // Base64 has none
	return sent == s.Value || sent == digest
}

// endOf waits until nobody else completes or aborts an upload: the slower one would put the
// object back over what was written since.
func (q *request) endOf(id string) (done func(), err error) {
	return q.locks.LockContext(q.ctx, "upload/"+id)
}

// again answers a client that did not hear that its upload came to its end: the object is
// there, made of the same parts, of which some may be left.
func (q *request) again(parts []chosenPart, missing error) error {
	if code := asAPI(missing).Code; code != "NoSuchUpload" && code != "InvalidPart" || len(parts) == 0 {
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
	o, err := q.find(q.key)
	if err != nil || o.rec.etag(&o.attr) != hex.EncodeToString(tags.Sum(nil))+"-"+strconv.Itoa(len(parts)) {
		return missing
	}
	if o.rec.marked() {
		o.rec.reveal(nil)
	}
	return q.completed(&o.rec)
}

func (q *request) completed(rec *record) error {
	rec.showEncryption(q.w.Header())
	q.showWritten(rec)
	out := struct {
		XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUploadResult"`
		Location string
		Bucket   string
		Key      string
		ETag     string
		Sum      *sumRecord
		Kind     string `xml:"ChecksumType,omitempty"`
	}{Location: q.address(q.r.URL.EscapedPath()), Bucket: q.b.name, Key: q.key, ETag: `"` + rec.ETag + `"`, Sum: rec.Sum}
	if rec.Sum != nil {
		out.Kind = rec.Sum.kindOf(true)
	}
	return q.xml(http.StatusOK, out)
}

// choose finds the parts that the client names, which must be there as it knows them.
func (q *request) choose(u *upload, wanted []chosenPart) ([]storedPart, error) {
	if len(wanted) == 0 {
		return nil, refuse("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema: it names no part")
	}
	there, err := q.parts(u, 0)
	if err != nil {
		return nil, err
	}
	byNumber := map[int]storedPart{}
	for _, p := range there {
		byNumber[p.number] = p
	}
	var chosen []storedPart
	for i, w := range wanted {
		if i > 0 && w.PartNumber <= wanted[i-1].PartNumber {
			return nil, refuse("InvalidPartOrder", "The list of parts was not in ascending order. The parts list must be specified in order by part number.")
		}
		p, ok := byNumber[w.PartNumber]
		if !ok || strings.Trim(w.ETag, `"`) != p.rec.ETag || !w.hasSum(&p.rec) {
			return nil, refuse("InvalidPart", "One or more of the specified parts could not be found. The part may not have been uploaded, or the specified entity tag may not match the part's entity tag: part %d", w.PartNumber)
		}
		if i < len(wanted)-1 && p.size() < minPart {
			return nil, refuse("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size: part %d has %d bytes, and all but the last have at least %d", w.PartNumber, p.size(), minPart)
		}
		chosen = append(chosen, p)
	}
	return chosen, nil
}

// hasSum reports whether a part has the checksum that the client names, if it does.
func (w *chosenPart) hasSum(rec *record) bool {
	for _, s := range w.Sums {
		name, ok := strings.CutPrefix(s.XMLName.Local, "Checksum")
		if there := rec.sum(checksum.Parse(name)); ok && there != nil && strings.TrimSpace(s.Text) != there.Value {
			return false
		}
	}
	return true
}

// join makes the record of an object of those of its parts.
func join(rec *record, u *upload, parts []storedPart) (err error) {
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
	rec.Sum, err = u.sumOf(rec.Parts)
	rec.Parts = packed(rec.Parts)
	return err
}

// sumOf makes the checksum of an object of those of its parts; nil: not each part has one.
func (u *upload) sumOf(parts []partRecord) (*sumRecord, error) {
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
		case !u.Whole:
			all = append(all, sum...)
		case i == 0:
			whole = sum
		default:
			whole = u.Sum.Combine(whole, sum, p.Size)
		}
	}
	if u.Whole {
		return &sumRecord{Kind: u.Sum, Whole: true, Value: checksum.Text(whole)}, nil
	}
	h := u.Sum.New()
	h.Write(all)
	return &sumRecord{Kind: u.Sum, Value: checksum.Text(h.Sum(nil)) + "-" + strconv.Itoa(len(parts))}, nil
}

// recordSlack is more than a record grows by when it is stored: its name, stamp and version.
const recordSlack = 128

// reserveRecord takes the room that quotas ask for the record of an object, if any. Once the parts
// are joined their bytes count twice for a moment, and a quota might refuse it.
func (q *request) reserveRecord(f vfs.File, rec *record) error {
	text, err := rec.text()
	n := len(text) + recordSlack
	if err != nil || int64(n) <= fsapi.FreeAttrBytes(asOne(rec.Parts)[0].Size) {
		return err
	}
	return q.b.fs.Setxattr(q.ctx, q.root, f.Ino(), objectXattr, make([]byte, min(n, fsapi.MaxXattr)), 0)
}

// joinBytes brings the parts into a file, one after the other, behind a header that may be empty. Only
// the header needs room in the quotas that the parts count to.
func (q *request) joinBytes(f vfs.File, header []byte, parts []storedPart) error {
	at := int64(len(header))
	if at > 0 {
		if _, err := f.WriteAt(q.ctx, header, 0); err != nil {
			return err
		}
	}
	for _, p := range parts {
		from, err := q.b.fs.Open(q.ctx, q.root, p.attr.Ino, vfs.OpenRead|vfs.OpenSuperseded)
		if isGone(err) {
			return refuse("InvalidPart", "Part %d was uploaded again while the upload was completed", p.number)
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

// hash reads a part of a source for its tag and checksum, and passes the plaintext on to also.
func (s *source) hash(q *request, part span, kind checksum.Algorithm, rec *record, also io.Writer) error {
	tag := md5.New() //nolint:gosec // as above
	to := io.MultiWriter(tag, also)
	var sum hash.Hash
	if kind != "" {
		sum = kind.New()
		to = io.MultiWriter(tag, sum, also)
	}
	if !s.o.rec.Folder { // which has no file
		if err := s.read(q, part, to); err != nil {
			return err
		}
	}
	rec.setETag(tag.Sum(nil))
	if kind != "" {
		rec.Sum = &sumRecord{Kind: kind, Value: checksum.Text(sum.Sum(nil))}
	}
	return nil
}

// read gives the plaintext of a part of a source to a writer.
func (s *source) read(q *request, part span, to io.Writer) error {
	f := s.o.plaintext(part)
	buf := make([]byte, min(readPiece, max(part.n, 1)))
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
