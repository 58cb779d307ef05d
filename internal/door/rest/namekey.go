package rest

import (
	"encoding/binary"
	"path"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// foldCase returns name case-folded and normalized. It preserves bytes that are not UTF-8.
func foldCase(name string, form norm.Form) string {
	if !strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return strings.ToLower(name)
	}
	var b []byte
	for name = norm.NFD.String(name); name != ""; {
		r, n := utf8.DecodeRuneInString(name)
		switch r = unicode.ToLower(unicode.ToUpper(r)); r {
		case utf8.RuneError:
			b = append(b, name[:n]...)
		case 'ß':
			b = append(b, "ss"...)
		default:
			b = utf8.AppendRune(b, r)
		}
		name = name[n:]
	}
	return form.String(string(b))
}

// namePattern is a case-insensitive substring or glob to search for.
type namePattern struct {
	text string // folded
	glob bool
}

// maxPattern is the length of a pattern in bytes: the longest name, decomposed.
const maxPattern = 3 * 255

func parsePattern(text string) (namePattern, error) {
	switch {
	case text == "":
		return namePattern{}, fsapi.Errorf(fsapi.Invalid, "give a part of a name to look for, or a pattern such as *.jpg")
	case len(text) > maxPattern:
		return namePattern{}, fsapi.Errorf(fsapi.Invalid, "no name is that long: give a part of it")
	case strings.Contains(text, "/"):
		return namePattern{}, fsapi.Errorf(fsapi.Invalid, "a name cannot contain a slash: give the directory to search separately")
	}
	p := namePattern{text: foldCase(text, norm.NFC)}
	_, err := path.Match(p.text, "")
	if err != nil && strings.ContainsAny(text, "*?") {
		return p, fsapi.Errorf(fsapi.Invalid, `%q is not a valid pattern: close the bracket, or write \[ for the character`, text)
	}
	p.glob = err == nil && strings.ContainsAny(text, `*?[\`)
	return p, nil
}

// matches also tries a glob as plain text, because names such as "[2024] Rome" are common.
func (p namePattern) matches(name string) bool {
	if name = foldCase(name, norm.NFC); strings.Contains(name, p.text) {
		return true
	}
	if !p.glob {
		return false
	}
	ok, _ := path.Match(p.text, name) // parsePattern has checked it
	return ok
}

// baseLetters are Latin letters that Unicode does not decompose, as they are sorted.
var baseLetters = strings.NewReplacer("æ", "ae", "œ", "oe", "ø", "o", "ł", "l", "đ", "d", "ð", "d", "ħ", "h", "þ", "th")

// appendNaturalKey appends a name's sort key for natural order: punctuation, then numbers by value, then letters
// without case and accents. The raw name breaks ties, so keys are unique.
func appendNaturalKey(key []byte, name string) []byte {
	const end, dot, punctuation, number = 0, 1, 2, 3
	for s := baseLetters.Replace(foldCase(name, norm.NFD)); s != ""; {
		r, n := utf8.DecodeRuneInString(s)
		switch {
		case r >= '0' && r <= '9':
			for n < len(s) && s[n] >= '0' && s[n] <= '9' {
				n++
			}
			digits := strings.TrimLeft(s[:n], "0")
			key = append(binary.BigEndian.AppendUint16(append(key, number), uint16(len(digits))), digits...)
		case r == '.': // so that a.jpg is before a copy.jpg
			key = append(key, dot)
		case r >= 0x300 && r <= 0x36f: // an accent
		case r < 'a' || r > 'z' && r < utf8.RuneSelf:
			key = append(key, punctuation, byte(r))
		default:
			key = append(key, s[:n]...)
		}
		s = s[n:]
	}
	return append(append(key, end), name...)
}
