package meta

import (
	"bytes"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// inodeCache is a lock-free, direct-mapped cache of inodes. An entry records the dentry that embeds the inode, which
// saves one of two reads, and possibly the inode's last committed value, which saves both.
//
// It needs no invalidation, because every use is validated: only one dentry can embed an inode, and kv knows whether a
// key was written after a given batch.
type inodeCache [inodeCacheSlots]atomic.Pointer[cachedInode]

const inodeCacheSlots = 1 << 13

type cachedInode struct {
	vol fsapi.VolumeID
	seq kv.Seq // the batch that stored in; 0 if only its location is usable
	in  Inode
}

func (c *inodeCache) slot(vol fsapi.VolumeID, ino fsapi.Ino) *atomic.Pointer[cachedInode] {
	return &c[(uint64(ino)+uint64(vol)*0x9e3779b9)%inodeCacheSlots]
}

func (c *inodeCache) get(vol fsapi.VolumeID, ino fsapi.Ino) *cachedInode {
	if e := c.slot(vol, ino).Load(); e != nil && e.in.Ino == ino && e.vol == vol {
		return e
	}
	return nil
}

func (c *inodeCache) put(vol fsapi.VolumeID, in *Inode, seq kv.Seq) {
	e := &cachedInode{vol, seq, *in}
	e.in.Target = "" // may be long; only the location of a symlink is used
	c.slot(vol, in.Ino).Store(e)
}

// HintLocation records where the caller last saw an inode, so that loading it takes one read unless it has moved.
func (tx *Tx) HintLocation(in *Inode) {
	if tx.s.inodes.get(tx.vol, in.Ino) == nil {
		tx.s.inodes.put(tx.vol, in, 0)
	}
}

// useCachedValue returns a copy of the cached inode, or nil if its key may have been written since.
func (tx *Tx) useCachedValue(h *cachedInode) *Inode {
	if h.seq == 0 || tx.w == nil || tx.inSnapshotView {
		return nil
	}
	tx.key = tx.recordKey(tx.key, &h.in)
	if !tx.w.UnchangedSince(tx.key, h.seq) {
		return nil
	}
	in := h.in
	return &in
}

// recordKey returns the key of an inode's record: its dentry, or its entry in the inode table.
func (tx *Tx) recordKey(b []byte, in *Inode) []byte {
	if in.embedded {
		return dentryKey(b, tx.vol, in.Parent, in.Name)
	}
	return inoKey(b, tabInode, tx.vol, in.Ino)
}

// rememberWritten queues a stored inode for the cache. It looks for an earlier version among the last few only;
// pruneWritten drops the others.
func (tx *Tx) rememberWritten(in *Inode) {
	if in.Target != "" {
		return // it may be long
	}
	for i := len(tx.written) - 1; i >= max(0, len(tx.written)-fewInodes); i-- {
		if tx.written[i].Ino == in.Ino {
			tx.written[i] = *in
			return
		}
	}
	tx.written = append(tx.written, *in)
}

// pruneWritten drops the queued inodes that the transaction later overwrote, moved or deleted.
func (tx *Tx) pruneWritten() error {
	kept := tx.written[:0]
	for i := range tx.written {
		in := &tx.written[i]
		tx.key = tx.recordKey(tx.key, in)
		v, ok, err := tx.w.Peek(tx.key)
		if err != nil {
			return err
		}
		tx.val = appendStored(tx.val[:0], in)
		if ok && bytes.Equal(v, tx.val) {
			kept = append(kept, *in)
		}
	}
	tx.written = kept
	return nil
}

// publishInodes caches the inodes committed in batch seq.
func (tx *Tx) publishInodes(seq kv.Seq) {
	for i := range tx.written {
		tx.s.inodes.put(tx.vol, &tx.written[i], seq)
	}
}
