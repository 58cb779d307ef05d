package local

import "github.com/strakefs/strake/internal/backend/meta"

// SwapExtents commits a meta.Swap, for defragmentation, and returns the indexes of the parts that
// it carried out. Readers and writers need not wait: the stored bytes stay the same, and dirty
// bytes lie over them. fsapi.ReadOnly while the volume is frozen. Safe for concurrent use.
func (fs *FS) SwapExtents(s *meta.Swap) (done []int, err error) {
	if fs.closed.Load() {
		return nil, fs.errClosed()
	}
	_, err = fs.updateShared(func(tx *meta.Tx) (err error) {
		done, err = tx.Swap(s)
		return err
	})
	if n := fs.names.nodes.peek(s.Ino); n != nil {
		n.mu.Lock()
		n.extents.clear()
		n.mu.Unlock()
		n.release()
	}
	return done, err
}
