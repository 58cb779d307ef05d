package rest

import (
	"net/http"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// preconditions holds the conditional headers of a write request (RFC 9110, 13.1). http.ServeContent evaluates those of a GET.
type preconditions struct {
	match      *etagList // If-Match; nil: none
	noneMatch  *etagList // If-None-Match; nil: none
	unmodified time.Time // If-Unmodified-Since; zero: none
}

// etagList is a list of entity tags, or * for any.
type etagList struct {
	any  bool
	list []string // quoted; weak tags keep their W/ prefix
}

// parsePreconditions parses the headers. It ignores an invalid date (13.1.4), and returns fsapi.Invalid for a malformed
// list of tags.
func parsePreconditions(h http.Header) (c preconditions, err error) {
	if c.match, err = parseETagList(h, "If-Match"); err != nil {
		return c, err
	}
	if c.noneMatch, err = parseETagList(h, "If-None-Match"); err != nil {
		return c, err
	}
	if c.match == nil { // If-Match takes precedence (13.2.2)
		if at, err := http.ParseTime(h.Get("If-Unmodified-Since")); err == nil {
			c.unmodified = at
		}
	}
	return c, nil
}

func parseETagList(h http.Header, name string) (*etagList, error) {
	values := h.Values(name)
	if len(values) == 0 {
		return nil, nil
	}
	rest := strings.Trim(strings.Join(values, ","), " \t,")
	if rest == "*" {
		return &etagList{any: true}, nil
	}
	t := &etagList{}
	for rest != "" {
		weak := ""
		if strings.HasPrefix(rest, "W/") {
			weak, rest = "W/", rest[2:]
		}
		end := -1
		if strings.HasPrefix(rest, `"`) {
			end = strings.IndexByte(rest[1:], '"')
		}
		if end < 0 {
			return nil, fsapi.Errorf(fsapi.Invalid, `%s: %s is neither * nor a list of entity tags in quotes, as in "1f-3", "1f-4"`,
				name, strings.Join(values, ", "))
		}
		t.list = append(t.list, weak+rest[:end+2])
		rest = strings.TrimLeft(rest[end+2:], " \t")
		if rest != "" && rest[0] != ',' {
			return nil, fsapi.Errorf(fsapi.Invalid, "%s: there is no comma before %s", name, rest)
		}
		rest = strings.TrimLeft(rest, " \t,")
	}
	if len(t.list) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s is empty: give * or entity tags", name)
	}
	return t, nil
}

// matches reports whether the list matches a file's strong tag. Weak tags match only if weakly is set, as for
// If-None-Match (8.8.3.2).
func (l *etagList) matches(tag string, weakly bool) bool {
	for _, o := range l.list {
		if o == tag || weakly && o == "W/"+tag {
			return true
		}
	}
	return l.any
}

// check evaluates the preconditions in the order of 13.2.2, and returns fsapi.Precondition if one fails. current is nil
// if the path does not exist.
func (p *preconditions) check(path string, current *fsapi.Attr) error {
	switch {
	case p.match != nil && current == nil:
		return fsapi.Errorf(fsapi.Precondition, "%s does not exist, but If-Match requires it", path)
	case p.match != nil && !p.match.matches(httpdoor.ETag(current), false):
		return fsapi.Errorf(fsapi.Precondition, "%s is not in the state that If-Match names: it has the tag %s now", path, httpdoor.ETag(current))
	case !p.unmodified.IsZero() && current != nil && current.Mtime.Truncate(time.Second).After(p.unmodified):
		return fsapi.Errorf(fsapi.Precondition, "%s was modified at %s, after If-Unmodified-Since",
			path, current.Mtime.UTC().Format(http.TimeFormat))
	case p.noneMatch != nil && current != nil && p.noneMatch.matches(httpdoor.ETag(current), true):
		return fsapi.Errorf(fsapi.Precondition, "%s exists already, in a state that If-None-Match excludes", path)
	}
	return nil
}

// isEmpty reports whether the request has no condition.
func (p *preconditions) isEmpty() bool {
	return p.match == nil && p.noneMatch == nil && p.unmodified.IsZero()
}

// guardOp makes op fail with fsapi.Precondition if the file has changed since it was checked, so that the check and the
// write are atomic.
func (p *preconditions) guardOp(op *vfs.Op, checked *fsapi.Attr) {
	switch {
	case p.isEmpty():
	case checked == nil:
		op.IfAbsent = p.noneMatch != nil
	case p.match != nil && p.match.any && p.noneMatch == nil: // any state will do
	default:
		op.IfIno, op.IfChange = checked.Ino, checked.Change
	}
}
