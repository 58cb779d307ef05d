package units

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Rates are bytes per second in each direction; 0 is no limit.
type Rates struct{ Write, Read Rate }

// String is the rates for people: "512KiB/s", "no limit", "writes 1MiB/s, reads no limit".
func (r Rates) String() string {
	text := func(r Rate) string {
		if r == 0 {
			return "no limit"
		}
		if r%1024 != 0 {
			return Size(r).Short() + "/s"
		}
		return r.String() + "/s"
	}
	if r.Write == r.Read {
		return text(r.Write)
	}
	return "writes " + text(r.Write) + ", reads " + text(r.Read)
}

// Timetable gives rates by time of day and day of the week. The zero Timetable limits
// nothing. It is not changed after ParseTimetable.
type Timetable struct {
	slots []slot // ascending
}

// slot is the rates from a minute of the week on. Sunday 00:00 is minute 0.
type slot struct {
	minute int
	rates  Rates
}

const (
	minutesPerDay = 24 * 60
	maxTimetable  = 4096    // bytes of text
	minSlotRate   = 1 << 10 // below it, providers drop uploads as idle
)

// ParseTimetable reads entries of the form [DAY-]HH:MM,RATE, separated by blanks, as in
// "08:00,512KiB 23:00,off". DAY is Mon to Sun, or the full name; without it, the entry is for every
// day. RATE is a Rate with a unit, "off", or WRITE:READ with one of these on each side. An entry
// holds until the next one begins. An empty text is the zero Timetable.
func ParseTimetable(text string) (Timetable, error) {
	if len(text) > maxTimetable {
		return Timetable{}, fmt.Errorf("it has %d bytes: want at most %d", len(text), maxTimetable)
	}
	var t Timetable
	taken := map[int]string{}
	for _, entry := range splitEntries(text) {
		minutes, rates, err := parseEntry(entry)
		if err != nil {
			return Timetable{}, fmt.Errorf("entry %q: %w", entry, err)
		}
		for _, m := range minutes {
			if other, ok := taken[m]; ok {
				return Timetable{}, fmt.Errorf("entries %q and %q begin at the same time: remove one", other, entry)
			}
			taken[m] = entry
			t.slots = append(t.slots, slot{m, rates})
		}
	}
	slices.SortFunc(t.slots, func(a, b slot) int { return cmp.Compare(a.minute, b.minute) })
	return t, nil
}

// splitEntries splits a timetable at white space, but not between a number and its unit.
func splitEntries(text string) (entries []string) {
	for field := range strings.FieldsSeq(text) {
		if unit, _, _ := strings.Cut(field, ":"); len(entries) > 0 && IsUnit(unit) {
			entries[len(entries)-1] += field
		} else {
			entries = append(entries, field)
		}
	}
	return entries
}

// CanonicalTimetable rewrites the rates of a valid timetable that older releases cannot read, such as bits, as bytes.
func CanonicalTimetable(text string) string {
	if _, err := ParseTimetable(text); err != nil {
		return text
	}
	return mapRates(text, func(rate string) string {
		r, err := ParseRate(rate)
		if err != nil || isPlainRate(rate) {
			return rate
		}
		return strings.TrimSuffix(r.String(), "B") + "B"
	})
}

// isPlainRate reports whether a rate is a number without a comma, a short unit of bytes, and perhaps "/s".
func isPlainRate(rate string) bool {
	unit := strings.TrimLeft(strings.TrimSuffix(strings.ToUpper(rate), "/S"), digits+"+.")
	_, ok := sizeUnit(unit)
	return ok && len(unit) <= len("KiB")
}

// TimetableDoubt is RateDoubt for the first doubtful rate of a timetable.
func TimetableDoubt(text string) (doubt string) {
	if _, err := ParseTimetable(text); err == nil {
		mapRates(text, func(rate string) string { doubt = cmp.Or(doubt, RateDoubt(rate)); return rate })
	}
	return doubt
}

// mapRates replaces each rate of a valid timetable. The text keeps its spacing unless a rate changes.
func mapRates(text string, replace func(string) string) string {
	entries := splitEntries(text)
	for i, entry := range entries {
		when, both, _ := strings.Cut(entry, ",")
		rates := strings.Split(both, ":")
		for j := range rates {
			rates[j] = replace(rates[j])
		}
		entries[i] = when + "," + strings.Join(rates, ":")
	}
	if slices.Equal(entries, strings.Fields(text)) {
		return text
	}
	return strings.Join(entries, " ")
}

// parseEntry returns the minutes of the week at which an entry begins, and its rates.
func parseEntry(entry string) (minutes []int, r Rates, err error) {
	when, rates, ok := strings.Cut(entry, ",")
	if !ok {
		return nil, r, fmt.Errorf(`want HH:MM,RATE without blanks, as in "08:00,512KiB 23:00,off"; an empty text is no schedule`)
	}
	if minutes, err = parseStart(when); err != nil {
		return nil, r, err
	}
	write, read, both := strings.Cut(rates, ":")
	if !both {
		read = write
	}
	if r.Write, err = parseSlotRate(write); err == nil {
		r.Read, err = parseSlotRate(read)
	}
	return minutes, r, err
}

func parseStart(when string) (minutes []int, err error) {
	day, clock, oneDay := strings.Cut(when, "-")
	if !oneDay {
		clock = when
	}
	at, err := time.Parse("15:04", clock)
	if err != nil {
		return nil, fmt.Errorf("%q is no time of day: want 00:00 to 23:59", clock)
	}
	for d := time.Sunday; d <= time.Saturday; d++ {
		if !oneDay || strings.EqualFold(day, d.String()) || strings.EqualFold(day, d.String()[:3]) {
			minutes = append(minutes, int(d)*minutesPerDay+at.Hour()*60+at.Minute())
		}
	}
	if minutes == nil {
		return nil, fmt.Errorf("%q is no day: want Mon, Tue, Wed, Thu, Fri, Sat or Sun", day)
	}
	return minutes, nil
}

func parseSlotRate(text string) (r Rate, err error) {
	if strings.EqualFold(text, "off") {
		return 0, nil
	}
	switch r, err = ParseRate(text); {
	case err != nil:
		return 0, fmt.Errorf("%q is no rate: want one such as 512KiB, or off", text)
	case r < minSlotRate:
		return 0, fmt.Errorf("the rate %q is too low: want at least 1KiB, or off for no limit", text)
	case strings.Trim(text, digits+"+.,") == "": // rclone reads it as KiB, and --rate as bytes
		return 0, fmt.Errorf("the rate %q needs a unit, as in %sKiB", text, text)
	}
	return r, nil
}

// IsZero reports whether the timetable has no entries.
func (t Timetable) IsZero() bool { return len(t.slots) == 0 }

// At returns the rates at a time, which is read in its own time zone. Neither is above most,
// unless that is 0.
func (t Timetable) At(now time.Time, most Rates) Rates {
	if t.IsZero() {
		return most
	}
	minute := int(now.Weekday())*minutesPerDay + now.Hour()*60 + now.Minute()
	r := t.slots[len(t.slots)-1].rates // of the week before
	for _, s := range t.slots {
		if s.minute > minute {
			break
		}
		r = s.rates
	}
	return Rates{lower(r.Write, most.Write), lower(r.Read, most.Read)}
}

// lower returns the stricter of two rates.
func lower(a, b Rate) Rate {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}
