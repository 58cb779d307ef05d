package local

import "github.com/strakefs/strake/internal/backend/meta"

// SwapExtents replaces a file's extents with defragmented ones of the same content, and returns the indexes of the
// parts that it applied. It blocks no readers or writers: the stored content does not change, and dirty data overlays
// it. It returns fsapi.ReadOnly while the volume is frozen. Safe for concurrent use.
func (fs *FS) SwapExtents(s *meta.Swap) (done []int, err error) {
	if fs.closed.Load() {
		return nil, fs.errClosed()
	}
	err = fs.updateShared(func(tx *meta.Tx) (err error) {
		done, err = tx.Swap(s)
		return err
	})
	if n := fs.names.nodes.pinCached(s.Ino); n != nil {
		n.mu.Lock()
		n.extents.clear()
		n.mu.Unlock()
		n.unpin()
	}
	return done, err
}
