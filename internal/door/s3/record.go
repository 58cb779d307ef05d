package s3

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/xml"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// objectXattr has the record of an object: see the package comment.
const objectXattr = vfs.ObjectXattr

// maxRecord is the most bytes of a record: the stamp stands before it.
const maxRecord = fsapi.MaxXattr - 32

// noContent is the stamp of a record that was added to a file of another door.
const noContent = vfs.NoContent

// record is what S3 knows of an object besides its file.
type record struct {
	at int64 // fsapi.Attr.ContentStamp of the content it speaks of
	// key is set while a request has the client's key of the object. The checksums are then decrypted.
	key *objectKey

	ETag       string            `json:"etag,omitempty"`
	Type       string            `json:"type,omitempty"`
	Headers    map[string]string `json:"headers,omitempty"` // such as Cache-Control
	Meta       map[string]string `json:"meta,omitempty"`    // x-amz-meta-, without the prefix
	Tags       []tag             `json:"tags,omitempty"`
	Grants     []grant           `json:"grants,omitzero"` // nil: private
	Owner      string            `json:"owner,omitempty"` // an account; "": the bucket's owner
	Class      string            `json:"class,omitempty"`
	Moved      *movedRecord      `json:"moved,omitempty"` // by a lifecycle; nil: never
	SSE        string            `json:"sse,omitempty"`   // AES256, aws:kms, or see markPrefix
	KMSKey     string            `json:"kms_key,omitempty"`
	Cipher     *encryptedPart    `json:"cipher,omitempty"` // of a part with a client's key
	Sum        *sumRecord        `json:"sum,omitempty"`
	CRC        string            `json:"crc,omitempty"` // of a part that came with another checksum: defaultSum, in Base64
	Parts      []partRecord      `json:"parts,omitempty"`
	Version    string            `json:"version,omitempty"`     // empty: null
	Origin     string            `json:"origin,omitempty"`      // of an imported version: see originOf
	OriginTags string            `json:"origin_tags,omitempty"` // tagsMark of the tags that were imported
	Arrived    time.Time         `json:"arrived,omitzero"`      // at its key, through another door
	Deleted    bool              `json:"deleted,omitempty"`     // it is a delete marker
	Folder     bool              `json:"folder,omitempty"`      // it is an object whose key ends in a slash
}

// sumRecord is the checksum of an object or a part: the one that the client chose, or
// defaultSum.
type sumRecord struct {
	Kind  checksum.Algorithm `json:"kind"`
	Value string             `json:"value"`           // Base64; of a composite one with -N behind it
	Whole bool               `json:"whole,omitempty"` // of an upload in parts: of all bytes, not of checksums
}

// MarshalXML implements xml.Marshaler: the element is called after the algorithm.
func (s *sumRecord) MarshalXML(e *xml.Encoder, _ xml.StartElement) error {
	return e.EncodeElement(s.Value, xml.StartElement{Name: xml.Name{Local: "Checksum" + string(s.Kind)}})
}

// tag is a label of a bucket or an object.
type tag struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// readRecord reads the attribute; the zero record where there is none. One that is not
// understood, as after somebody wrote it by hand, is as none.
func readRecord(value []byte) (r record) {
	at, text, ok := bytes.Cut(value, []byte(" "))
	if !ok {
		return record{}
	}
	n, err := strconv.ParseInt(string(at), 10, 64)
	if err != nil {
		return record{}
	}
	if !r.readPlain(string(text)) {
		var other record // on the heap, which r is not
		if json.Unmarshal(text, &other) != nil {
			return record{}
		}
		r = other
	}
	r.at = n
	return r
}

// text is the record without the stamp. What it says of parts is cut until it fits.
func (r *record) text() ([]byte, error) {
	if r.key != nil {
		return r.concealedText()
	}
	b, err := json.Marshal(r)
	short := *r
	for _, shorter := range []func([]partRecord) []partRecord{withoutSums, asOne} {
		if err == nil && len(b) > maxRecord && len(r.Parts) > 0 {
			short.Parts = shorter(r.Parts)
			b, err = json.Marshal(&short)
		}
	}
	if err == nil && len(b) > maxRecord {
		return nil, refuse("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size")
	}
	return b, err
}

