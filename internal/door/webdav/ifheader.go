package webdav

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// ifHeader is a parsed If header (RFC 4918, 10.4). It is true if any of its lists is true.
type ifHeader []ifList

// ifList is a list of conditions that must all be true.
type ifList struct {
	resource string // the list's resource tag; empty for the request URL
	conds    []ifCond
}

type ifCond struct {
	not   bool
	token string // lock token
	etag  string // quoted entity tag; set if token is empty
}

// submitted reports whether the lock token appears anywhere in the header, even in a negated condition.
func (h ifHeader) submitted(token string) bool {
	for _, l := range h {
		if slices.ContainsFunc(l.conds, func(c ifCond) bool { return c.token == token }) {
			return true
		}
	}
	return false
}

func parseIf(values []string) (ifHeader, error) {
	rest := strings.TrimSpace(strings.Join(values, " "))
	if len(values) == 0 {
		return nil, nil
	}
	bad := func() (ifHeader, error) {
		return nil, fsapi.Errorf(fsapi.Invalid,
			`the If header is not understood from %q on: it has the form (<TOKEN> ["ETAG"]) (Not <TOKEN>), each perhaps after <URL>`, rest)
	}
	var h ifHeader
	resource, tagged := "", strings.HasPrefix(rest, "<")
	for rest != "" {
		if rest[0] == '<' {
			end := strings.IndexByte(rest, '>')
			if !tagged || end < 2 {
				return bad()
			}
			resource, rest = rest[1:end], strings.TrimLeft(rest[end+1:], " \t")
		}
		if !strings.HasPrefix(rest, "(") { // a list must follow
			return bad()
		}
		l := ifList{resource: resource}
		rest = strings.TrimLeft(rest[1:], " \t")
		for !strings.HasPrefix(rest, ")") {
			c, after, ok := parseCond(rest)
			if !ok {
				return bad()
			}
			l.conds = append(l.conds, c)
			rest = strings.TrimLeft(after, " \t")
		}
		if len(l.conds) == 0 {
			return bad()
		}
		h, rest = append(h, l), strings.TrimLeft(rest[1:], " \t")
	}
	if len(h) == 0 {
		return bad()
	}
	return h, nil
}

func parseCond(s string) (c ifCond, rest string, ok bool) {
	if len(s) >= 3 && strings.EqualFold(s[:3], "not") {
		c.not, s = true, strings.TrimLeft(s[3:], " \t")
	}
	if s == "" {
		return c, s, false
	}
	closing := map[byte]string{'<': ">", '[': "]"}[s[0]]
	inner, rest, found := strings.Cut(s[1:], closing)
	if closing == "" || !found || inner == "" {
		return c, s, false
	}
	if s[0] == '<' {
		c.token = inner
	} else {
		c.etag = inner
	}
	return c, rest, true
}

// checkPreconditions evaluates the HTTP preconditions against p, and then the If header. It fails with 412 if
// either is false.
func (q *request) checkPreconditions(p *resource) error {
	given, err := conditionsOf(q.r.Header)
	if err == nil {
		err = given.check(q.displayPath(p), p)
	}
	if err != nil {
		return err
	}
	return q.checkIf()
}

// checkIf fails with 412 if the If header is false.
func (q *request) checkIf() error {
	if len(q.cond) == 0 {
		return nil
	}
	for i := range q.cond {
		ok, err := q.evalIfList(&q.cond[i])
		if ok || err != nil {
			return err
		}
	}
	return refuse(http.StatusPreconditionFailed, "the If header does not hold: a lock has expired, or the file has changed")
}

func (q *request) evalIfList(l *ifList) (bool, error) {
	u := q.r.URL
	if l.resource != "" {
		var err error
		if u, err = url.Parse(l.resource); err != nil {
			return false, fsapi.Errorf(fsapi.Invalid, "%q in the If header is not a URL", l.resource)
		}
		if !q.sameHost(u) {
			return false, nil
		}
	}
	p, err := q.resolve(u, true)
	if err != nil {
		return false, err
	}
	for _, c := range l.conds {
		is := p.exists() && c.etag == httpdoor.ETag(&p.attr)
		if c.token != "" {
			is = q.d.locks.covers(p.key(), c.token)
		}
		if is == c.not {
			return false, nil
		}
	}
	return true, nil
}

// sameHost reports whether u is relative, or names the host to which the request was sent.
func (q *request) sameHost(u *url.URL) bool {
	return u.Host == "" || strings.EqualFold(bareHost(u.Host), bareHost(q.r.Host))
}

// bareHost strips both default ports, because a proxy may have changed https to http.
func bareHost(h string) string {
	return strings.TrimSuffix(strings.TrimSuffix(h, ":80"), ":443")
}
