package s3

import (
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/checksum"
)

// readPlain reads the JSON of a record as most objects have it, several times faster than
// encoding/json: a listing reads one for each key. It knows the usual fields, in the order and spelling
// in which they are written, with ASCII strings that have no escapes. For all else it returns false,
// and r is to be discarded.
func (r *record) readPlain(text string) bool {
	p := plainJSON(text)
	if !p.text(`{"etag":`, &r.ETag) {
		return false
	}
	p.text(`,"type":`, &r.Type)
	if p.skip(`,"meta":`) {
		r.Meta = map[string]string{}
		for before := "{"; before == "{" || !p.skip("}"); before = "," {
			var name, value string
			if !p.text(before, &name) || !p.text(":", &value) {
				return false
			}
			r.Meta[name] = value
		}
	}
	p.text(`,"class":`, &r.Class)
	p.text(`,"sse":`, &r.SSE)
	p.text(`,"kms_key":`, &r.KMSKey)
	if kind, value := "", ""; p.text(`,"sum":{"kind":`, &kind) {
		if !p.text(`,"value":`, &value) {
			return false
		}
		r.Sum = &sumRecord{Kind: checksum.Algorithm(kind), Value: value, Whole: p.skip(`,"whole":true`)}
		if !p.skip("}") {
			return false
		}
	}
	p.text(`,"version":`, &r.Version)
	p.text(`,"origin":`, &r.Origin)
	return p == "}"
}

// plainJSON is what is left to read.
type plainJSON string

// skip reads a literal, if that comes next.
func (p *plainJSON) skip(literal string) bool {
	rest, ok := strings.CutPrefix(string(*p), literal)
	*p = plainJSON(rest)
	return ok
}

// text reads a literal and a string that follows it; or else nothing.
func (p *plainJSON) text(literal string, into *string) bool {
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
