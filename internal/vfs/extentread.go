package vfs

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Prefetcher loads the whole chunks of extents in the background, as blob.Store does.
type Prefetcher interface {
	Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int
}

// ExtentReadFunc fills p from an extent, beginning at the file offset off.
type ExtentReadFunc func(e *fsapi.Extent, off int64, p []byte) error

// maxPrefetchFactor is how many times as large as a read a chunk may be, and still be prefetched for it.
const maxPrefetchFactor = 4

// ReadExtents fills p, which begins at the file offset off, from exts, which must be all extents of that range, in
// order. Holes read as zeros. from may be nil. It returns the first error of read.
func ReadExtents(from Prefetcher, vol fsapi.VolumeID, exts []fsapi.Extent, p []byte, off int64, read ExtentReadFunc) error {
	if len(exts) > 1 && from != nil {
		from.Prefetch(vol, slices.DeleteFunc(slices.Clone(exts[1:]), func(e fsapi.Extent) bool {
			return int(e.ChunkLen) > maxPrefetchFactor*len(p)
		}))
	}
	at, end := off, off+int64(len(p))
	for i := range exts {
		e := &exts[i]
		lo, hi := max(e.Off, at), min(e.End(), end)
		if lo >= hi || e.Kind == fsapi.ExtentUnwritten {
			continue
		}
		clear(p[at-off : lo-off])
		if err := read(e, lo, p[lo-off:hi-off]); err != nil {
			return err
		}
		at = hi
	}
	clear(p[at-off:])
	return nil
}
