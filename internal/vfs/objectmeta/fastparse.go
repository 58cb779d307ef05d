package objectmeta

import (
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/checksum"
)

// parseFast is a fast path for parsing typical records, several times faster than encoding/json: a listing parses one
// per key. It accepts only the common fields, in their written order, with unescaped ASCII strings. For anything else
// it returns false, and r must be discarded.
func (r *Record) parseFast(text string) bool {
	p := plainJSON(text)
	if !p.readString(`{"etag":`, &r.ETag) {
		return false
	}
	p.readString(`,"type":`, &r.ContentType)
	if p.skip(`,"meta":`) {
		r.UserMeta = map[string]string{}
		for before := "{"; before == "{" || !p.skip("}"); before = "," {
			var name, value string
			if !p.readString(before, &name) || !p.readString(":", &value) {
				return false
			}
			r.UserMeta[name] = value
		}
	}
	p.readString(`,"class":`, &r.Class)
	p.readString(`,"sse":`, &r.SSE)
	p.readString(`,"kms_key":`, &r.KMSKey)
	if kind, value := "", ""; p.readString(`,"sum":{"kind":`, &kind) {
		if !p.readString(`,"value":`, &value) {
			return false
		}
		r.Sum = &Checksum{Algorithm: checksum.Algorithm(kind), Value: value, FullObject: p.skip(`,"whole":true`)}
		if !p.skip("}") {
			return false
		}
	}
	p.readString(`,"version":`, &r.Version)
	p.readString(`,"origin":`, &r.OriginHash)
	return p == "}"
}

// plainJSON is the unread rest of the input.
type plainJSON string

// skip consumes literal if it comes next.
func (p *plainJSON) skip(literal string) bool {
	rest, ok := strings.CutPrefix(string(*p), literal)
	*p = plainJSON(rest)
	return ok
}

// readString consumes literal and the string that follows it, or else nothing.
func (p *plainJSON) readString(literal string, into *string) bool {
	rest, ok := strings.CutPrefix(string(*p), literal)
	if !ok || !strings.HasPrefix(rest, `"`) {
		return false
	}
	for i := 1; i < len(rest); i++ {
		switch c := rest[i]; {
		case c == '"':
			*into, *p = rest[1:i], plainJSON(rest[i+1:])
			return true
		case c < ' ' || c > '~' || c == '\\':
			return false
		}
	}
	return false
}
