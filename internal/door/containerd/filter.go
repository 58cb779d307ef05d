package containerd

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// filter is a parsed list of expressions in containerd's filter syntax. An object matches if it satisfies all
// selectors of at least one expression. An empty filter matches everything.
type filter [][]selector

// selector is FIELD, FIELD==VALUE, FIELD!=VALUE or FIELD~=REGEXP, where FIELD is a dot-separated path.
type selector struct {
	field    []string
	operator string // "" tests that the field is present
	value    string
	re       *regexp.Regexp // compiled value, for ~=
}

// match reports whether an object matches. field looks up the object's fields.
func (f filter) match(field func(path []string) (value string, ok bool)) bool {
	for _, all := range f {
		if matchAll(all, field) {
			return true
		}
	}
	return len(f) == 0
}

func matchAll(all []selector, field func([]string) (string, bool)) bool {
	for _, c := range all {
		value, ok := field(c.field)
		switch c.operator {
		case "==":
			ok = ok && value == c.value
		case "!=":
			ok = value != c.value
		case "~=":
			ok = c.re.MatchString(value)
		}
		if !ok {
			return false
		}
	}
	return true
}

// parseFilter parses expressions of comma-separated selectors. It returns fsapi.Invalid for a syntax error.
func parseFilter(texts []string) (f filter, err error) {
	for _, text := range texts {
		r := filterParser{text: text}
		var all []selector
		for r.skipSpace(); r.rest() != ""; r.skipSpace() {
			if len(all) > 0 && !r.accept(",") {
				return nil, r.syntaxError("want a comma")
			}
			c, err := r.selector()
			if err != nil {
				return nil, err
			}
			all = append(all, c)
		}
		f = append(f, all)
	}
	return f, nil
}

// filterParser is a cursor over one filter expression.
type filterParser struct {
	text string
	pos  int
}

func (r *filterParser) rest() string { return r.text[r.pos:] }

func (r *filterParser) syntaxError(want string) error {
	return fsapi.Errorf(fsapi.Invalid, "filter %q, at byte %d: %s", r.text, r.pos, want)
}

func (r *filterParser) skipSpace() {
	r.pos = len(r.text) - len(strings.TrimLeftFunc(r.rest(), unicode.IsSpace))
}

// accept skips white space, and then consumes token if it comes next.
func (r *filterParser) accept(token string) bool {
	r.skipSpace()
	ok := strings.HasPrefix(r.rest(), token)
	if ok {
		r.pos += len(token)
	}
	return ok
}

func (r *filterParser) selector() (c selector, err error) {
	for {
		name, err := r.name()
		if err != nil {
			return c, err
		}
		c.field = append(c.field, name)
		if !r.accept(".") {
			break
		}
	}
	for _, o := range []string{"==", "!=", "~="} {
		if r.accept(o) {
			c.operator = o
			break
		}
	}
	if c.operator == "" {
		if r.skipSpace(); r.rest() != "" && r.rest()[0] != ',' {
			return c, r.syntaxError("want ==, != or ~=, or a comma")
		}
		return c, nil
	}
	isRegexp := c.operator == "~="
	if c.value, err = r.value(isRegexp); err != nil || !isRegexp {
		return c, err
	}
	if c.re, err = regexp.Compile(c.value); err != nil {
		return c, r.syntaxError(err.Error())
	}
	return c, nil
}

// name parses one component of a field path: ASCII letters, digits and underscores, or a quoted string.
func (r *filterParser) name() (string, error) {
	if r.skipSpace(); strings.HasPrefix(r.rest(), `"`) {
		return r.quoted()
	}
	n := strings.IndexFunc(r.rest(), func(c rune) bool {
		return c != '_' && (c > unicode.MaxASCII || !unicode.IsLetter(c) && !unicode.IsDigit(c))
	})
	if n < 0 {
		n = len(r.rest())
	}
	if n == 0 {
		return "", r.syntaxError("want the name of a field")
	}
	name := r.rest()[:n]
	r.pos += n
	return name, nil
}

// value parses a quoted value, or a bare one up to the next comma or space. A regular expression may also be
// quoted with slashes or vertical bars.
func (r *filterParser) value(isRegexp bool) (string, error) {
	r.skipSpace()
	switch {
	case r.rest() == "" || strings.Contains(",=!~", r.rest()[:1]):
		return "", r.syntaxError("want a value")
	case r.rest()[0] == '"', isRegexp && strings.Contains("/|", r.rest()[:1]):
		return r.quoted()
	case strings.Contains("/|", r.rest()[:1]):
		return "", r.syntaxError("want a value that begins with a slash or bar in double quotes")
	}
	n := strings.IndexFunc(r.rest(), func(c rune) bool { return c == ',' || unicode.IsSpace(c) })
	if n < 0 {
		n = len(r.rest())
	}
	value := r.rest()[:n]
	r.pos += n
	return value, nil
}

// quoted parses a string that is delimited by the next byte and may contain Go escape sequences.
func (r *filterParser) quoted() (string, error) {
	quote, in := r.rest()[0], r.rest()[1:]
	var out []byte
	for in != "" && in[0] != quote && in[0] != '\n' {
		if strings.HasPrefix(in, `\`+string(quote)) {
			out, in = append(out, quote), in[2:]
			continue
		}
		c, wide, tail, err := strconv.UnquoteChar(in, 0)
		if err != nil {
			return "", r.syntaxError("invalid escape sequence")
		}
		if wide {
			out = append(out, string(c)...)
		} else {
			out = append(out, byte(c))
		}
		in = tail
	}
	if in == "" || in[0] != quote {
		return "", r.syntaxError("unterminated quoted string")
	}
	r.pos = len(r.text) - len(in) + 1
	return string(out), nil
}
