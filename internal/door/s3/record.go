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
	stamp int64 // fsapi.Attr.ContentStamp of the content it speaks of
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
	SSE        string            `json:"sse,omitempty"`   // AES256, aws:kms, or see ssecPrefix
	KMSKey     string            `json:"kms_key,omitempty"`
	Cipher     *encryptedPart    `json:"cipher,omitempty"` // of a part with a client's key
	Sum        *sumRecord        `json:"sum,omitempty"`
	CRC        string            `json:"crc,omitempty"` // of a part that came with another checksum: defaultSum, in Base64
	Parts      []partRecord      `json:"parts,omitempty"`
	Version    string            `json:"version,omitempty"`     // empty: null
	Origin     string            `json:"origin,omitempty"`      // of an imported version: see originOf
	OriginTags string            `json:"origin_tags,omitempty"` // hashTags of the tags that were imported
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
	r.stamp = n
	return r
}

// encode is the record without the stamp. What it says of parts is cut until it fits.
func (r *record) encode() ([]byte, error) {
	if r.key != nil {
		return r.encodeConcealed()
	}
	b, err := json.Marshal(r)
	short := *r
	for _, shorter := range []func([]partRecord) []partRecord{withoutSums, mergeParts} {
		if err == nil && len(b) > maxRecord && len(r.Parts) > 0 {
			short.Parts = shorter(r.Parts)
			b, err = json.Marshal(&short)
		}
	}
	if err == nil && len(b) > maxRecord {
		return nil, apiErrorf("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size")
	}
	return b, err
}

// storageClass is the storage class of an object.
func (r *record) storageClass() string { return cmp.Or(r.Class, "STANDARD") }

// describes reports whether the content is what the record was made for. A folder has none, and
// another time whenever a name in it changes.
func (r *record) describes(a *fsapi.Attr) bool {
	return r.stamp != 0 && r.stamp != noContent && a.HasContent(r.stamp) || r.Folder && a.Type == fsapi.TypeDirectory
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
	if r.ETag != "" && r.describes(a) {
		return r.ETag
	}
	return vfs.DerivedETag(a)
}

// storedHeaders lists the request headers that are stored and returned with the object.
func storedHeaders() []string {
	return []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires", "X-Amz-Website-Redirect-Location"}
}

// maxMeta limits the names and values of user metadata, in bytes, as at AWS.
const maxMeta = 2 << 10

// recordFromHeaders builds and authorizes the record of a new object.
func (q *request) recordFromHeaders() (r record, err error) {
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
		return r, apiErrorf("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size of %d bytes", maxMeta)
	}
	for _, name := range storedHeaders() {
		v := h.Get(name)
		if name == "Content-Encoding" { // aws-chunked describes the transfer, not the object
			v = strings.Trim(strings.ReplaceAll(strings.ReplaceAll(v, "aws-chunked,", ""), "aws-chunked", ""), ", ")
		}
		if v != "" {
			if r.Headers == nil {
				r.Headers = map[string]string{}
			}
			r.Headers[name] = v
		}
	}
	if r.Class, err = parseStorageClass(h.Get("X-Amz-Storage-Class")); err != nil {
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
	if err == nil && len(r.Tags) > 0 { // policies can depend on tags, so tagging needs its own permission
		err = q.authorize("s3:PutObjectTagging", q.key)
	}
	return r, err
}

// parseStorageClass validates a storage class. The class is only a label: storage policies decide placement.
func parseStorageClass(name string) (string, error) {
	switch name {
	case "", "STANDARD":
		return "", nil
	case "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR":
		return name, nil
	}
	return "", apiErrorf("InvalidStorageClass", "The storage class you specified is not valid: %s", name)
}

// setHeaders sets the headers that describe an object.
func (o *object) setHeaders(h http.Header) {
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
	r.setEncryptionHeaders(h)
	if len(r.Tags) > 0 {
		h.Set("X-Amz-Tagging-Count", strconv.Itoa(len(r.Tags)))
	}
}
