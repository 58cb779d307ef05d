package local

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/vfs"
)

// Read-through serves a sequential reader one chunk at a time, without read-ahead. A handle uses it until it lags
// readThroughSlack behind readThroughRate. A slower drive (a seeking disk, a NAS) does better with read-ahead.
const (
	readThroughRate  = 100 // bytes per microsecond
	readThroughSlack = 40 * time.Millisecond
)

// readThroughState tracks the speed of a handle's chunk-by-chunk reads.
type readThroughState struct {
	lag atomic.Int64 // nanoseconds that they took beyond readThroughRate
}

// readThrough reads the one chunk at off, without read-ahead, if the caller accepts short reads. The chunk is decoded
// straight into p, which saves a copy. It returns 0 and no error if the ordinary read path is better.
func (f *file) readThrough(ctx context.Context, p []byte, off int64) (int, error) {
	if len(p) < blockSize || !vfs.TakesShortReads(ctx) || f.chunkReads.lag.Load() > int64(readThroughSlack) {
		return 0, nil
	}
	exts, _, err := f.fs.extentsAt(ctx, f.n, off, off+1, true)
	if err != nil || len(exts) != 1 || !f.fs.o.Blob.ReadsLocally(ctx, &exts[0]) {
		return 0, nil //nolint:nilerr // the ordinary read repeats the lookup, and knows what to do about its errors
	}
	start := f.fs.now()
	n, _, err := f.fs.read(ctx, f.n, p[:min(int64(len(p)), exts[0].End()-off)], off, true, f.cred.Call.Session)
	if err != nil {
		return 0, err
	}
	f.chunkReads.lag.Add(int64(f.fs.now().Sub(start) - time.Duration(n)*time.Microsecond/readThroughRate))
	f.fs.stats.readBytes.Add(int64(n))
	if f.flags&vfs.OpenNoAtime == 0 {
		f.fs.writeback.touchAtime(f.n)
	}
	return n, nil
}
