package durability

import "time"

// Source is the provenance of a parameter.
type Source uint8

// The sources, the least reliable first.
const (
	Assumed  Source = iota // a default of this program
	Given                  // by the administrator
	Stated                 // by a vendor or provider
	Measured               // by this system
)

// String returns the source's name.
func (s Source) String() string {
	if int(s) < 4 {
		return [...]string{"assumed", "given", "stated", "measured"}[s]
	}
	return "unknown"
}

// Figure is a parameter of the model with its provenance. The field that holds it gives the unit.
type Figure struct {
	Value  float64
	Source Source
}

// Year is 365.25 days, the model's unit of time.
const Year = 8766 * time.Hour

// Years converts a duration to years.
func Years(d time.Duration) float64 { return float64(d) / float64(Year) }

// Defaults for parameters that are not set. docs/internals/promises.md justifies them.
const (
	AssumedAFR    = 0.015 // annual failure rate of a drive
	AssumedLatent = 0.05  // bad blocks in a terabyte (10^12 bytes), a year
	AssumedDomain = 0.001 // annual probability of permanently losing a failure domain, site or bucket
	AssumedRepair = 50e6  // bytes a second
	AssumedScrub  = 30    // days
	AssumedDetect = 1     // days until repair starts
)

// Or returns f, or the assumed value def if f is the zero Figure, which means unset.
func (f Figure) Or(def float64) Figure {
	if f == (Figure{}) {
		return Figure{Value: def}
	}
	return f
}
