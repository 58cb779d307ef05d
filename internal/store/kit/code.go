package kit

import (
	"bytes"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A line of the code is its number, 20 bytes of the payload in eight groups of four symbols, and a ninth group
// that checks the line. The symbols are those of Crockford's base 32: case does not matter, and what looks
// alike on paper means the same.
const (
	alphabet     = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	lineBytes    = 20
	dataSymbols  = 32
	groupSymbols = 4
	lineSymbols  = dataSymbols + groupSymbols
	maxLines     = 999
)

// MaxSize bounds the text that Parse reads, in bytes.
const MaxSize = 1 << 20

func encoding() *base32.Encoding { return base32.NewEncoding(alphabet).WithPadding(base32.NoPadding) }

// lineCheck is the last group of a line: the first 20 bits of the CRC-32C of its number and its bytes.
func lineCheck(number int, data []byte) string {
	sum := checksum(append(binary.BigEndian.AppendUint16(nil, uint16(number)), data...))
	return encoding().EncodeToString(binary.BigEndian.AppendUint32(nil, sum))[:groupSymbols]
}

// codeLines encodes a payload, whose length is a multiple of lineBytes, as numbered lines.
func codeLines(payload []byte) (lines []string) {
	for number := 1; len(payload) > 0; number++ {
		data := payload[:lineBytes]
		line, symbols := fmt.Sprintf("%02d:", number), encoding().EncodeToString(data)+lineCheck(number, data)
		for ; symbols != ""; symbols = symbols[groupSymbols:] {
			line += " " + symbols[:groupSymbols]
		}
		lines, payload = append(lines, line), payload[lineBytes:]
	}
	return lines
}

// symbolsOf normalizes the letters and digits of a text to the alphabet's spelling, and drops other characters.
func symbolsOf(text string) string {
	return strings.Map(func(r rune) rune {
		if r >= '０' && r <= 'ｚ' { // full width, from an East Asian keyboard
			r -= '０' - '0'
		}
		switch r = unicode.ToUpper(r); {
		case r == 'O':
			return '0'
		case r == 'I' || r == 'L':
			return '1'
		case r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r):
			return -1
		}
		return r
	}, text)
}

// decodeLine returns the bytes of a line, or nil if its length or checksum is wrong for that line number.
func decodeLine(number int, symbols string) []byte {
	if len(symbols) != lineSymbols {
		return nil
	}
	data, err := encoding().DecodeString(symbols[:dataSymbols])
	if err != nil || lineCheck(number, data) != symbols[dataSymbols:] {
		return nil
	}
	return data
}

// scan holds the code lines found in a text, by line number.
type scan struct {
	good  map[int][]byte
	bad   map[int]int // symbol counts of lines that look like code but fail their checksum
	mixed bool        // two valid lines have the same number and differ
}

// scanText finds the lines wherever they are. A mail program may have quoted, joined or broken them.
func scanText(text string) *scan {
	s := &scan{good: map[int][]byte{}, bad: map[int]int{}}
	text = regexp.MustCompile(`[\s\p{Z}](\d{2,3}:)`).ReplaceAllString(text, "\n$1")
	numbered := regexp.MustCompile(`^[^\pL\d]*([0-9OoIl]{1,3})[^\pL\d](.*)`)
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
	for i, line := range lines {
		m := numbered.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		number, _ := strconv.Atoi(symbolsOf(m[1])) // they are digits
		symbols := symbolsOf(m[2])
		whole := symbols
		for _, next := range lines[i+1 : min(i+3, len(lines))] {
			if len(whole) < lineSymbols {
				whole += symbolsOf(next)
			}
		}
		s.add(number, decodeLine(number, whole[:min(len(whole), lineSymbols)]), len(symbols))
	}
	return s
}

// maxGap is how many symbols scanSymbols allows between two lines: the footer and header of a printed page.
const maxGap = 400

// scanSymbols finds the lines by their checks alone, if they are in order. Their numbers and breaks may be gone.
func scanSymbols(text string) *scan {
	s := &scan{good: map[int][]byte{}}
	symbols := symbolsOf(text)
	start := encoding().EncodeToString([]byte{version, 0})[:2] // a payload has fewer than 16 KiB in practice
	next, last, end := 1, 0, 0
	for at := 0; at+lineSymbols <= len(symbols); at++ {
		line := symbols[at : at+lineSymbols]
		var data []byte
		if next <= last && at-end <= maxGap {
			data = decodeLine(next, line)
		}
		if data == nil && strings.HasPrefix(line, start) {
			if data = decodeLine(1, line); data != nil {
				next, last = 1, linesFor(int(binary.BigEndian.Uint16(data[1:])))
			}
		}
		if data != nil {
			s.add(next, data, lineSymbols)
			next, end = next+1, at+lineSymbols
			at = end - 1
		}
	}
	return s
}

// add records a line of n symbols. data is nil if its checksum failed.
func (s *scan) add(number int, data []byte, n int) {
	const slack = 2 * groupSymbols // an invalid line whose length is further off is taken for prose
	switch was := s.good[number]; {
	case data == nil && n >= lineSymbols-slack && n <= lineSymbols+slack:
		s.bad[number] = n
	case data != nil:
		s.mixed = s.mixed || was != nil && !bytes.Equal(was, data)
		s.good[number] = data
	}
}

// faults says what is wrong with each of the first n lines.
func (s *scan) faults(n int) (list []string) {
	const limit = 10
	for number := 1; number <= n && len(list) < limit; number++ {
		switch symbols, typed := s.bad[number]; {
		case s.good[number] != nil:
		case !typed:
			list = append(list, fmt.Sprintf("line %02d is missing or incomplete", number))
		case symbols != lineSymbols:
			list = append(list, fmt.Sprintf("line %02d has %d letters and digits instead of %d", number, symbols, lineSymbols))
		default:
			list = append(list, fmt.Sprintf("line %02d has a typing error", number))
		}
	}
	return list
}

// Parse reads a kit from its page, or from the numbered lines alone, however the text was saved, mailed or
// typed. fsapi.Invalid names the lines that are wrong, and never repeats their content. fsapi.NotSupported:
// the kit is of a newer format.
func Parse(text []byte) (*Kit, error) {
	if len(text) > MaxSize {
		return nil, fsapi.Errorf(fsapi.Invalid, "this is no recovery kit: it is larger than %d bytes. Copy its numbered lines into a text file", MaxSize)
	}
	best := &scan{}
	for _, reading := range decodings(text) {
		for _, find := range []func(string) *scan{scanText, scanSymbols} {
			s := find(reading)
			if k, err := s.kit(); err == nil || s.mixed {
				return k, err
			}
			if len(s.good) > len(best.good) {
				best = s
			}
		}
	}
	return best.kit()
}

// HasCodeLine reports whether text has an intact line of a kit's code.
func HasCodeLine(text []byte) bool {
	return len(text) <= MaxSize && len(scanText(string(text)).good) > 0
}

// kit decodes the lines, or says what is wrong with them.
func (s *scan) kit() (*Kit, error) {
	if len(s.good) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "this is no recovery kit: give a file of plain text with its numbered lines, "+
			"which look like '01: ABCD 1234 …'. From a PDF or a picture, copy or type them into one")
	}
	if s.mixed {
		return nil, errMixed()
	}
	n := 0
	for number := range s.good {
		n = max(n, number)
	}
	if first := s.good[1]; first != nil {
		if first[0] != version {
			return nil, fsapi.Errorf(fsapi.NotSupported,
				"the recovery kit has format %d, and this release reads format %d: install a newer one", first[0], version)
		}
		n = linesFor(int(binary.BigEndian.Uint16(first[1:])))
	}
	if faults := s.faults(max(n, 1)); len(faults) > 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "the code of the recovery kit is not complete: %s. Compare it with the original",
			strings.Join(faults, "; "))
	}
	var payload []byte
	for number := 1; number <= n; number++ {
		payload = append(payload, s.good[number]...)
	}
	return decodePayload(payload)
}
