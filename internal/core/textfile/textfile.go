// Package textfile reads text as people, editors and systems save it: with or
// without a byte-order mark, in UTF-8 or UTF-16, with any line ends.
//
// It owns: the size limit, detecting the encoding, and trimming. It must not know what the text means.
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

// Decode converts a file to UTF-8 without a byte-order mark. It recognizes UTF-16 by its mark, or by the zero
// bytes of its Latin characters. Other input is returned unchanged. The result may alias b.
func Decode(b []byte) []byte {
	switch {
	case bytes.HasPrefix(b, markUTF8):
		return b[len(markUTF8):]
	case bytes.HasPrefix(b, markLE):
		return fromUTF16(b[2:], binary.LittleEndian, b)
	case bytes.HasPrefix(b, markBE):
		return fromUTF16(b[2:], binary.BigEndian, b)
	case looksLikeUTF16(b, 1):
		return fromUTF16(b, binary.LittleEndian, b)
	case looksLikeUTF16(b, 0):
		return fromUTF16(b, binary.BigEndian, b)
	}
	return b
}

// looksLikeUTF16 reports whether b looks like UTF-16 whose high bytes are at offsets of the parity from: at least half of
// those are zero, and no other byte is.
func looksLikeUTF16(b []byte, from int) bool {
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

// fromUTF16 converts UTF-16 to UTF-8. It returns fallback if b is not valid UTF-16.
func fromUTF16(b []byte, order binary.ByteOrder, fallback []byte) []byte {
	if len(b)%2 != 0 {
		return fallback
	}
	text := make([]byte, 0, len(b))
	for i := 0; i < len(b); i += 2 {
		r := rune(order.Uint16(b[i:]))
		if utf16.IsSurrogate(r) {
			if i+4 > len(b) {
				return fallback
			}
			i += 2
			if r = utf16.DecodeRune(r, rune(order.Uint16(b[i:]))); r == utf8.RuneError {
				return fallback
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return text
}

// blanks are the characters that editors and pasting leave around a value: white space, and byte-order marks
// from concatenated files.
const blanks = " \t\r\n\v\f\u00a0\u200b\ufeff"

// Value decodes and trims a file that holds a single value, such as a token.
func Value(b []byte) string { return strings.Trim(string(Decode(b)), blanks) }

// TrimEnd removes trailing blanks and line ends.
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
