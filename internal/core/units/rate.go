package units

import (
	"math/big"
	"strings"
)

// Rate is a number of bytes per second.
type Rate int64

const wantRate = `a rate such as "10MiB/s" or "80Mbit/s"`

// ParseRate reads a size per second, as in "10M", "10 MB/s" and "10MBps", or bits per second, as in "80Mbit/s" and
// "80 Mbps". Prefixes of bits are powers of 1000, as network providers count them. "10Mb/s" is bytes, because existing
// configurations mean that; RateDoubt reports it. The error is an *Error.
func ParseRate(text string) (Rate, error) {
	refuse := func(hint string) (Rate, error) { return 0, &Error{Text: text, Want: wantRate, Hint: hint} }
	n, unit, ok := quantity(text)
	switch unit = withoutPerSecond(unit); {
	case strings.Contains(text, ":") && strings.Contains(text, ","):
		return refuse("a drive takes a timetable in --rate-schedule, or rate_schedule")
	case !ok:
		return refuse(hint(text))
	case strings.HasSuffix(unit, "BPS"):
		return refuse("it may be bits or bytes")
	case strings.HasSuffix(unit, "Bps"):
		unit = strings.TrimSuffix(unit, "ps")
	}
	factor, bits := bitUnit(unit)
	if bits {
		n.Mul(n, big.NewRat(1, 8))
	} else if shift, ok := sizeUnit(unit); ok && (shift > 0 || n.IsInt()) {
		factor = 1 << shift
	} else {
		return refuse(hint(text))
	}
	v, ok := scaleToInt(n, factor)
	if !ok || bits && v == 0 && n.Sign() > 0 { // 0 would be no limit
		return refuse("it must be between 1 B/s and 8 EiB/s")
	}
	return Rate(v), nil
}

func withoutPerSecond(unit string) string {
	if before, per, _ := strings.Cut(unit, "/"); strings.EqualFold(per, "s") || strings.EqualFold(per, "sec") {
		return strings.TrimSpace(before)
	}
	return unit
}

// bitUnit returns the number of bits in a unit such as Mbit, Mibit or Mbps.
func bitUnit(unit string) (bits int64, ok bool) {
	for _, name := range []string{"BIT", "BITS", "BPS"} {
		if prefix, found := strings.CutSuffix(strings.ToUpper(unit), name); found {
			bits, ok = map[string]int64{"": 1, "K": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "KI": 1 << 10, "MI": 1 << 20, "GI": 1 << 30, "TI": 1 << 40}[prefix]
		}
	}
	return bits, ok
}

// UnmarshalText is ParseRate.
func (r *Rate) UnmarshalText(text []byte) (err error) {
	*r, err = ParseRate(string(text))
	return err
}

// String formats the rate so that ParseRate reads it back exactly.
func (r Rate) String() string { return Size(r).String() }
