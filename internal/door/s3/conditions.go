package s3

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// conditions are the preconditions of a request.
type conditions struct {
	match, noneMatch  string
	since, unmodified time.Time // zero: none
}

// conditionsOf reads the conditional headers whose names begin with prefix.
func conditionsOf(h http.Header, prefix string) conditions {
	c := conditions{match: h.Get(prefix + "If-Match"), noneMatch: h.Get(prefix + "If-None-Match")}
	c.since, c.unmodified = timeIn(h, prefix+"If-Modified-Since"), timeIn(h, prefix+"If-Unmodified-Since")
	return c
}

// timeIn is the time in a header; zero where there is none, or it is not understood.
func timeIn(h http.Header, name string) (t time.Time) {
	if text := h.Get(name); text != "" { // failing to parse is slow
		t, _ = http.ParseTime(text)
	}
	return t
}

func failed(which string) error {
	return refuse("PreconditionFailed", "At least one of the pre-conditions you specified did not hold: %s", which)
}

// check evaluates them in their order (RFC 9110, 13.2.2) for an object that is read.
func (c *conditions) check(o *object) error {
	if *c == (conditions{}) {
		return nil
	}
	tag := `"` + o.rec.etag(&o.attr) + `"`
	changed := o.changed()
	if c.match != "" && !matches(c.match, tag) {
		return failed("If-Match")
	}
	if c.match == "" && !c.unmodified.IsZero() && changed.After(c.unmodified) {
		return failed("If-Unmodified-Since")
	}
	same := c.noneMatch != "" && matches(c.noneMatch, tag)
	if same || c.noneMatch == "" && !c.since.IsZero() && !changed.After(c.since) {
		h := http.Header{}
		o.show(h)
		return &apiError{Code: "NotModified", Message: "Not Modified", header: h}
	}
	return nil
}

// checkWrite evaluates those of a request that writes or deletes; o is nil where nothing is
// there.
func checkWrite(h http.Header, o *object) error {
	match, none := h.Get("If-Match"), h.Get("If-None-Match")
	switch {
	case match != "" && o == nil:
		return refuse("NoSuchKey", "The specified key does not exist, and If-Match wants it to")
	case match != "" && !matches(match, `"`+o.rec.etag(&o.attr)+`"`):
		return failed("If-Match")
	case none != "" && o != nil && matches(none, `"`+o.rec.etag(&o.attr)+`"`):
		return failed("If-None-Match")
	}
	return checkUnmodified(h, o)
}

// conditional reports whether a request that writes or deletes asks for what must be there.
func conditional(h http.Header) bool {
	return h.Get("If-Match")+h.Get("If-None-Match")+h.Get("If-Unmodified-Since")+
		h.Get("X-Amz-If-Match-Size")+h.Get("X-Amz-If-Match-Last-Modified-Time") != ""
}

// changed is when an object was changed, as clients are told it: to a second, and within what
// HTTP can say.
func (o *object) changed() time.Time { return api.NearTime(o.attr.Mtime).Truncate(time.Second) }

// checkUnmodified evaluates If-Unmodified-Since, which counts where If-Match is not there
// (RFC 9110, 13.2.2) and where there is an object.
func checkUnmodified(h http.Header, o *object) error {
	at, err := http.ParseTime(h.Get("If-Unmodified-Since"))
	if err == nil && o != nil && h.Get("If-Match") == "" && o.changed().After(at) {
		return failed("If-Unmodified-Since")
	}
	return nil
}

// checkDelete evaluates those of a request that deletes. What is not there is deleted already.
func checkDelete(h http.Header, o *object) error {
	if o == nil {
		return nil
	}
	if v := h.Get("If-Match"); v != "" && !matches(v, `"`+o.rec.etag(&o.attr)+`"`) {
		return failed("If-Match")
	}
	if v := h.Get("X-Amz-If-Match-Size"); v != "" && v != itoa(o.size()) {
		return failed("x-amz-if-match-size")
	}
	if v := h.Get("X-Amz-If-Match-Last-Modified-Time"); v != "" {
		at, err := http.ParseTime(v)
		if err != nil {
			if at, err = time.Parse(time.RFC3339, v); err != nil {
				return refuse("InvalidArgument", "x-amz-if-match-last-modified-time is not a valid time: %q", v)
			}
		}
		if !at.Truncate(time.Second).Equal(o.changed()) {
			return failed("x-amz-if-match-last-modified-time")
		}
	}
	return checkUnmodified(h, o)
}

// matches compares an entity tag with a list of them, or with *. Clients leave out quotes.
func matches(list, tag string) bool {
	for one := range strings.SplitSeq(list, ",") {
		one = strings.TrimPrefix(strings.TrimSpace(one), "W/")
		if one == "*" || strings.Trim(one, `"`) == strings.Trim(tag, `"`) {
			return true
		}
	}
	return false
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }
