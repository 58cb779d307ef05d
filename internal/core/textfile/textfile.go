// Package textfile reads text as people, editors and systems save it: with or
// without a byte-order mark, in UTF-8 or UTF-16, with any line ends.
//
// It owns: what of a file is its text and what its wrapping. It must not know what
// the text means.
package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Byte-order marks.
var (
	markUTF8 = []byte("\xef\xbb\xbf")
	markLE   = []byte("\xff\xfe")
	markBE   = []byte("\xfe\xff")
)

// Decode is the text of a file in UTF-8 without a byte-order mark. UTF-16 is told
// by its mark or, without one, by the zeros beside its Latin characters. What is
// neither comes back as it is, in b's memory.
func Decode(b []byte) []byte {
	switch {
	case bytes.HasPrefix(b, markUTF8):
		return b[len(markUTF8):]
	case bytes.HasPrefix(b, markLE):
		return from16(b[2:], binary.LittleEndian, b)
	case bytes.HasPrefix(b, markBE):
		return from16(b[2:], binary.BigEndian, b)
	case zeros(b, 1):
		return from16(b, binary.LittleEndian, b)
	case zeros(b, 0):
		return from16(b, binary.BigEndian, b)
	}
	return b
}

// zeros reports whether zeros stand at every other byte only, from the given one
// on, and at no fewer than half of those places.
func zeros(b []byte, from int) bool {
	if len(b) == 0 || len(b)%2 != 0 {
		return false
	}
	n := 0
	for i, c := range b {
		if c != 0 {
			continue
		}
		if i%2 != from {
			return false
		}
		n++
	}
	return 4*n >= len(b)
}

// from16 decodes UTF-16; what is none of it stays what it was.
func from16(b []byte, order binary.ByteOrder, was []byte) []byte {
	if len(b)%2 != 0 {
		return was
	}
	text := make([]byte, 0, len(b))
	for i := 0; i < len(b); i += 2 {
		r := rune(order.Uint16(b[i:]))
		if utf16.IsSurrogate(r) {
			if i+4 > len(b) {
				return was
			}
			i += 2
			if r = utf16.DecodeRune(r, rune(order.Uint16(b[i:]))); r == utf8.RuneError {
				return was
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return text
}

// blanks are what editors and copying leave around a value: white space, line ends,
// a mark that was joined in with another file.
const blanks = " \t\r\n\v\f\u00a0\u200b\ufeff"

// Value is the one value that a file holds, such as a token: its text without
// blanks and line ends around it.
func Value(b []byte) string { return strings.Trim(string(Decode(b)), blanks) }

// TrimEnd is a text without the blanks and line ends after it.
func TrimEnd(b []byte) []byte { return bytes.TrimRight(b, blanks) }

// NameNonASCII names the character that begins at a byte of text, as in "U+00A0 (no-break space)". It is for the
// errors of parsers that look at single bytes. It returns "" for ASCII, and for an offset outside the text.
func NameNonASCII(text []byte, offset int) string {
	if offset < 0 || offset >= len(text) || text[offset] < utf8.RuneSelf {
		return ""
	}
	switch r, size := utf8.DecodeRune(text[offset:]); {
	case size == 1:
		return fmt.Sprintf("0x%02X (not UTF-8)", text[offset])
	case strings.ContainsRune("\u00a0\u2007\u202f", r):
		return fmt.Sprintf("%U (no-break space)", r)
	case !unicode.IsPrint(r):
		return fmt.Sprintf("%U (invisible)", r)
	default:
		return fmt.Sprintf("%#U", r)
	}
}
