package exclude

import (
	"errors"
	"fmt"
	"strings"
)

// glob is a pattern with wildcards. It is never empty.
type glob []term

// term matches one byte of a set or, if it repeats, any number of them.
type term struct {
	set     byteSet
	repeats bool
}

type byteSet [4]uint64

func (s *byteSet) has(c byte) bool { return s[c/64]&(1<<(c%64)) != 0 }
func (s *byteSet) remove(c byte)   { s[c/64] &^= 1 << (c % 64) }

// add adds the bytes from first to last, inclusive.
func (s *byteSet) add(first, last byte) {
	for c := int(first); c <= int(last); c++ {
		s[c/64] |= 1 << (c % 64)
	}
}

func (s *byteSet) invert() {
	for i := range s {
		s[i] = ^s[i]
	}
}

func parseGlob(pattern string) (glob, error) {
	var g glob
	for pattern != "" {
		var t term
		c, rest := pattern[0], pattern[1:]
		switch c {
		case '*', '?':
			t.set.invert()
			if t.repeats = c == '*'; t.repeats && strings.HasPrefix(rest, "*") {
				rest = strings.TrimLeft(rest, "*")
			} else {
				t.set.remove('/')
			}
		case '[':
			var err error
			if t.set, rest, err = parseClass(rest); err != nil {
				return nil, err
			}
		case '\\':
			if rest == "" {
				return nil, errors.New(`it ends in a backslash: write \\ to match one`)
			}
			c, rest = rest[0], rest[1:]
			fallthrough
		default:
			t.set.add(c, c)
		}
		g, pattern = append(g, t), rest
	}
	return g, nil
}

// parseClass reads a character class from after its "[", and returns the text after its "]".
func parseClass(text string) (set byteSet, rest string, err error) {
	negated := strings.HasPrefix(text, "!") || strings.HasPrefix(text, "^")
	if negated {
		text = text[1:]
	}
	var previous byte // where a range would begin; 0 after a range or a named class
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c == ']' && i > 0 {
			if negated {
				set.invert()
			}
			set.remove('/')
			return set, text[i+1:], nil
		}
		if name, ok := className(text[i:]); ok {
			ranges, known := namedClasses[name]
			if !known {
				return set, "", fmt.Errorf("unknown character class %q: use a POSIX name, such as [:digit:]", "[:"+name+":]")
			}
			for ; ranges != ""; ranges = ranges[2:] {
				set.add(ranges[0], ranges[1])
			}
			i, previous = i+len("[::]")+len(name)-1, 0
			continue
		}
		isRange := c == '-' && previous != 0 && i+1 < len(text) && text[i+1] != ']'
		if isRange {
			i++
		}
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		if c = text[i]; isRange {
			set.add(previous, c)
			previous = 0
		} else {
			set.add(c, c)
			previous = c
		}
	}
	return set, "", errors.New(`a "[" is not closed: add "]", or write \[ to match the bracket`)
}

// className returns NAME if text begins with "[:NAME:]".
func className(text string) (string, bool) {
	text, ok := strings.CutPrefix(text, "[:")
	if !ok {
		return "", false
	}
	if text, _, ok = strings.Cut(text, "]"); !ok {
		return "", false
	}
	return strings.CutSuffix(text, ":")
}

// namedClasses are the classes of the C locale, as pairs of a first and a last byte.
var namedClasses = map[string]string{
	"alnum":  "09AZaz",
	"alpha":  "AZaz",
	"blank":  "\t\t  ",
	"cntrl":  "\x00\x1f\x7f\x7f",
	"digit":  "09",
	"graph":  "!~",
	"lower":  "az",
	"print":  " ~",
	"punct":  "!/:@[`{~",
	"space":  "\t\r  ",
	"upper":  "AZ",
	"xdigit": "09AFaf",
}

// match reports whether g matches all of text or, with anyStart, all that follows one of its
// slashes. It follows every alternative at once, because backtracking can take exponential time.
func (g glob) match(text string, anyStart bool) bool {
	// Most patterns end in a fixed suffix, which rejects most names.
	for n := len(text); len(g) > 0 && !g[len(g)-1].repeats; n-- {
		if n == 0 || !g[len(g)-1].set.has(text[n-1]) {
			return false
		}
		g, text = g[:len(g)-1], text[:n-1]
	}
	// reached[i]: the terms before i match the text so far.
	reached := make([]bool, len(g)+1)
	reached[0] = true
	for at := 0; ; at++ {
		for i := range g {
			if reached[i] && g[i].repeats {
				reached[i+1] = true
			}
		}
		if at == len(text) {
			return reached[len(g)]
		}
		alive := false
		reached[len(g)] = false
		for i := len(g) - 1; i >= 0; i-- {
			ok := reached[i] && g[i].set.has(text[at])
			reached[i] = ok && g[i].repeats
			reached[i+1] = reached[i+1] || ok
			alive = alive || ok
		}
		if anyStart {
			reached[0] = reached[0] || text[at] == '/'
		} else if !alive {
			return false
		}
	}
}
