// Package namekey compares and sorts file names as people do.
//
// It owns: which differences between names do not count, and the natural order. It must not know directories.
package namekey

import (
	"encoding/binary"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Fold returns name case-folded and in normal form C. It preserves bytes that are not UTF-8.
func Fold(name string) string { return foldCase(name, norm.NFC) }

// Normal returns name in normal form C, in which new names of users and groups are stored.
func Normal(name string) string { return norm.NFC.String(name) }

// Spellings returns name, and then its normal forms C and D where they differ from it. Keyboards produce the first, and
// macOS file names the second.
func Spellings(name string) []string {
	list := []string{name}
	for _, form := range []norm.Form{norm.NFC, norm.NFD} {
		if other := form.String(name); !slices.Contains(list, other) {
			list = append(list, other)
		}
	}
	return list
}

// Find returns the first of the Spellings of name that is a key of m, or name if none is.
func Find[T any](m map[string]T, name string) string {
	if _, ok := m[name]; ok {
		return name
	}
	for _, spelling := range Spellings(name) {
		if _, ok := m[spelling]; ok {
			return spelling
		}
	}
	return name
}

// Alphanumeric reports whether r is a visible letter, digit or combining mark of any script.
func Alphanumeric(r rune) bool {
	return unicode.In(r, unicode.L, unicode.M, unicode.Nd) && !unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector)
}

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
