package dir_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// drive.ReadOnce changes no result: not for unaligned reads, at the end of a blob, or after it was replaced or deleted.
func TestReadOnce(t *testing.T) {
	const page = osfs.DirectAlign
	ctx := drive.ReadOnce(t.Context())
	d := made(t, dir.Options{Path: t.TempDir(), Reserve: -1})
	defer d.Close()
	buf := osfs.DirectBuffer(8 * page)
	for seed := range byte(2) {
		data := make([]byte, 3*page+100)
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
		must(t, d.Replace(ctx, "a", data))
		for _, c := range []struct{ off, at, n int }{{0, 0, page}, {page, 0, 4 * page}, {4 * page, 0, page}, {1, 0, page}, {0, 1, page}, {0, 0, 100}} {
			p, want := buf[c.at:][:c.n], data[min(c.off, len(data)):min(c.off+c.n, len(data))]
			n, err := d.ReadAt(ctx, "a", int64(c.off), p)
			if !bytes.Equal(p[:n], want) || (err == nil) != (n == c.n) || err != nil && !errors.Is(err, io.EOF) {
				t.Errorf("%+v: %d bytes, %v; want %d", c, n, err, len(want))
			}
		}
	}
	must(t, d.Delete(ctx, "a"))
	if _, err := d.ReadAt(ctx, "a", 0, buf); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("after the deletion: %v", err)
	}
}
