package durability

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Share is the part of the events in which anything is lost that are t's.
func (r *Result) Share(t Term) float64 { return t.Rate / hazard(r.Loss) }

// Explain says a term in words: which data, and what happens to each of its
// copies. names are those of System.Copies.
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

// data is which data a term concerns.
func (t Term) data() string {
	switch {
	case t.Age[0] == 0 && math.IsInf(t.Age[1], 1):
		return "all data"
	case math.IsInf(t.Age[1], 1):
		return "data older than " + span(t.Age[0])
	case t.Age[0] == 0:
		return "data of the last " + span(t.Age[1])
	}
	return "data of an age from " + span(t.Age[0]) + " to " + span(t.Age[1])
}

// Text is the figure in a unit that people read: a time of 2e-6 years is a minute.
func (in Input) Text() string {
	v := in.Figure.Value
	switch in.Unit {
	case "years":
		return span(v)
	case "bytes":
		return amount(v)
	case "bytes/s":
		return amount(v) + "/s"
	}
	return fmt.Sprintf("%.3g %s", v, in.Unit)
}

// span is years in a unit that suits.
func span(years float64) string {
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

// amount is bytes with the prefix that suits, of powers of ten as in the rest of the
// model.
func amount(bytes float64) string {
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
		text := [...]string{"a dead disk", "a bad block", "the loss of a failure domain", "an object that a provider loses", "the loss of a bucket", "a fire or burglary"}[e.Cause]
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

// longestOdds is where figures stop to mean anything: bugs and mistakes, which the model leaves out, are likelier.
const longestOdds = 1e6

// Odds is a probability for people, to two digits, as in "1 in 1,200".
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
