package objectmeta

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxJSONBytes limits the JSON of a record, in bytes, so that it fits in an attribute after the stamp.
const maxJSONBytes = fsapi.MaxXattr - 32

// ErrTooLarge means that a record does not fit in an extended attribute.
var ErrTooLarge = fsapi.Errorf(fsapi.TooBig, "the S3 metadata of the object exceeds %d bytes", maxJSONBytes)

// Parse decodes the value of vfs.ObjectXattr. It returns the zero Record if that is empty or malformed: any mount
// can write the attribute.
func Parse(value []byte) (r Record) {
	stamp, text, ok := bytes.Cut(value, []byte(" "))
	if !ok {
		return Record{}
	}
	n, err := strconv.ParseInt(string(stamp), 10, 64)
	if err != nil {
		return Record{}
	}
	if s := string(text); !r.parseFast(s) {
		slow := Record{rawJSON: s} // escapes to the heap, unlike r
		if json.Unmarshal(text, &slow) != nil {
			return Record{}
		}
		r = slow
	}
	r.Stamp = n
	return r
}

// Encode returns the value of vfs.ObjectXattr. A zero Stamp is stored as NoContent. It fails as JSON does.
func (r *Record) Encode() ([]byte, error) {
	text, err := r.JSON()
	return fmt.Appendf(nil, "%d %s", cmp.Or(r.Stamp, NoContent), text), err
}

// JSON encodes the record without its stamp, including any unknown fields that it was parsed with. If the result is
// too large it omits the parts' checksums, then their sizes, and finally returns ErrTooLarge.
func (r *Record) JSON() ([]byte, error) {
	text, err := r.marshal()
	for _, shorten := range []func([]Part) []Part{withoutSums, mergeParts} {
		if err == nil && len(text) > maxJSONBytes && len(r.Parts) > 0 {
			short := *r
			short.Parts = shorten(r.Parts)
			text, err = short.marshal()
		}
	}
	if err == nil && len(text) > maxJSONBytes {
		return nil, ErrTooLarge
	}
	return text, fsapi.Wrap(fsapi.Other, err, "encode the record of an object")
}

// marshal applies the fields that changed since Parse to the stored JSON. The others keep their stored values, so that
// whatever a later release has added survives, also inside a known field.
func (r *Record) marshal() ([]byte, error) {
	text, err := json.Marshal(r)
	if err != nil || r.rawJSON == "" {
		return text, err
	}
	var parsed Record
	if err := json.Unmarshal([]byte(r.rawJSON), &parsed); err != nil {
		return nil, err
	}
	known, err := json.Marshal(&parsed)
	if err != nil || string(known) == r.rawJSON {
		return text, err
	}
	var stored, before, after map[string]json.RawMessage
	if err := errors.Join(json.Unmarshal([]byte(r.rawJSON), &stored), json.Unmarshal(known, &before), json.Unmarshal(text, &after)); err != nil {
		return nil, err
	}
	merged := maps.Clone(after)
	for name, value := range stored {
		if field := strings.ToLower(strings.ToUpper(name)); bytes.Equal(before[field], after[field]) { // encoding/json folds case
			merged[name] = value
		}
	}
	return json.Marshal(merged)
}

// Equal reports whether two records agree in their stamps and all known fields.
func (r *Record) Equal(other *Record) bool {
	a, errA := json.Marshal(r)
	b, errB := json.Marshal(other)
	return errA == nil && errB == nil && r.Stamp == other.Stamp && bytes.Equal(a, b)
}
