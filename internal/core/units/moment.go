package units

import (
	"strings"
	"time"
)

const wantMoment = `a moment such as "2027-01-31", "2027-01-31 15:04" or "2027-01-31T15:04:05Z"`

// moments are the forms of a moment. Those without an offset are local.
var moments = []string{
	time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04",
	"2006-01-02 15:04:05Z07:00", "2006-01-02 15:04:05 Z07:00", "2006-01-02 15:04:05 -0700", "2006-01-02 15:04:05", "2006-01-02 15:04", time.DateOnly,
}

// ParseMoment reads a moment: RFC 3339, or a date with or without a time of day, in
// loc where no offset is given. A date alone is its first instant. The error is an
// *Error.
func ParseMoment(text string, loc *time.Location) (time.Time, error) {
	s := strings.ToUpper(strings.Join(strings.Fields(text), " "))
	for _, form := range moments {
		if t, err := time.ParseInLocation(form, strings.ReplaceAll(s, "/", "-"), loc); err == nil {
			return t, nil
		}
	}
	e := &Error{Text: text, Want: wantMoment}
	if strings.ContainsAny(s, "/.") {
		e.Hint = "give the year first, then month and day"
	}
	return time.Time{}, e
}
