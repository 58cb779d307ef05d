package local_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/vfs"
)

// A reader who takes short reads gets the file's bytes, with its holes and what is not stored yet.
// From a directory, nothing is read ahead for it; from a bucket, as much as for anybody.
func TestShortReads(t *testing.T) {
	for _, kind := range []string{"dir", "bucket"} {
		r := newRig(t, rigOptions{clock: clocktest.WithTimers(clocktest.NewManual(time.Now()), time.After)}) // no read is slow
		r.drive.OfKind(kind)
		f := r.create("x")
		want := noise(1, 6<<20)
		r.write(f, want, 0)
		r.ok(f.Sync(r.ctx, false))
		check := func(from int) (reads int) {
			t.Helper()
			r.blob.DropCaches()
			ctx, buf, got := vfs.WithShortReads(r.ctx), make([]byte, 1<<20), []byte(nil)
			for n := 1; n > 0; reads++ {
				var err error
				n, err = f.ReadAt(ctx, buf, int64(from+len(got)))
				r.ok(err)
				got = append(got, buf[:n]...)
			}
			if !bytes.Equal(got, want[from:]) {
				t.Fatalf("%s: other bytes from %d on", kind, from)
			}
			return reads
		}
		reads := check(0)
		if ahead := r.blob.Stats().Prefetched; (ahead == 0) != (kind == "dir") || (reads > 7) != (kind == "dir") {
			t.Errorf("%s: %d reads, %d chunks were read ahead", kind, reads, ahead)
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
