package units

import (
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestBitsAndBytes(t *testing.T) {
	for text, want := range map[string]Rate{
		"100Mbps": 12_500_000, "100 mbps": 12_500_000, "100 Mbit/s": 12_500_000, "100MBit": 12_500_000, "2,5\u202fGbit/s": 312_500_000, "8Mibit/s": 1 << 20,
		"100MB/s": 100 << 20, "100MBps": 100 << 20, "100Mb/s": 100 << 20, "100mb": 100 << 20, "100 M /s": 100 << 20, "0bps": 0,
		"100MBPS": -1, "1bps": -1, "1,500 MB/s": -1, "10MB/h": -1, "1.5": -1, "5Xbit": -1, "/s": -1,
	} {
		if got, err := ParseRate(text); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("ParseRate(%q) = %d, %v; want %d", text, int64(got), err, int64(want))
		}
	}
}

func TestDoubts(t *testing.T) {
	for _, c := range []struct {
		doubt      func(string) string
		text, want string
	}{
		{SizeDoubt, "50", "50GB"}, {SizeDoubt, "1.500 GB", `"1500 GB"`}, {SizeDoubt, "0.125G", ""}, {SizeDoubt, "50B", ""}, {SizeDoubt, "50gb", ""},
		{SizeDoubt, "0", ""}, {SizeDoubt, "1048576", ""}, {RateDoubt, "10", "10MB/s"}, {RateDoubt, "100Mb/s", "100MB/s for bytes, or 100Mbit/s"},
		{RateDoubt, "100 mb", "100Mbit/s"}, {RateDoubt, "100Mbps", ""}, {RateDoubt, "100M", ""}, {TimetableDoubt, "08:00,1M:10Mb 23:00,off", "10Mbit/s"},
	} {
		if got := c.doubt(c.text); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%q: %q, want %q", c.text, got, c.want)
		}
	}
}

func TestCanonicalForms(t *testing.T) {
	for _, c := range []struct {
		canonical  func(string) string
		text, want string
	}{
		{Endpoint, " s3.example.org\u00a0", "https://s3.example.org"}, {Endpoint, "[::1]:9000/a?b=http://c", "https://[::1]:9000/a?b=http://c"},
		{Endpoint, "http://nas", "http://nas"}, {Endpoint, "http:/nas", "http:/nas"}, {Endpoint, "/path", "/path"}, {Endpoint, "", ""}, {Endpoint, "ann@example.org", "ann@example.org"},
		{MailServer, "mail:587", "smtp://mail:587"}, {MailServer, "mail:465", "smtps://mail:465"}, {MailServer, "mail", "smtps://mail"}, {MailServer, "smtp://mail", "smtp://mail"},
		{BucketURL, "s3://b?endpoint=nas:9000&path-style=Yes&part-size=8M", "s3://b?endpoint=https://nas:9000&path-style=true&part-size=8388608"},
		{BucketURL, "s3://b?region=x&endpoint=http%3A%2F%2Fnas", "s3://b?region=x&endpoint=http%3A%2F%2Fnas"}, {BucketURL, "/a?endpoint=b", "/a?endpoint=b"},
		{CanonicalTimetable, "08:00,512k/s  23:00,OFF", "08:00,512k/s  23:00,OFF"}, {CanonicalTimetable, "08:00,8 Mbps:1,5 M 23:00,off", "08:00,1000000B:1536KiB 23:00,off"},
	} {
		if got := c.canonical(c.text); got != c.want {
			t.Errorf("%q becomes %q, want %q", c.text, got, c.want)
		}
	}
}

// A parser refuses a text as invalid, or gives a value that survives printing. Canonical forms are stable.
func FuzzValues(f *testing.F) {
	for _, seed := range []string{"1,5 GB", "1,500 GB", "100Mbps", "1b", "1H30M", "1M", "2,5 %", "Yes", "08:00,8Mbit/s:1,5M", "nas:9000", "s3://b?endpoint=nas", "1\u00a0\xff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		survivesPrinting(t, text, ParseSize, Size.String)
		survivesPrinting(t, text, ParseRate, Rate.String)
		survivesPrinting(t, text, ParseTime, FormatTime)
		_, _ = ParseNumber(text)
		_ = SizeDoubt(text) + RateDoubt(text) + TimetableDoubt(text)
		for _, canonical := range []func(string) string{Endpoint, MailServer, BucketURL, CanonicalTimetable} {
			if once := canonical(text); canonical(once) != once {
				t.Errorf("%q becomes %q, and then %q", text, once, canonical(once))
			}
		}
	})
}

func survivesPrinting[T ~int64](t *testing.T, text string, parse func(string) (T, error), format func(T) string) {
	t.Helper()
	v, err := parse(text)
	if back, _ := parse(format(v)); back != v || v < 0 || err != nil && !errors.Is(err, fsapi.Invalid) {
		t.Errorf("%q is %v, %v, and after printing %v", text, v, err, back)
	}
}
