package durability

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Share returns the fraction of all loss events that t accounts for.
func (r *Result) Share(t Term) float64 { return t.Rate / hazard(r.Loss) }

// Explain describes the affected data, and what happens to each of its copies. names has the names of
// System.Copies.
func (t Term) Explain(names []string) string {
	var parts []string
	for i, c := range t.Copies {
		name := fmt.Sprint(c)
		if c < len(names) {
			name = names[c]
		}
		parts = append(parts, fmt.Sprintf("%s: %s", name, t.Causes[i]))
	}
	return t.data() + ": " + strings.Join(parts, "; ")
}

// data describes the term's range of ages.
func (t Term) data() string {
	switch {
	case t.Age[0] == 0 && math.IsInf(t.Age[1], 1):
		return "all data"
	case math.IsInf(t.Age[1], 1):
		return "data older than " + formatYears(t.Age[0])
	case t.Age[0] == 0:
		return "data of the last " + formatYears(t.Age[1])
	}
	return "data of an age from " + formatYears(t.Age[0]) + " to " + formatYears(t.Age[1])
}

// Text formats the value in a convenient unit, such as minutes for 2e-6 years.
func (in Input) Text() string {
	v := in.Figure.Value
	switch in.Unit {
	case "years":
		return formatYears(v)
	case "bytes":
		return formatBytes(v)
	case "bytes/s":
		return formatBytes(v) + "/s"
	}
	return fmt.Sprintf("%.3g %s", v, in.Unit)
}

// formatYears formats a number of years in the largest unit that fits.
func formatYears(years float64) string {
	for _, u := range []struct {
		years float64
		name  string
	}{{1, "year"}, {1 / 365.25, "day"}, {1 / 8766.0, "hour"}, {1 / 8766.0 / 60, "minute"}} {
		if years >= u.years {
			return plural(years/u.years, u.name)
		}
	}
	return plural(years*secondsAYear, "second")
}

func plural(n float64, unit string) string {
	text := fmt.Sprintf("%.3g %s", n, unit)
	if strings.HasPrefix(text, "1 ") {
		return text
	}
	return text + "s"
}

// formatBytes formats bytes with a decimal prefix, as the rest of the model uses.
func formatBytes(bytes float64) string {
	unit := "B"
	for _, u := range []string{"kB", "MB", "GB", "TB", "PB", "EB"} {
		if bytes < 999.5 {
			break
		}
		bytes, unit = bytes/1000, u
	}
	return fmt.Sprintf("%.3g %s", bytes, unit)
}

// explainEvents names events that coincide, as in "a fire or burglary, together with the loss of a bucket".
func explainEvents(events []Event) string {
	var parts []string
	for _, e := range events {
		text := [...]string{
			"a dead disk", "a bad block", "the loss of a failure domain",
			"an object that a provider loses", "the loss of a bucket", "a fire or burglary",
		}[e.Cause]
		if e.Count > 1 {
			text = fmt.Sprintf("%d dead disks at once", e.Count)
		}
		if !slices.Contains(parts, text) {
			parts = append(parts, text)
		} else if e.Cause != SiteLoss {
			parts = append(parts, text+" on another tier")
		}
	}
	return strings.Join(parts, ", together with ")
}

// longestOdds caps the odds that are shown. Beyond it, bugs and human error dominate, and the model has neither.
const longestOdds = 1e6

// Odds formats a probability with two significant digits, as in "1 in 1,200".
func Odds(p float64) string {
	unit := math.Pow(10, math.Floor(math.Log10(1/p))-1)
	switch n := math.Round(1/p/unit) * unit; {
	case p == 0 || n >= longestOdds:
		return "less than 1 in 1,000,000"
	case n >= 1000:
		return fmt.Sprintf("1 in %d,%03d", int(n)/1000, int(n)%1000)
	default:
		return fmt.Sprintf("1 in %.3g", n)
	}
}
