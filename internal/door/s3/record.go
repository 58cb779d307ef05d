package s3

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// record is the S3 metadata (ETag, checksums, headers, tags, ACL) of an object or part that a request is writing. It
// becomes an extended attribute of the file. Store only the result of forStorage.
type record struct {
	objectmeta.Record
	sseKey   *objectKey // nil without SSE-C
	rekeyed  bool       // the content was copied from the same object, which had another SSE-C key or none
	plainMD5 string     // in hexadecimal, of what was uploaded with sseKey in one part
}

// storedHeaders lists the request headers that are stored and returned with the object.
func storedHeaders() []string {
	return []string{
		"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires", "X-Amz-Website-Redirect-Location",
	}
}

// Limits on user metadata, in bytes. AWS and MinIO allow 2 KiB, but Ceph allows 16 KB, and Garage and SeaweedFS more. It must
// fit in the header of a request and, beside tags and an ACL, in one extended attribute.
const (
	maxUserMetadataBytes = 32 << 10 // names and values
	maxUserMetadataJSON  = 48 << 10 // as stored, where some characters take six bytes
)

// userMetadataOf collects the x-amz-meta-* headers. It returns nil if there are none.
func userMetadataOf(h http.Header) (meta map[string]string, err error) {
	size := 0
	for name, values := range h {
		if name, ok := strings.CutPrefix(strings.ToLower(name), "x-amz-meta-"); ok {
			if meta == nil {
				meta = map[string]string{}
			}
			meta[name] = strings.Join(values, ",")
			size += len(name) + len(meta[name])
		}
	}
	if size > maxUserMetadataBytes {
		return nil, apiErrorf("MetadataTooLarge",
			"Your metadata headers have %d bytes, and exceed the maximum allowed metadata size of %d bytes", size, maxUserMetadataBytes)
	}
	if size > maxUserMetadataJSON/12 { // checked now, because a multipart upload would only fail at its end
		if text, err := json.Marshal(meta); err != nil || len(text) > maxUserMetadataJSON {
			return nil, apiErrorf("MetadataTooLarge",
				"Your metadata headers take %d bytes as JSON, and the limit is %d: <, > and & take six bytes each", len(text), maxUserMetadataJSON)
		}
	}
	return meta, nil
}

// recordFromHeaders builds and authorizes the record of a new object.
func (q *request) recordFromHeaders() (r record, err error) {
	h := q.r.Header
	r.ContentType = h.Get("Content-Type")
	if r.UserMeta, err = userMetadataOf(h); err != nil {
		return r, err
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
	if r.Tags, err = tagsOfHeader(h.Get("X-Amz-Tagging"), q.importer != nil); err != nil {
		return r, err
	}
	if err = chooseEncryption(q, &r); err != nil {
		return r, err
	}
	if err = checkRedirect(r.Headers[redirectHeader]); err == nil {
		err = q.assignOwner(&r.Record)
	}
	if err == nil && len(r.Tags) > 0 { // policies can depend on tags, so tagging needs its own permission
		err = q.authorizeWith("s3:PutObjectTagging", q.key, requestTags(r.Tags), false)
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
func (o *objectReader) setHeaders(h http.Header) {
	r := record{Record: o.Record, sseKey: o.sseKey}
	h.Set("ETag", `"`+o.ETag()+`"`)
	h.Set("Last-Modified", httpTime(o.Attr.Mtime))
	h.Set("Content-Type", cmp.Or(mediaType(o.Object), "binary/octet-stream"))
	for name, v := range r.Headers {
		h.Set(name, v)
	}
	for name, v := range r.UserMeta {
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

// mediaType returns the object's Content-Type, or "". An object uploaded through S3 without a type has none, as at AWS.
// Other doors cannot set a type, so their files get one from the file extension.
func mediaType(o *keyspace.Object) string {
	if o.Record.ContentType != "" || o.Record.Describes(&o.Attr) && o.Record.ETag != "" {
		return o.Record.ContentType
	}
	return httpdoor.MediaType(o.Key)
}
