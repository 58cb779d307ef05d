package units

import (
	"strings"
	"testing"
	"time"
)

func TestTimetable(t *testing.T) {
	const k, m = 1 << 10, 1 << 20
	zone := time.FixedZone("east", 5*3600)
	for _, c := range []struct {
		text, at   string // 4 January 2027 is a Monday
		most, want Rates
	}{
		{"", "04 12:00", Rates{m, m}, Rates{m, m}},
		{"08:00,512KiB 23:00,off", "04 07:59", Rates{}, Rates{}},
		{"08:00,512KiB 23:00,off", "04 08:00", Rates{}, Rates{512 * k, 512 * k}},
		{"23:00,off 8:00,512k/s", "04 22:59", Rates{}, Rates{512 * k, 512 * k}},
		{"08:00,512KiB 23:00,off", "04 23:00", Rates{m, m}, Rates{m, m}},
		{"08:00,2M", "03 00:00", Rates{m, m}, Rates{m, m}},
		{"08:00,1M:off", "04 09:00", Rates{}, Rates{Write: m}},
		{"Mon-08:00,1M friday-18:00,2M", "03 12:00", Rates{}, Rates{2 * m, 2 * m}},
		{"Mon-08:00,1M friday-18:00,2M", "06 02:00", Rates{}, Rates{m, m}},
	} {
		table, err := ParseTimetable(c.text)
		at, terr := time.ParseInLocation("2006-01-02 15:04", "2027-01-"+c.at, zone)
		if got := table.At(at, c.most); err != nil || terr != nil || got != c.want {
			t.Errorf("%q at %s: %v, want %v (%v, %v)", c.text, c.at, got, c.want, err, terr)
		}
	}
	for text, want := range map[string]string{
		"off": "HH:MM,RATE", "08:00, 1M": "no rate", "24:00,1M": "no time of day", "8,1M": "no time of day", "Mo-08:00,1M": "no day",
		"08:00,0": "too low", "08:00,512": "too low", "08:00,2048": "needs a unit", "08:00,-1M": "rate", "08:00,1M:": "no rate",
		"08:00,1M,23:00,off": "no rate", "08:00,1M Mon-08:00,2M": "same time", strings.Repeat(" ", 5000): "at most",
	} {
		if _, err := ParseTimetable(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.30q: %v, want %q", text, err, want)
		}
	}
}
