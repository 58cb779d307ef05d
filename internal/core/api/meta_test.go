package api

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// someTimes are at and beyond the ends of what RFC 3339 can say.
var someTimes = []time.Time{
	time.Unix(0, 1), time.Unix(-1, 999999999), time.Unix(firstSecond, 0), time.Unix(firstSecond-1, 999999999),
	time.Unix(lastSecond, 999999999), time.Unix(lastSecond+1, 0), time.Unix(300000000000, 5), time.Unix(math.MaxInt64, 999999999),
	time.Unix(math.MinInt64, 7), time.Unix(lastSecond, 0).In(time.FixedZone("east", 3600)),
}

// TestMetaCarriesAll sends what JSON has no form for, and reads the fields as a
// program that knows the old ones only.
func TestMetaCarriesAll(t *testing.T) {
	for _, at := range someTimes {
		m := Meta{Name: "f", Atime: at, Mtime: at, Ctime: time.Unix(5, 5).UTC(), Btime: at, Xattrs: map[string][]byte{
			"user.a": []byte("1"), "user.\xff": []byte("2"), "user.\xfe": []byte("3"),
		}}
		b, err := json.Marshal(m)
		if err != nil {
			t.Fatalf("%d: %v", at.Unix(), err)
		}
		var got Meta
		if err := json.Unmarshal(b, &got); err != nil {
			t.Fatalf("%d: %v in %s", at.Unix(), err, b)
		}
		for _, g := range []time.Time{got.Atime, got.Mtime, got.Btime} {
			if g.Unix() != at.Unix() || g.Nanosecond() != at.Nanosecond() {
				t.Errorf("%d.%09d came as %d.%09d", at.Unix(), at.Nanosecond(), g.Unix(), g.Nanosecond())
			}
		}
		if d := cmp.Diff(m.Xattrs, got.Xattrs); d != "" {
			t.Error(d)
		}
		var old struct {
			Mtime  time.Time         `json:"mtime"`
			Xattrs map[string][]byte `json:"xattrs"`
		}
		if err := json.Unmarshal(b, &old); err != nil || !old.Mtime.Equal(ClampTime(at)) || len(old.Xattrs) != 1 {
			t.Errorf("an older program reads %v, %v", old, err)
		}
	}
}

// TestMetaWithoutOddities has no more fields than it had.
func TestMetaWithoutOddities(t *testing.T) {
	b, err := json.Marshal(Meta{Name: "f", Mtime: time.Unix(lastSecond, 0).UTC(), Xattrs: map[string][]byte{"user.a": nil}})
	if err != nil || strings.Contains(string(b), "far_times") || strings.Contains(string(b), "raw_xattrs") {
		t.Errorf("%s, %v", b, err)
	}
}

// TestBatchTimes asks for times that RFC 3339 cannot say.
func TestBatchTimes(t *testing.T) {
	for _, at := range someTimes {
		var op, got BatchOp
		op.SetTimes(at, time.Unix(1, 2))
		b, err := json.Marshal(op)
		if err == nil {
			err = json.Unmarshal(b, &got)
		}
		if err != nil {
			t.Fatalf("%d: %v", at.Unix(), err)
		}
		a, m, err := got.Times()
		if err != nil || a.Unix() != at.Unix() || a.Nanosecond() != at.Nanosecond() || !m.Equal(time.Unix(1, 2)) {
			t.Errorf("%d came as %v and %v, %v", at.Unix(), a, m, err)
		}
	}
	for _, bad := range []string{"", "1", "1.5", "x.000000000", "1.0000000000"} {
		op := BatchOp{FarTimes: FarTimes{"mtime": bad}}
		if _, _, err := op.Times(); err == nil {
			t.Errorf("%q is taken for a time", bad)
		}
	}
	if a, m, err := new(BatchOp).Times(); a != nil || m != nil || err != nil {
		t.Errorf("no times are %v, %v, %v", a, m, err)
	}
}
