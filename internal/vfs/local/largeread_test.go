package local_test

import (
	"bytes"
	"slices"
	"testing"
)

// Large reads get the file's bytes, with its holes and what is not stored yet. From a directory they are decoded
// into the reader's buffer, and leave nothing in the cache; from a bucket they are prefetched.
func TestLargeReads(t *testing.T) {
	for _, kind := range []string{"dir", "bucket"} {
		r := newRig(t, rigOptions{})
		r.drive.OfKind(kind)
		f := r.create("x")
		want := noise(1, 6<<20)
		r.write(f, want, 0)
		r.ok(f.Sync(r.ctx, false))
		check := func(from int) {
			t.Helper()
			r.blob.DropCaches()
			buf, got := make([]byte, 1<<20), []byte(nil)
			for n := 1; n > 0; {
				var err error
				n, err = f.ReadAt(r.ctx, buf, int64(from+len(got)))
				r.ok(err)
				got = append(got, buf[:n]...)
			}
			if !bytes.Equal(got, want[from:]) {
				t.Fatalf("%s: other bytes from %d on", kind, from)
			}
		}
		check(0)
		// The last chunk may be a small one.
		if s := r.blob.Stats(); (s.Prefetched <= 1 && s.CacheBytes <= 64<<10) != (kind == "dir") {
			t.Errorf("%s: %d chunks were prefetched, and %d bytes are cached", kind, s.Prefetched, s.CacheBytes)
		}
		r.ok(f.Truncate(r.ctx, 5<<20))
		r.write(f, []byte("end"), 7<<20)
		r.write(f, []byte("new"), 1<<20)
		want = slices.Concat(want[:5<<20], make([]byte, 2<<20), []byte("end"))
		copy(want[1<<20:], "new")
		check(12345)
		r.ok(f.Sync(r.ctx, false))
		check(12345)
		r.ok(f.Close())
	}
}
