package s3

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
)

// preconditions holds the conditional headers of a read.
type preconditions struct {
	match, noneMatch               string
	modifiedSince, unmodifiedSince time.Time // zero: none
}

// parsePreconditions reads the conditional headers whose names begin with prefix.
func parsePreconditions(h http.Header, prefix string) preconditions {
	c := preconditions{match: h.Get(prefix + "If-Match"), noneMatch: h.Get(prefix + "If-None-Match")}
	c.modifiedSince, c.unmodifiedSince = headerTime(h, prefix+"If-Modified-Since"), headerTime(h, prefix+"If-Unmodified-Since")
	return c
}

// headerTime returns the time in a header, or zero if it is missing or invalid.
func headerTime(h http.Header, name string) (t time.Time) {
	if text := h.Get(name); text != "" { // failing to parse is slow
		t, _ = http.ParseTime(text)
	}
	return t
}

func errPrecondition(which string) error {
	return apiErrorf("PreconditionFailed", "At least one of the pre-conditions you specified did not hold: %s", which)
}

// check evaluates the preconditions of a read in the order of RFC 9110, 13.2.2.
func (p *preconditions) check(o *objectReader) error {
	if *p == (preconditions{}) {
		return nil
	}
	tag := o.ETag()
	changed := lastModified(o.Object)
	if p.match != "" && !etagMatches(p.match, tag) {
		return errPrecondition("If-Match")
	}
	if p.match == "" && !p.unmodifiedSince.IsZero() && changed.After(p.unmodifiedSince) {
		return errPrecondition("If-Unmodified-Since")
	}
	same := p.noneMatch != "" && etagMatches(p.noneMatch, tag)
	if same || p.noneMatch == "" && !p.modifiedSince.IsZero() && !changed.After(p.modifiedSince) {
		h := http.Header{}
		o.setHeaders(h)
		return &apiError{Code: "NotModified", Message: "Not Modified", header: h}
	}
	return nil
}

// writeConditions lists the headers that checkWritePreconditions evaluates.
const writeConditions = "If-Match If-None-Match If-Unmodified-Since"

// checkWritePreconditions evaluates the preconditions of a write. o is nil if the key does not exist.
func checkWritePreconditions(h http.Header, o *keyspace.Object) error {
	match, none := h.Get("If-Match"), h.Get("If-None-Match")
	switch {
	case match != "" && o == nil:
		return apiErrorf("NoSuchKey", "The specified key does not exist, and If-Match wants it to")
	case match != "" && !etagMatches(match, o.ETag()):
		return errPrecondition("If-Match")
	case none != "" && o != nil && etagMatches(none, o.ETag()):
		return errPrecondition("If-None-Match")
	}
	return checkUnmodified(h, o)
}

// isConditional reports whether a write or deletion has preconditions.
func isConditional(h http.Header) bool {
	return h.Get("If-Match")+h.Get("If-None-Match")+h.Get("If-Unmodified-Since")+
		h.Get("X-Amz-If-Match-Size")+h.Get("X-Amz-If-Match-Last-Modified-Time") != ""
}

// lastModified returns the modification time that clients see: whole seconds, clamped to the range of HTTP dates.
func lastModified(o *keyspace.Object) time.Time {
	return api.ClampTime(o.Attr.Mtime).Truncate(time.Second)
}

// checkUnmodified evaluates If-Unmodified-Since, which applies only to an existing object and without If-Match (RFC
// 9110, 13.2.2).
func checkUnmodified(h http.Header, o *keyspace.Object) error {
	at := headerTime(h, "If-Unmodified-Since")
	if !at.IsZero() && o != nil && h.Get("If-Match") == "" && lastModified(o).After(at) {
		return errPrecondition("If-Unmodified-Since")
	}
	return nil
}

// checkDeletePreconditions evaluates the preconditions of a deletion. A missing object (nil) passes.
func checkDeletePreconditions(h http.Header, o *keyspace.Object) error {
	if o == nil {
		return nil
	}
	if v := h.Get("If-Match"); v != "" && !etagMatches(v, o.ETag()) {
		return errPrecondition("If-Match")
	}
	if v := h.Get("If-None-Match"); v != "" && etagMatches(v, o.ETag()) {
		return errPrecondition("If-None-Match")
	}
	if v := h.Get("X-Amz-If-Match-Size"); v != "" && v != itoa(o.Size()) {
		return errPrecondition("x-amz-if-match-size")
	}
	if v := h.Get("X-Amz-If-Match-Last-Modified-Time"); v != "" {
		at, err := http.ParseTime(v)
		if err != nil {
			if at, err = time.Parse(time.RFC3339, v); err != nil {
				return apiErrorf("InvalidArgument", "x-amz-if-match-last-modified-time is not a valid time: %q", v)
			}
		}
		if !at.Truncate(time.Second).Equal(lastModified(o)) {
			return errPrecondition("x-amz-if-match-last-modified-time")
		}
	}
	return checkUnmodified(h, o)
}

// ifUnchanged returns the preconditions that limit a deletion to the content of o.
func ifUnchanged(o *keyspace.Object) http.Header {
	h := http.Header{"If-Match": {o.ETag()}}
	if !o.Record.IsFolder { // a directory's mtime changes with its entries
		h.Set("X-Amz-If-Match-Last-Modified-Time", httpTime(o.Attr.Mtime))
	}
	return h
}

// etagMatches reports whether list contains tag or *. It ignores quotes, which some clients omit.
func etagMatches(list, tag string) bool {
	for one := range strings.SplitSeq(list, ",") {
		one = strings.TrimPrefix(strings.TrimSpace(one), "W/")
		if one == "*" || strings.Trim(one, `"`) == strings.Trim(tag, `"`) {
			return true
		}
	}
	return false
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }
