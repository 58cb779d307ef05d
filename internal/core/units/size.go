package units

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// Size is a number of bytes. As JSON it is a number; a string such as "64MiB" is
// read, too.
type Size int64

const wantSize = `a size such as "64MiB"`

// prefixes of sizes, each 1024 times the one before.
const prefixes = "KMGTPE"

// ParseSize reads a number of bytes, not negative, with or without a unit: K, M,
// G, T, P or E in either case, which iB or B may follow, and blanks between. All
// units are powers of 1024, so that 1K, 1KB and 1KiB are the same. Fractions of a
// unit are possible ("1.5GiB", "1,5 GB"). The error is an *Error.
func ParseSize(text string) (Size, error) {
	refuse := func(hint string) (Size, error) { return 0, &Error{Text: text, Want: wantSize, Hint: hint} }
	n, unit, ok := quantity(text)
	if !ok {
		return refuse(hint(text))
	}
	shift, ok := sizeUnit(unit)
	switch {
	case !ok:
		return refuse(hint(text))
	case shift == 0 && !n.IsInt():
		return refuse("part of a byte is not possible; is a unit missing, as in 1.5G?")
	}
	v, ok := scaleToInt(n, 1<<shift)
	if !ok {
		return refuse("it must be less than 8 EiB")
	}
	return Size(v), nil
}

// sizeUnit is the power of two that a unit stands for.
func sizeUnit(unit string) (shift int, ok bool) {
	unit = strings.ToUpper(unit)
	switch unit {
	case "", "B", "BYTE", "BYTES":
		return 0, true
	}
	i := strings.IndexByte(prefixes, unit[0])
	switch unit[1:] {
	case "", "B", "I", "IB", "BYTE", "BYTES":
		return 10 * (i + 1), i >= 0
	}
	return 0, false
}

// String is the size as ParseSize reads it, exactly: "64MiB", "1000".
func (s Size) String() string {
	for i := len(prefixes); i > 0; i-- {
		if s != 0 && s%(1<<(10*i)) == 0 {
			return fmt.Sprintf("%d%ciB", s>>(10*i), prefixes[i-1])
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// Short is the size for people, rounded: "1.5 GiB", "12 B".
func (s Size) Short() string {
	if s < 1024 {
		return fmt.Sprintf("%d B", int64(s))
	}
	f, i := float64(s)/1024, 0
	for f >= 1024 && i < len(prefixes)-1 {
		f, i = f/1024, i+1
	}
	return fmt.Sprintf("%.1f %ciB", f, prefixes[i])
}

// UnmarshalText is ParseSize.
func (s *Size) UnmarshalText(text []byte) (err error) {
	*s, err = ParseSize(string(text))
	return err
}

// UnmarshalJSON reads a whole number of bytes, or a string as ParseSize does.
func (s *Size) UnmarshalJSON(b []byte) error {
	if len(b) == 0 || b[0] != '"' {
		return json.Unmarshal(b, (*int64)(s))
	}
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return err
	}
	return s.UnmarshalText([]byte(text))
}

// FormatSize formats n bytes as Size.Short does.
func FormatSize(n int64) string { return Size(n).Short() }
