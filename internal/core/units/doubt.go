package units

import (
	"fmt"
	"strings"
)

// minBare is the smallest number without a unit that is plausible as a quota, a capacity or a rate.
const minBare = 64 << 10

// SizeDoubt explains why a valid quota or capacity is probably not what was meant, and how to write it. It returns ""
// for a size that is clear, or invalid.
func SizeDoubt(text string) string {
	v, err := ParseSize(text)
	if err != nil || v == 0 {
		return ""
	}
	if _, unit, _ := quantity(text); unit == "" && v < minBare {
		return fmt.Sprintf("%q has no unit, so it means %d bytes: write %[2]dGB or %[2]dMB, or %[2]dB if you mean bytes", text, int64(v))
	}
	return pointDoubt(text, v.Short())
}

// RateDoubt is SizeDoubt for a rate.
func RateDoubt(text string) string {
	v, err := ParseRate(text)
	if err != nil || v == 0 {
		return ""
	}
	_, unit, _ := quantity(text)
	amount := strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(text), unit))
	switch unit = withoutPerSecond(unit); {
	case unit == "" && v < minBare:
		return fmt.Sprintf("%q has no unit, so it means %d bytes per second: write %[2]dMB/s or %[2]dMbit/s, or %[2]dB/s if you mean that", text, int64(v))
	case strings.HasSuffix(unit, "b"):
		return fmt.Sprintf("%q is ambiguous, and means bytes here: write %sB/s for bytes, or %[2]sbit/s for bits",
			text, amount+strings.ToUpper(unit[:min(1, len(unit)-1)]))
	}
	return pointDoubt(text, Size(v).Short()+"/s")
}

// pointDoubt reports a point that separates thousands in many countries.
func pointDoubt(text, means string) string {
	if !groupsThousands(strings.TrimSpace(text), ".") {
		return ""
	}
	return fmt.Sprintf("%q is ambiguous, and means %s here: write %q for thousands, or use more or fewer than three decimals",
		text, means, strings.Replace(text, ".", "", 1))
}
