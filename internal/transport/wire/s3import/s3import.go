// Package s3import is the wire format of the S3 door's import, with which strake migrate stores
// versions under the ids, dates and entity tags that another server gave them.
//
//	GET  /BUCKET?strake-import&source=S[&after=KEY|&key=KEY]   answers a Page
//	POST /BUCKET?strake-import                                 takes a State
//	POST /BUCKET/KEY?strake-import                             takes a Change
//
// Changes are POSTs because a release without the import refuses those; it would take a PUT for an
// ordinary one. The body of a Change is one line of JSON. For Add, the content and its CRC-64/NVME
// follow, and the request has the headers of a PutObject.
//
// The package defines only these messages and their framing. The S3 door stores the versions.
package s3import

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

const (
	// Query is the query parameter that selects the import.
	Query = "strake-import"
	// Header has the length and the SHA-256 of a Change's JSON, so that the signature covers it.
	Header = "X-Strake-Import"
	// UncachedHeader, with any value, makes a signed GetObject read the drives, past every cache.
	UncachedHeader = "X-Strake-Uncached"
	// TrailerSize is the length of the CRC behind the content, in bytes.
	TrailerSize = 8
	// MaxParts limits the parts of a multipart version.
	MaxParts = 10_000
	// maxChange bounds the JSON of a Change, in bytes.
	maxChange = 256 << 10
)

// Lock is the retention and legal hold of a version. The zero value is none.
type Lock struct {
	Mode  string    `json:"mode,omitempty"` // GOVERNANCE or COMPLIANCE
	Until time.Time `json:"until,omitzero"`
	Hold  bool      `json:"hold,omitempty"`
}

// Version is a version of a key, or a delete marker.
type Version struct {
	ID       string    `json:"id"` // "null" for the null version
	Modified time.Time `json:"modified"`
	Marker   bool      `json:"marker,omitempty"`
	Folder   bool      `json:"folder,omitempty"` // stored as a directory, which keeps no date
	Size     int64     `json:"size,omitempty"`   // bytes
	ETag     string    `json:"etag,omitempty"`   // without quotes
	Tags     string    `json:"tags,omitempty"`   // as url.Values.Encode writes them
	Lock     Lock      `json:"lock,omitzero"`

	Imported bool `json:"imported,omitempty"` // in a Page: it came from the source, and no client has written it since
	Retagged bool `json:"retagged,omitempty"` // in a Page: its tags are not those that were imported
}

// Action is the operation of a Change.
type Action string

// The actions.
const (
	Add    Action = "add"    // make the version the newest of its key
	Update Action = "update" // set its tags, and extend its lock
	Remove Action = "remove" // delete it
)

// Change changes one version.
type Change struct {
	Action  Action  `json:"action"`
	Source  string  `json:"source"` // names the server that the version is from
	Version Version `json:"version"`
	// Overwrite allows replacing and removing versions that were not imported from Source. It never overrides
	// retention or a legal hold.
	Overwrite bool `json:"overwrite,omitempty"`

	// The remaining fields apply only to Add.
	After      string  `json:"after,omitempty"`       // expected ID of the key's newest version; "" expects no version
	Parts      []int64 `json:"parts,omitempty"`       // sizes in bytes, of an object that was uploaded in parts
	OpaqueETag bool    `json:"opaque_etag,omitempty"` // the entity tag is not made of MD5 sums, and is not checked
	SumKind    string  `json:"sum_kind,omitempty"`    // algorithm of the checksum, as CRC32C; "": it has none
	Sum        string  `json:"sum,omitempty"`         // Base64
	Composite  bool    `json:"composite,omitempty"`   // Sum is made of the parts' checksums
}

// Key is a key with all its versions, the newest first.
type Key struct {
	Name     []byte    `json:"name"` // not a string: JSON would replace bytes that are not UTF-8
	Versions []Version `json:"versions"`
}

// Page is one page of a bucket's keys, in byte order.
type Page struct {
	Keys      []Key `json:"keys"`
	More      bool  `json:"more,omitempty"`
	Encrypted bool  `json:"encrypted,omitempty"` // the bucket's volume is encrypted
	State     State `json:"state"`
}

// State is the progress of an import, which is stored with the bucket.
type State struct {
	Created  time.Time         `json:"created,omitzero"`   // replaces a later creation date of the bucket
	Copying  bool              `json:"copying,omitempty"`  // lifecycle rules are suspended
	Settings map[string]string `json:"settings,omitempty"` // the client's record of the bucket settings that it has applied
}

// Encode returns the beginning of the body and the value of Header.
func (c *Change) Encode() (line []byte, header string, err error) {
	if line, err = json.Marshal(c); err != nil {
		return nil, "", err
	}
	line = append(line, '\n')
	return line, fmt.Sprintf("%d %x", len(line), sha256.Sum256(line)), nil
}

// ReadChange reads the Change at the beginning of a body, and no byte more. header is the value of Header.
func ReadChange(body io.Reader, header string) (*Change, error) {
	var n int
	var digest string
	if _, err := fmt.Sscanf(header, "%d %s", &n, &digest); err != nil || n < 1 || n > maxChange {
		return nil, fmt.Errorf("%s must have a length of at most %d bytes and a SHA-256", Header, maxChange)
	}
	line := make([]byte, n)
	if _, err := io.ReadFull(body, line); err != nil {
		return nil, err
	}
	if sum := sha256.Sum256(line); hex.EncodeToString(sum[:]) != digest {
		return nil, fmt.Errorf("the description does not match %s", Header)
	}
	var c Change
	d := json.NewDecoder(bytes.NewReader(line))
	d.DisallowUnknownFields() // a newer client must not assume that they were stored
	if err := d.Decode(&c); err != nil {
		return nil, err
	}
	return &c, c.check()
}

func (c *Change) check() error {
	v := &c.Version
	switch {
	case c.Action != Add && c.Action != Update && c.Action != Remove:
		return fmt.Errorf("%q is not an action", c.Action)
	case c.Source == "" || v.ID == "":
		return errors.New("a source and a version id are needed")
	case v.Size < 0 || len(c.Parts) > MaxParts:
		return fmt.Errorf("the size is negative, or there are more than %d parts", MaxParts)
	}
	left := v.Size
	for _, n := range c.Parts {
		if n < 0 || n > left {
			return errors.New("the parts are larger than the object")
		}
		left -= n
	}
	if len(c.Parts) > 0 && left != 0 {
		return errors.New("the parts are smaller than the object")
	}
	return nil
}
