package webdav

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// conditions holds the HTTP preconditions of a modifying request (RFC 9110, 13.1). The WebDAV If header is
// handled by ifHeader, and the preconditions of a GET by http.ServeContent.
type conditions struct {
	match, noneMatch []string  // entity tags, or one *; nil: none
	unmodified       time.Time // If-Unmodified-Since; zero: none
}

func conditionsOf(h http.Header) (c conditions, err error) {
	if c.match, err = parseETags(h, "If-Match"); err != nil {
		return c, err
	}
	if c.noneMatch, err = parseETags(h, "If-None-Match"); err != nil {
		return c, err
	}
	if t, err := http.ParseTime(h.Get("If-Unmodified-Since")); err == nil && c.match == nil { // If-Match takes precedence (13.2.2)
		c.unmodified = t
	}
	return c, nil
}

// parseETags parses a header that lists entity tags. Splitting at commas is safe: this door's tags have none.
func parseETags(h http.Header, name string) (list []string, err error) {
	values := h.Values(name)
	if len(values) == 0 {
		return nil, nil
	}
	for _, t := range strings.Split(strings.Join(values, ","), ",") {
		t = strings.TrimSpace(t)
		opaque := strings.TrimPrefix(t, "W/")
		if t != "*" && (len(opaque) < 2 || opaque[0] != '"' || opaque[len(opaque)-1] != '"') {
			return nil, fsapi.Errorf(fsapi.Invalid, `%s: %s is neither * nor an entity tag in quotes, as in "1f-3"`, name, t)
		}
		list = append(list, t)
	}
	return list, nil
}

func (c *conditions) any() bool {
	return c.match != nil || c.noneMatch != nil || !c.unmodified.IsZero()
}

// matches reports whether p exists and list has its entity tag or "*". weakly selects the weak comparison that
// If-None-Match uses (RFC 9110, 8.8.3.2).
func matches(list []string, p *resource, weakly bool) bool {
	if !p.exists() {
		return false
	}
	tag := httpdoor.ETag(&p.attr)
	return slices.ContainsFunc(list, func(t string) bool { return t == "*" || t == tag || weakly && t == "W/"+tag })
}

// check evaluates the preconditions against p. It returns fsapi.Precondition (412) if one is false.
func (c *conditions) check(shown string, p *resource) error {
	switch {
	case c.match != nil && !matches(c.match, p, false):
		return fsapi.Errorf(fsapi.Precondition, "%s is not in the state that If-Match names", shown)
	case !c.unmodified.IsZero() && p.exists() && p.attr.Mtime.Truncate(time.Second).After(c.unmodified):
		return fsapi.Errorf(fsapi.Precondition, "%s was modified after If-Unmodified-Since", shown)
	case c.noneMatch != nil && matches(c.noneMatch, p, true):
		return fsapi.Errorf(fsapi.Precondition, "%s exists already, in a state that If-None-Match excludes", shown)
	}
	return nil
}
