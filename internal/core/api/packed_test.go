package api

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func FuzzPackedListing(f *testing.F) {
	want := Listing{Next: "7", Entries: []Meta{{
		Name: "\xff", Type: "symlink", Target: "t\xfe", Ino: 1 << 63, Size: 2, Mode: 3, Uid: 4, Gid: 5, Nlink: 6, Rdev: 7,
		Atime: time.Unix(-1e11, 1), Mtime: time.Unix(1e12, 999_999_999), Ctime: time.Unix(0, 0), Xattrs: map[string][]byte{"user.\xff": {0}, "user.empty": {}},
	}, {}}}
	packed := want.Pack()
	if got, err := UnpackListing(packed); err != nil || !cmp.Equal(want, got) {
		f.Fatalf("%v: %s", err, cmp.Diff(want, got))
	}
	for n := range packed {
		if _, err := UnpackListing(packed[:n]); err == nil {
			f.Fatalf("the first %d bytes pass for a listing", n)
		}
	}
	f.Add(packed)
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := UnpackListing(b)
		if err != nil {
			return
		}
		if again, err := UnpackListing(l.Pack()); err != nil || !cmp.Equal(l, again) {
			t.Errorf("%v: %s", err, cmp.Diff(l, again))
		}
	})
}