// class is the storage class of an object.
func (r *record) class() string { return cmp.Or(r.Class, "STANDARD") }

// speaksOf reports whether the content is what the record was made for. A folder has none, and
// another time whenever a name in it changes.
func (r *record) speaksOf(a *fsapi.Attr) bool {
	return r.at != 0 && r.at != noContent && a.HasContent(r.at) || r.Folder && a.Type == fsapi.TypeDirectory
}

// sum is the checksum of a kind; nil: there is none.
func (r *record) sum(kind checksum.Algorithm) *sumRecord {
	switch {
	case r.Sum != nil && r.Sum.Kind == kind:
		return r.Sum
	case r.CRC != "" && kind == defaultSum:
		return &sumRecord{Kind: kind, Value: r.CRC}
	}
	return nil
}

// etag is the entity tag of an object, without quotes.
func (r *record) etag(a *fsapi.Attr) string {
	if r.ETag != "" && r.speaksOf(a) {
		return r.ETag
	}
	return vfs.DerivedETag(a)
}

// kept are the headers that come back as they were sent.
func kept() []string {
	return []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires", "X-Amz-Website-Redirect-Location"}
}

// maxMeta is the most bytes of a user's metadata, names and values, as AWS has it.
const maxMeta = 2 << 10

// recordOf makes a record of the headers of a request that writes an object.
func (q *request) recordOf() (r record, err error) {
	h := q.r.Header
	r.Type = h.Get("Content-Type")
	size := 0
	for name, values := range h {
		low := strings.ToLower(name)
		if meta, ok := strings.CutPrefix(low, "x-amz-meta-"); ok {
			if r.Meta == nil {
				r.Meta = map[string]string{}
			}
			r.Meta[meta] = strings.Join(values, ",")
			size += len(meta) + len(r.Meta[meta])
		}
	}
	if size > maxMeta {
		return r, refuse("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size of %d bytes", maxMeta)
	}
	for _, name := range kept() {
		v := h.Get(name)
		if name == "Content-Encoding" { // how it was sent is no property of the object
			v = strings.Trim(strings.ReplaceAll(strings.ReplaceAll(v, "aws-chunked,", ""), "aws-chunked", ""), ", ")
		}
		if v != "" {
			if r.Headers == nil {
				r.Headers = map[string]string{}
			}
			r.Headers[name] = v
		}
	}
	if r.Class, err = storageClass(h.Get("X-Amz-Storage-Class")); err != nil {
		return r, err
	}
	if r.Tags, err = tagsOfHeader(h.Get("X-Amz-Tagging")); err != nil {
		return r, err
	}
	if err = chooseEncryption(q, &r); err != nil {
		return r, err
	}
	if err = checkRedirect(r.Headers[redirectHeader]); err == nil {
		err = q.assignOwner(&r)
	}
	if err == nil && len(r.Tags) > 0 { // who may write may not thereby give it what policies ask for
		err = q.allow("s3:PutObjectTagging", q.key)
	}
	return r, err
}

// storageClass checks the class that a client asks for, which comes back as it is: where
// bytes lie is for the policies of Strake.
func storageClass(name string) (string, error) {
	switch name {
	case "", "STANDARD":
		return "", nil
	case "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR":
		return name, nil
	}
	return "", refuse("InvalidStorageClass", "The storage class you specified is not valid: %s", name)
}

// show sets the headers that describe an object.
func (o *object) show(h http.Header) {
	r := &o.rec
	h.Set("ETag", `"`+r.etag(&o.attr)+`"`)
	h.Set("Last-Modified", httpTime(o.attr.Mtime))
	h.Set("Content-Type", cmp.Or(o.mediaType(), "binary/octet-stream"))
	for name, v := range r.Headers {
		h.Set(name, v)
	}
	for name, v := range r.Meta {
		h["X-Amz-Meta-"+name] = []string{v}
	}
	if r.Class != "" {
		h.Set("X-Amz-Storage-Class", r.Class)
	}
	r.showEncryption(h)
	if len(r.Tags) > 0 {
		h.Set("X-Amz-Tagging-Count", strconv.Itoa(len(r.Tags)))
	}
}
