package units

import (
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const wantTime = `a time such as "10m", "1h30m" or "30d"`

// Units of time beyond those of package time.
const (
	Day  = 24 * time.Hour
	Week = 7 * Day
	Year = 365 * Day
)

// timeUnits are the units by their names in lower case.
var timeUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond, "ms": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": Day, "day": Day, "days": Day, "w": Week, "week": Week, "weeks": Week, "y": Year, "year": Year, "years": Year,
}

// ParseTime reads a length of time, not negative: numbers with units, added up, as
// in "90m", "1.5h", "1d12h" and "2 weeks". Beside those of time.ParseDuration
// there are d (24 hours), w (7 days) and y (365 days). "0" needs no unit. Letter case does not
// matter, but M is minutes only after hours or before seconds: other programs read it as months. The
// error is an *Error.
func ParseTime(text string) (time.Duration, error) {
	refuse := func(hint string) (time.Duration, error) {
		return 0, &Error{Text: text, Want: wantTime, Hint: hint}
	}
	rest := strings.TrimPrefix(strings.TrimSpace(text), "+")
	if rest == "" {
		return refuse("")
	}
	var sum, previous time.Duration
	for rest != "" {
		n, after, ok := number(rest)
		if !ok {
			return refuse(hint(text))
		}
		after = strings.TrimSpace(after)
		end := strings.IndexFunc(after, func(r rune) bool { return !unicode.IsLetter(r) })
		if end < 0 {
			end = len(after)
		}
		name := after[:end]
		rest = strings.TrimSpace(after[end:])
		unit, ok := timeUnits[strings.ToLower(name)]
		switch {
		case name == "" && rest == "" && sum == 0 && n.Sign() == 0:
			return 0, nil
		case name == "" && rest == "":
			return refuse("a unit is missing: s, m, h, d or w")
		case name == "M" && previous != time.Hour && Keyword(strings.TrimLeft(rest, digits+".,")) != "s":
			return refuse("M may be minutes or months: write minutes as in 5m, and months as days, as in 30d")
		case !ok && strings.HasPrefix(strings.ToLower(name), "mo"):
			return refuse("months differ in length: give days, as in 30d, or minutes, as in 5m")
		case !ok:
			return refuse(hint(text))
		}
		v, ok := scaleToInt(n, int64(unit))
		if !ok || time.Duration(v) > math.MaxInt64-sum {
			return refuse("it must be less than 292 years")
		}
		sum, previous = sum+time.Duration(v), unit
	}
	return sum, nil
}

// FormatTime writes a time as ParseTime reads it, exactly, without parts that are
// zero: "7d", "1h30m".
func FormatTime(d time.Duration) string {
	if d > Day && d%Day == 0 {
		return strconv.FormatInt(int64(d/Day), 10) + "d"
	}
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
