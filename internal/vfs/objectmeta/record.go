package objectmeta

import (
	"cmp"
	"crypto/md5" // an ETag keeps no secret
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
)

// NoContent is the stamp of a record that describes no content, because a mount wrote the file. A stamp identifies one
// state of a file's content; the recorded ETag and checksums are valid only while it matches.
const NoContent = 1

// Record is the S3 metadata of an object, delete marker or uploaded part. The zero value stands for a file without any.
type Record struct {
	Stamp int64 `json:"-"` // fsapi.Attr.ContentStamp of the described content, or NoContent

	ETag           string            `json:"etag,omitempty"`
	ContentType    string            `json:"type,omitempty"`
	Headers        map[string]string `json:"headers,omitempty"` // such as Cache-Control
	UserMeta       map[string]string `json:"meta,omitempty"`    // x-amz-meta-*, without the prefix
	Tags           []Tag             `json:"tags,omitempty"`
	Grants         []Grant           `json:"grants,omitzero"` // nil: private
	Owner          string            `json:"owner,omitempty"` // an account; "": the bucket's owner
	Class          string            `json:"class,omitempty"`
	Transition     *Transition       `json:"moved,omitempty"`
	SSE            string            `json:"sse,omitempty"` // AES256, aws:kms, or see MarkSSEC
	KMSKey         string            `json:"kms_key,omitempty"`
	EncryptedPart  *EncryptedPart    `json:"cipher,omitempty"`
	Sum            *Checksum         `json:"sum,omitempty"`
	CRC            string            `json:"crc,omitempty"` // CRC64NVME in Base64, if Sum has another algorithm
	Parts          []Part            `json:"parts,omitempty"`
	UploadID       string            `json:"upload,omitempty"`      // of the multipart upload that created the object
	Version        string            `json:"version,omitempty"`     // see SetVersion
	InPlace        string            `json:"in_place,omitempty"`    // equals Version if that began with a write in place: see VersionOf
	Shown          bool              `json:"shown,omitempty"`       // a client has got the id of this save of a mount: see IsUnshownSave
	OriginHash     string            `json:"origin,omitempty"`      // hash of an imported version's source
	OriginTagsHash string            `json:"origin_tags,omitempty"` // hash of the tags that it was imported with
	CurrentSince   time.Time         `json:"arrived,omitzero"`      // when another door made the file the current version
	IsDeleteMarker bool              `json:"deleted,omitempty"`     // a delete marker
	IsFolder       bool              `json:"folder,omitempty"`      // a directory, for an empty object whose key ends in a slash

	rawJSON string // the parsed JSON, if it may have unknown fields
}

// Tag is a tag of a bucket or an object.
type Tag struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// URIs of the groups that a Grant can name.
const (
	AllUsers           = "http://acs.amazonaws.com/groups/global/AllUsers"
	AuthenticatedUsers = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"
)

// Grant is one entry of the ACL of a bucket or an object. A nil list is the private ACL.
type Grant struct {
	Grantee    string `json:"to"` // canonical id of a user, or URI of a group
	Name       string `json:"name,omitempty"`
	Permission string `json:"may"` // READ, WRITE, READ_ACP, WRITE_ACP or FULL_CONTROL
}

// Public reports whether the grant is for a group rather than one user.
func (g Grant) Public() bool { return g.Grantee == AllUsers || g.Grantee == AuthenticatedUsers }

// Transition records that a lifecycle rule moved an object's content to a tier.
type Transition struct {
	Tier  string `json:"tier"`
	Stamp int64  `json:"of"` // of that content
}

// EncryptedPart describes a part of an SSE-C upload.
type EncryptedPart struct {
	ID          []byte `json:"id"`
	Size        int64  `json:"size"`              // of the plaintext, in bytes
	HasChecksum bool   `json:"summed,omitempty"`  // the client sent a checksum
	Rekeyed     bool   `json:"rekeyed,omitempty"` // copied from the upload's own object, which had another key or none
}

// Checksum is the checksum of an object or a part.
type Checksum struct {
	Algorithm  checksum.Algorithm `json:"kind"`
	Value      string             `json:"value"`           // Base64, followed by -PARTS if composite
	FullObject bool               `json:"whole,omitempty"` // covers the bytes of a multipart object, not its parts' checksums
}

// MarshalXML implements xml.Marshaler. The element is named after the algorithm.
func (c *Checksum) MarshalXML(e *xml.Encoder, _ xml.StartElement) error {
	return e.EncodeElement(c.Value, xml.StartElement{Name: xml.Name{Local: "Checksum" + string(c.Algorithm)}})
}

// Type returns COMPOSITE or FULL_OBJECT.
func (c *Checksum) Type(multipart bool) string {
	if multipart && !c.FullObject {
		return "COMPOSITE"
	}
	return "FULL_OBJECT"
}

