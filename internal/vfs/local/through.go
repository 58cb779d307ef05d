package local

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/vfs"
)

// A handle reads chunk by chunk while the drive delivers throughRate, with throughSlack to spare.
// A slower one (a disk that seeks, a NAS) does better with the long reads of read-ahead.
const (
	throughRate  = 100 // bytes in a microsecond
	throughSlack = 40 * time.Millisecond
)

// through is what a handle knows of its reads chunk by chunk.
type through struct {
	behind atomic.Int64 // nanoseconds that they took beyond throughRate
}

// readThrough reads the one chunk at off, without read-ahead, for a caller who takes short reads.
// Blob decodes it straight into p. It returns 0 and no error where the ordinary read is better.
func (f *file) readThrough(ctx context.Context, p []byte, off int64) (int, error) {
	if len(p) < blockSize || !vfs.TakesShortReads(ctx) || f.through.behind.Load() > int64(throughSlack) {
		return 0, nil
	}
	exts, _, err := f.fs.extentsAt(ctx, f.n, off, off+1, true)
	if err != nil || len(exts) != 1 || !f.fs.o.Blob.Near(ctx, &exts[0]) {
		return 0, nil //nolint:nilerr // the ordinary read repeats the lookup, and knows what to do about its errors
	}
	start := f.fs.now()
	n, _, err := f.fs.read(ctx, f.n, p[:min(int64(len(p)), exts[0].End()-off)], off, true, f.cred.Call.Session)
	if err != nil {
		return 0, err
	}
	f.through.behind.Add(int64(f.fs.now().Sub(start) - time.Duration(n)*time.Microsecond/throughRate))
	f.fs.stats.read.Add(int64(n))
	if f.flags&vfs.OpenNoTime == 0 {
		f.fs.writeback.accessed(f.n)
	}
	return n, nil
}
