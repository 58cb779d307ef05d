package units

import (
	"strconv"
	"strings"
)

// ParseBool reads true, yes, on or 1, and false, no, off or 0, in any letter case. The error is an *Error.
func ParseBool(text string) (bool, error) {
	switch Keyword(text) {
	case "true", "t", "yes", "on", "1":
		return true, nil
	case "false", "f", "no", "off", "0":
		return false, nil
	}
	return false, &Error{Text: text, Want: "true or false"}
}

// ParseNumber reads what strconv.ParseFloat does, a decimal comma, and a percentage: "2,5 %" is 0.025. The error is an
// *Error.
func ParseNumber(text string) (float64, error) {
	s, percent := strings.CutSuffix(strings.TrimSpace(text), "%")
	v, err := strconv.ParseFloat(strings.Replace(strings.TrimSpace(s), ",", ".", 1), 64)
	if err != nil || groupsThousands(strings.TrimLeft(s, "+-"), ",") {
		return 0, &Error{Text: text, Want: "a number", Hint: hint(text)}
	}
	if percent {
		v /= 100
	}
	return v, nil
}

// Keyword returns the canonical spelling of one of a fixed set of words, such as a tier.
func Keyword(text string) string { return strings.ToLower(strings.TrimSpace(text)) }