// Matches compares c with a client's checksum, which may omit the part count.
func (c *Checksum) Matches(sent string) bool {
	digest, _, _ := strings.Cut(c.Value, "-") // Base64 has no hyphen
	return sent == c.Value || sent == digest
}

// Checksum returns the checksum with an algorithm, or nil.
func (r *Record) Checksum(kind checksum.Algorithm) *Checksum {
	switch {
	case r.Sum != nil && r.Sum.Algorithm == kind:
		return r.Sum
	case r.CRC != "" && kind == checksum.CRC64NVME:
		return &Checksum{Algorithm: kind, Value: r.CRC}
	}
	return nil
}

// StorageClass returns Class, or its default.
func (r *Record) StorageClass() string { return cmp.Or(r.Class, "STANDARD") }

// SetVersion records the name or id of a version. The null version has neither in its record.
func (r *Record) SetVersion(name string) {
	if r.Version, r.InPlace = name, ""; VersionID(name) == NullVersion {
		r.Version = ""
	}
}

// IsEditedInPlace reports whether the version began with a write in place, so that more writes may follow.
func (r *Record) IsEditedInPlace() bool { return r.InPlace != "" && r.InPlace == r.Version }

// VersionOf returns the name or id that the record gives to the file's present content. While a file is edited in
// place, each state has another, so that an id never stands for two contents.
func (r *Record) VersionOf(a *fsapi.Attr) string {
	if !r.IsEditedInPlace() || !isNativeID(r.Version) {
		return r.Version
	}
	return derivedID(r.Version, fmt.Sprint(r.Version, " ", a.Size, " ", uint64(a.ContentVersion())))
}

// HasStamp reports whether the record was made for some content, which may have changed since.
func (r *Record) HasStamp() bool { return r.Stamp != 0 && r.Stamp != NoContent }

// IsUnshownSave reports whether a mount wrote the content, and may replace it without keeping a version. Whoever gives
// its id to a client must store Shown first.
func (r *Record) IsUnshownSave() bool { return !r.HasStamp() && !r.Shown && !r.IsFolder }

// Describes reports whether the record was made for the file's present content. A folder has no content to change.
func (r *Record) Describes(a *fsapi.Attr) bool {
	return r.HasStamp() && a.HasContent(r.Stamp) || r.IsFolder && a.Type == fsapi.TypeDirectory
}

// Restamp binds the record to the file's present content, and drops the fields that describe other content.
func (r *Record) Restamp(a *fsapi.Attr) {
	if !r.Describes(a) {
		r.ETag, r.Sum, r.CRC, r.Parts, r.Transition = "", nil, "", nil, nil
		r.IsDeleteMarker, r.IsFolder = false, false
	}
	r.Stamp = a.ContentStamp()
}

// ETagOf returns the file's ETag without quotes: the recorded one if it is still valid, or else a derived one.
func (r *Record) ETagOf(a *fsapi.Attr) string {
	if r.ETag != "" && r.Describes(a) {
		return r.ETag
	}
	content := int64(a.ContentVersion())
	if a.Skew == 0 { // written by an earlier release, whose ETag must not change
		content = a.Mtime.UnixNano()
	}
	h := md5.Sum(fmt.Appendf(nil, "%d %d %d", a.Ino, a.Size, content))
	return hex.EncodeToString(h[:]) + "-1" // the multipart form, so that no client takes it for an MD5
}

const ssecPrefix = "SSE-C/"

// MarkSSEC sets SSE to SSE-C/STORED/PLAIN, with the sizes of the file and of its plaintext in bytes. Earlier
// releases preserve that field. It gives listings the size and rejects readers without a key; decryption does not need it.
func (r *Record) MarkSSEC(stored, plain int64) {
	r.SSE = fmt.Sprintf("%s%d/%d", ssecPrefix, stored, plain)
}

// IsSSEC reports whether S3 wrote the file with a customer key.
func (r *Record) IsSSEC() bool { return strings.HasPrefix(r.SSE, ssecPrefix) }

// SizeOf returns the size in bytes that clients see for the file.
func (r *Record) SizeOf(a *fsapi.Attr) int64 {
	n, _ := r.PlainSize(a)
	return n
}

// PlainSize is SizeOf, and also reports whether the file holds SSE-C ciphertext. It compares the file's size rather
// than its stamp, so that a copy with extended attributes is still an encrypted object.
func (r *Record) PlainSize(a *fsapi.Attr) (n int64, encrypted bool) {
	if !r.IsSSEC() {
		return a.Size, false
	}
	stored, plain, _ := strings.Cut(r.SSE[len(ssecPrefix):], "/")
	n, err := strconv.ParseInt(plain, 10, 64)
	if err != nil || n < 0 || n > a.Size || stored != strconv.FormatInt(a.Size, 10) {
		return a.Size, false
	}
	return n, true
}
