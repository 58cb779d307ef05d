package units

import (
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestParseSize(t *testing.T) {
	for text, want := range map[string]Size{
		"0": 0, "512": 512, "+5M": 5 << 20, "1B": 1, "12 B": 12, "5 bytes": 5,
		"4k": 4 << 10, "4K": 4 << 10, "4KB": 4 << 10, "4kb": 4 << 10, "4KiB": 4 << 10, "4Ki": 4 << 10,
		"16 MB": 16 << 20, "16.0 MiB": 16 << 20, "16\u00a0MiB": 16 << 20, " 2G\r\n": 2 << 30,
		"1.5GiB": 3 << 29, "1.5 g": 3 << 29, ".5K": 512, "1T": 1 << 40, "3P": 3 << 50, "7E": 7 << 60,
		"9223372036854775807": math.MaxInt64, "0.1K": 102, "1,5 GB": 3 << 29, "0,125K": 128, "2 GByte": 2 << 30,
	} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("ParseSize(%q) = %d, %v; want %d", text, int64(got), err, int64(want))
		}
	}
}

// What is wrong is named, with a right example.
func TestParseSizeRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"": `such as "64MiB"`, "B": "64MiB", "many": "64MiB", "5i": "64MiB", "5iB": "64MiB", "1e5": "64MiB", "0x10": "64MiB", "1.2.3M": "64MiB",
		"10%": "64MiB", "5 M M": "64MiB", "-5M": "must not be negative",
		"1,500 GB": `ambiguous: write "1.5 GB" or "1500 GB"`, "1.500,5M": "thousands", "1,G": "64MiB", "1,000,000": `"1000000"`, "1'000": `"1000"`, "1.5": "1.5G", "8E": "less than 8 EiB", "9223372036854775808": "less than 8 EiB",
		strings.Repeat("9", 500) + "M": "64MiB",
	} {
		if got, err := ParseSize(text); !errors.Is(err, fsapi.Invalid) || fsapi.KindOf(err) != fsapi.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseSize(%q) = %d, %v; want an error with %q", text, int64(got), err, want)
		}
	}
}

func TestParseTime(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1H30M": 90 * time.Minute, "1M30S": 90 * time.Second, "1,5\u00a0Hours": 90 * time.Minute, "5 MIN": 5 * time.Minute,
		"0": 0, "0s": 0, "90m": 90 * time.Minute, "1.5h": 90 * time.Minute, "30d": 30 * Day, "30D": 30 * Day, "1d12h": 36 * time.Hour, "1d 12h": 36 * time.Hour,
		"2w": 2 * Week, "2 weeks": 2 * Week, "1 day": Day, "1y": Year, "10 min": 10 * time.Minute, "250ms": 250 * time.Millisecond, "1µs": time.Microsecond,
		"720h0m0s": 30 * Day, "1h0m0.5s": time.Hour + time.Second/2, "+5m": 5 * time.Minute, ".5h": 30 * time.Minute, "1.5d": 36 * time.Hour, "30d\n": 30 * Day,
	} {
		if got, err := ParseTime(text); err != nil || got != want {
			t.Errorf("ParseTime(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestParseTimeRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"": "30d", "soon": "30d", "h": "30d", "1:30": "30d", "5 x": "30d", "1h 5": "unit is missing", "30": "unit is missing",
		"-1h": "must not be negative", "5M": "5m", "2 months": "30d", "3mo": "30d", "1,500h": `"1.5h"`, "1Y6M": "minutes or months", "1M2D": "minutes or months", "300y": "292 years", "290y 290y": "292 years",
	} {
		if got, err := ParseTime(text); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseTime(%q) = %v, %v; want an error with %q", text, got, err, want)
		}
	}
}

// What is printed is read, and what package time reads is read alike.
func TestRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := Size(rapid.Int64Range(0, math.MaxInt64).Draw(t, "size")) >> rapid.IntRange(0, 62).Draw(t, "shift") << (10 * rapid.IntRange(0, 1).Draw(t, "unit"))
		if s < 0 {
			return
		}
		if got, err := ParseSize(s.String()); err != nil || got != s {
			t.Fatalf("%d prints as %q, which is %d, %v", int64(s), s, int64(got), err)
		}
		if got, err := ParseSize(s.Short()); s < 1<<62 && (err != nil || math.Abs(float64(got-s)) > float64(s)/10) {
			t.Fatalf("%d prints as %q, which is %d, %v", int64(s), s.Short(), int64(got), err)
		}
		d := time.Duration(s)
		for _, text := range []string{d.String(), FormatTime(d)} {
			if got, err := ParseTime(text); err != nil || got != d {
				t.Fatalf("%d prints as %q, which is %d, %v", int64(d), text, int64(got), err)
			}
		}
	})
}

// JSON is what it was for a plain number, and text is read, too.
func TestJSON(t *testing.T) {
	type record struct {
		Size Size `json:"size"`
	}
	for text, want := range map[string]record{
		`{"size":65536}`:            {65536},
		`{"size":"64 KiB"}`:         {65536},
		`{"size":"64K"}`:            {65536},
		`{"size":null}`:             {},
		`{"size":9007199254740993}`: {9007199254740993},
	} {
		var got record
		if err := json.Unmarshal([]byte(text), &got); err != nil || got != want {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	if b, err := json.Marshal(record{65536}); err != nil || string(b) != `{"size":65536}` {
		t.Errorf("%s, %v", b, err)
	}
	var r record
	if err := json.Unmarshal([]byte(`{"size":"lots"}`), &r); !errors.Is(err, fsapi.Invalid) {
		t.Errorf("%v", err)
	}
}

func TestRate(t *testing.T) {
	for _, text := range []string{"10 MiB/s", "10MB/S", "10M"} {
		var r Rate
		if err := r.UnmarshalText([]byte(text)); err != nil || r != 10<<20 || r.String() != "10MiB" {
			t.Errorf("%q: %v, %v", text, r, err)
		}
	}
}

func TestParseMoment(t *testing.T) {
	loc := time.FixedZone("", 3600)
	for text, want := range map[string]string{
		"2027-01-31": "2027-01-31T00:00:00+01:00", "2027-01-31 15:04": "2027-01-31T15:04:00+01:00", "2027-01-31 15:04:05\n": "2027-01-31T15:04:05+01:00",
		"2027-01-31T15:04:05Z": "2027-01-31T15:04:05Z", "2027-01-31t15:04:05.5z": "2027-01-31T15:04:05.5Z", "2027-01-31T15:04:05+05:00": "2027-01-31T15:04:05+05:00",
		"2027-01-31 15:04:05 +0200": "2027-01-31T15:04:05+02:00", "2027-01-31 15:04:05.000000001": "2027-01-31T15:04:05.000000001+01:00",
	} {
		if got, err := ParseMoment(text, loc); err != nil || got.Format(time.RFC3339Nano) != want {
			t.Errorf("ParseMoment(%q) = %v, %v; want %s", text, got.Format(time.RFC3339Nano), err, want)
		}
	}
	for text, want := range map[string]string{"": "2027-01-31", "31/01/2027": "year first", "tomorrow": "such as", "2027-02-31": "such as"} {
		if got, err := ParseMoment(text, loc); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseMoment(%q) = %v, %v", text, got, err)
		}
	}
}
