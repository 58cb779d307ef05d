package meta

import (
	"bytes"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// checkRetentionIndex reports index entries that do not match their file's retention, which is authoritative, and
// malformed keys in the auto-commit queue.
func (c *volumeCheck) checkRetentionIndex() error {
	err := c.scanTable(tabRetention, retentionKeyLen, func(k, _ []byte) error {
		ino := fsapi.Ino(keyU64(k, volKeyLen+8))
		in, err := c.tx.loadInode(ino)
		if err != nil && fsapi.KindOf(err) != fsapi.Stale {
			return c.reportCorrupt(err)
		}
		if err == nil {
			l, rerr := readLock(c.tx, in)
			if rerr != nil {
				return c.reportCorrupt(rerr)
			}
			if in.Flags&HasRetention != 0 && bytes.Equal(k, retentionKey(c.tx.vol, l.stored, ino)) {
				return nil
			}
		}
		c.reportf(ProblemIndex, deleteKey(k), "inode %d is listed as under retention and is not", ino)
		return nil
	})
	if err != nil {
		return err
	}
	return c.scanTable(tabAutoCommit, retentionKeyLen, func(_, _ []byte) error { return nil })
}

// checkRetentionIndexed verifies that an inode with a retention record is in the retention index.
func (c *volumeCheck) checkRetentionIndexed(in *Inode) error {
	if in.Flags&HasRetention == 0 || c.tx.inSnapshotView {
		return nil
	}
	l, err := readLock(c.tx, in)
	if err != nil {
		return c.reportCorrupt(err)
	}
	key := retentionKey(c.tx.vol, l.stored, in.Ino)
	ok, err := c.hasKey(key)
	if err == nil && !ok {
		c.reportf(ProblemIndex, putKey(key), "inode %d is under retention but is missing from the retention index", in.Ino)
	}
	return err
}
