package meta

import (
	"maps"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// extentEndCache remembers where the extents of a file end, so that an append need not scan for extents to replace. An
// entry is valid for one value of the inode's change counter, which every write advances. Safe for concurrent use.
type extentEndCache struct {
	mu sync.Mutex
	m  map[fileKey]extentEnd // guarded by mu
}

type fileKey struct {
	vol fsapi.VolumeID
	ino fsapi.Ino
}

// extentEnd is an upper bound on the end offsets of a file's extents.
type extentEnd struct {
	change uint64 // of the inode as stored
	end    int64
}

const maxExtentEnds = 8192

func (c *extentEndCache) get(k fileKey, change uint64) (end int64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.m[k]
	return e.end, ok && e.change == change
}

func (c *extentEndCache) put(k fileKey, e extentEnd) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, ok := c.m[k]
	switch {
	case ok && old.change > e.change:
		return
	case c.m == nil:
		c.m = make(map[fileKey]extentEnd)
	case !ok && len(c.m) >= maxExtentEnds:
		for victim := range c.m { // map order is as good as random
			delete(c.m, victim)
			break
		}
	}
	c.m[k] = e
}

// forgetVolume drops a volume's entries after replication, which may replace files without advancing their change counters.
func (c *extentEndCache) forgetVolume(vol fsapi.VolumeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.m, func(k fileKey, _ extentEnd) bool { return k.vol == vol })
}

// txExtentEnd is a bound that includes the transaction's own writes.
type txExtentEnd struct {
	ino fsapi.Ino
	extentEnd
	stored bool // the inode was written, so change is valid
}

// isBeyondExtents reports whether no extent of in ends above off. On a cache miss it scans only if off is at or beyond
// the file's size, and otherwise returns false.
func (tx *Tx) isBeyondExtents(in *Inode, off int64) (bool, error) {
	if f := tx.extentEnds.find(in.Ino); f != nil {
		return off >= f.end, nil
	}
	end, ok := tx.s.extentEnds.get(fileKey{tx.vol, in.Ino}, in.Change)
	if !ok {
		if off < in.Size {
			return false, nil
		}
		if rest, _, err := tx.extentsAfter(in.Ino, off, 1); err != nil || len(rest) > 0 {
			return false, err
		}
		end = off
	}
	tx.extentEnds = append(tx.extentEnds, txExtentEnd{ino: in.Ino, extentEnd: extentEnd{end: end}})
	return off >= end, nil
}

// txExtentEnds holds the bounds of the files that one transaction appends to.
type txExtentEnds []txExtentEnd

func (ends txExtentEnds) find(ino fsapi.Ino) *txExtentEnd {
	for i := range ends {
		if ends[i].ino == ino {
			return &ends[i]
		}
	}
	return nil
}

func (ends txExtentEnds) raise(ino fsapi.Ino, end int64) {
	if f := ends.find(ino); f != nil {
		f.end = max(f.end, end)
	}
}

// stamp ties the bound to the change counter of the inode being stored.
func (ends txExtentEnds) stamp(in *Inode) {
	if f := ends.find(in.Ino); f != nil {
		f.change, f.stored = in.Change, true
	}
}

func (ends txExtentEnds) publish(cache *extentEndCache, vol fsapi.VolumeID) {
	for i := range ends {
		if f := &ends[i]; f.stored {
			cache.put(fileKey{vol, f.ino}, f.extentEnd)
		}
	}
}
