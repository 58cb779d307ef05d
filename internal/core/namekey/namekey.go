// Package namekey compares and sorts file names as people do.
//
// It owns: which differences between names do not count, and the natural order. It must not know directories.
package namekey

import (
	"encoding/binary"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Fold returns name case-folded and in normal form C. It preserves bytes that are not UTF-8.
func Fold(name string) string { return foldCase(name, norm.NFC) }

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

// baseLetters are Latin letters that Unicode does not decompose, as they are sorted.
var baseLetters = strings.NewReplacer("æ", "ae", "œ", "oe", "ø", "o", "ł", "l", "đ", "d", "ð", "d", "ħ", "h", "þ", "th")

// AppendNatural appends a name's sort key for natural order: punctuation, then numbers by value, then letters
// without case and accents. The raw name breaks ties, so keys are unique.
func AppendNatural(key []byte, name string) []byte {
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
