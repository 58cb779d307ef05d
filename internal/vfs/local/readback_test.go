package local_test

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An uncached handle fetches each byte once, in large requests, whether it is dirty or cached.
func TestUncachedReadsTheDrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, step = 6 << 20, 32 * kib
		r, data := newFilmRig(t, 16<<20), noise(2, size)
		w := r.create("new")
		r.write(w, data, 0)
		read := func(flags vfs.OpenFlags) (requests, fetched int64) {
			f, err := r.fs.Open(r.ctx, fsapi.Root, w.Ino(), vfs.OpenRead|vfs.OpenStable|flags)
			r.ok(err)
			got := make([]byte, size)
			for off := int64(0); off < size; off += step {
				_, err := f.ReadAt(r.ctx, got[off:off+step], off)
				r.ok(err)
			}
			if r.ok(f.Close()); !bytes.Equal(got, data) {
				t.Error("other bytes")
			}
			synctest.Wait()
			return r.bucket.requests.Swap(0), r.bucket.bytes.Swap(0)
		}
		for _, state := range []string{"dirty", "cached"} {
			if requests, fetched := read(vfs.OpenUncached); requests > size>>20 || fetched < size || fetched > size+size/2 {
				t.Errorf("%s: %d requests for %d bytes", state, requests, fetched)
			}
			read(0)
		}
		r.ok(w.Close())
	})
}
