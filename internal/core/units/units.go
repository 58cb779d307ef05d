// Package units reads sizes, rates, times, numbers, booleans and endpoints as people type them, and as Strake itself
// prints them. Flags, the configuration and the REST API all use it.
//
// It owns: the units, their meaning, and the messages for invalid values. It must not know what a value is for,
// nor its bounds.
package units

import (
	"fmt"
	"math/big"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Error says why a text is not a value of the wanted kind. Its kind is fsapi.Invalid.
type Error struct {
	Text string // as it was given
	Want string // the expected kind of value, with an example
	Hint string // how to correct the text; may be empty
}

// Error implements error.
func (e *Error) Error() string {
	s := fmt.Sprintf("%q is not %s", e.Text, e.Want)
	if e.Hint != "" {
		s += ": " + e.Hint
	}
	return s
}

// Unwrap returns fsapi.Invalid.
func (e *Error) Unwrap() error { return fsapi.Invalid }

// maxNumber is how long a number may be, in bytes.
const maxNumber = 40

const digits = "0123456789"

// number cuts a decimal number, with a point or a comma, off the front of s. ok is false where there is none, or where
// the comma may separate thousands.
func number(s string) (n *big.Rat, rest string, ok bool) {
	rest = strings.TrimLeft(s, digits+".,")
	text := s[:len(s)-len(rest)]
	plain := strings.ReplaceAll(text, ",", ".")
	if len(text) > maxNumber || strings.Count(plain, ".") > 1 || strings.Trim(text, ",") != text || groupsThousands(text, ",") {
		return nil, s, false
	}
	n, ok = new(big.Rat).SetString(strings.TrimSuffix(plain, "."))
	return n, rest, ok
}

// groupsThousands reports whether s begins with a number such as 1,500, whose mark may separate thousands or decimals.
func groupsThousands(s, mark string) bool {
	before, after, _ := strings.Cut(s, mark)
	return before != "" && len(before) <= 3 && before[0] != '0' && strings.Trim(before, digits) == "" &&
		len(after)-len(strings.TrimLeft(after, digits)) == 3
}

// quantity splits a text into a number and its unit.
func quantity(text string) (n *big.Rat, unit string, ok bool) {
	n, unit, ok = number(strings.TrimPrefix(strings.TrimSpace(text), "+"))
	return n, strings.TrimSpace(unit), ok
}

// IsUnit reports whether a word is the unit of a size, a rate or a time, and so belongs to a number before it.
func IsUnit(word string) bool {
	_, notRate := ParseRate("8" + word)
	_, notSize := ParseSize("1" + word)
	_, notTime := ParseTime("1" + word)
	return word != "" && !strings.Contains(digits+".,/", word[:1]) && (notRate == nil || notSize == nil || notTime == nil)
}

// hint returns advice on mistakes that all kinds of values share, a minus sign or thousands separators, or "".
func hint(text string) string {
	text = strings.TrimSpace(text)
	unit := strings.TrimLeft(text, digits+".,'’_ \u00a0\u202f")
	amount := strings.TrimSpace(strings.TrimSuffix(text, unit))
	unit = text[len(amount):]
	groups := strings.FieldsFunc(amount, func(r rune) bool { return r < '0' || r > '9' })
	switch {
	case strings.HasPrefix(text, "-"):
		return "it must not be negative"
	case len(groups) == 2 && groupsThousands(amount, ","):
		decimal := strings.TrimSuffix(strings.TrimRight(groups[0]+"."+groups[1], "0"), ".")
		return fmt.Sprintf("the comma is ambiguous: write %q or %q", decimal+unit, groups[0]+groups[1]+unit)
	case len(groups) < 2 || len(groups[1]) != 3 || len(groups) == 2 && strings.ContainsAny(amount, ".,"):
		return ""
	case len(groups[len(groups)-1]) != 3 || strings.Contains(amount, "."):
		return "leave out the separators of thousands"
	}
	return fmt.Sprintf("write %q", strings.Join(groups, "")+unit)
}

// scaleToInt returns n times unit, truncated to an integer. ok is false if that overflows an int64.
func scaleToInt(n *big.Rat, unit int64) (v int64, ok bool) {
	n = new(big.Rat).Mul(n, new(big.Rat).SetInt64(unit))
	q := new(big.Int).Quo(n.Num(), n.Denom())
	return q.Int64(), q.IsInt64()
}
