package meta

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// dirQuota is a directory with a quota.
type dirQuota struct {
	dir fsapi.Ino
	Quota
}

// quotaChainCache caches the quotas at and above each directory, innermost first. A directory cannot be renamed across
// a quota boundary, so its chain changes only when a quota is set or removed, or when it is restored from the trash.
// These advance the volume record's epoch, which is part of the key.
type quotaChainCache struct {
	mu sync.RWMutex
	m  map[chainKey][]dirQuota // guarded by mu; cleared when it grows over chainsMax
}

type chainKey struct {
	vol   fsapi.VolumeID
	dir   fsapi.Ino
	epoch uint64
}

const chainsMax = 1 << 15

func (c *quotaChainCache) get(k chainKey) ([]dirQuota, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	list, ok := c.m[k]
	return list, ok
}

// publishChains caches the chains that a successful transaction derived.
func (tx *Tx) publishChains() {
	if len(tx.foundChains) == 0 {
		return
	}
	c := &tx.s.quotaChains
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == nil || len(c.m)+len(tx.foundChains) > chainsMax {
		c.m = make(map[chainKey][]dirQuota)
	}
	for key, list := range tx.foundChains {
		if key.epoch == tx.volume.epoch {
			c.m[key] = list
		}
	}
}

// quotaChain returns the quotas at and above a directory, innermost first.
func (tx *Tx) quotaChain(dir fsapi.Ino) ([]dirQuota, error) {
	if err := tx.readVolume(); err != nil {
		return nil, err
	}
	if tx.volume.quotas == 0 || dir == 0 {
		return nil, nil
	}
	return inheritedValue[[]dirQuota]{
		cached: func(d fsapi.Ino) ([]dirQuota, bool) {
			key := chainKey{tx.vol, d, tx.volume.epoch}
			if list, ok := tx.foundChains[key]; ok || d <= fsapi.RootIno {
				return list, true
			}
			return tx.s.quotaChains.get(key)
		},
		derive: func(d fsapi.Ino, list []dirQuota) ([]dirQuota, error) {
			q, ok, err := tx.ownQuota(d)
			if err != nil {
				return nil, err
			}
			if ok {
				list = append([]dirQuota{{d, q}}, list...)
			}
			if tx.foundChains == nil {
				tx.foundChains = map[chainKey][]dirQuota{}
			}
			tx.foundChains[chainKey{tx.vol, d, tx.volume.epoch}] = list
			return list, nil
		},
	}.resolve(tx, dir)
}

// crossesQuota reports whether two directories are under different quotas.
func (tx *Tx) crossesQuota(from, to fsapi.Ino) (bool, error) {
	a, err := tx.quotaChain(from)
	if err != nil {
		return false, err
	}
	b, err := tx.quotaChain(to)
	return err == nil && !slices.Equal(a, b), err
}

// chargeVolume adds to the volume's usage.
func (tx *Tx) chargeVolume(bytes, inodes int64) {
	tx.addUsage(0, usageTreeBytes, bytes)
	tx.addUsage(0, usageTreeInodes, inodes)
}

// chargeDir adds to the usage of a directory and of every quota at or above it. It ignores dir 0, which stands for an
// unlinked file.
func (tx *Tx) chargeDir(dir fsapi.Ino, bytes, inodes int64) error {
	if dir == 0 || bytes == 0 && inodes == 0 {
		return nil
	}
	tx.addUsage(dir, usageBytes, bytes)
	tx.addUsage(dir, usageInodes, inodes)
	list, err := tx.quotaChain(dir)
	for _, q := range list {
		tx.addUsage(q.dir, usageTreeBytes, bytes)
		tx.addUsage(q.dir, usageTreeInodes, inodes)
	}
	return err
}

func (tx *Tx) addUsage(dir fsapi.Ino, which byte, n int64) {
	if n != 0 {
		tx.key = usageKey(tx.key, tx.vol, dir, which)
		tx.w.Add(tx.key, n)
	}
}

// checkVolumeQuota returns an error if the store is full or the addition exceeds the volume quota. It peeks at the
// counters, so concurrent transactions may together exceed a quota.
func (tx *Tx) checkVolumeQuota(bytes, inodes int64) error {
	if err := tx.s.Full(); err != nil || tx.accounting.exempt != nil {
		return err
	}
	return tx.checkQuota(dirQuota{0, tx.volume.Quota}, bytes, inodes)
}

// checkDirQuotas returns fsapi.Quota if the addition exceeds a quota at or above dir.
func (tx *Tx) checkDirQuotas(dir fsapi.Ino, bytes, inodes int64) error {
	list, err := tx.quotaChain(dir)
	if err != nil {
		return err
	}
	var exempt []dirQuota
	if in := tx.accounting.exempt; in != nil {
		if exempt, err = tx.quotaChain(in.quotaDir()); err != nil {
			return err
		}
	}
	for _, q := range list {
		if slices.Contains(exempt, q) {
			continue
		}
		if err := tx.checkQuota(q, bytes, inodes); err != nil {
			return err
		}
	}
	return nil
}

func (tx *Tx) checkQuota(q dirQuota, bytes, inodes int64) error {
	if err := tx.checkLimit(q.dir, usageTreeBytes, bytes, q.Bytes); err != nil {
		return err
	}
	return tx.checkLimit(q.dir, usageTreeInodes, inodes, q.Inodes)
}

func (tx *Tx) checkLimit(dir fsapi.Ino, which byte, more, limit int64) error {
	if limit <= 0 || more <= 0 {
		return nil
	}
	used, err := tx.treeCounter(dir, which)
	if err != nil {
		return err
	}
	if used+more <= limit {
		if which == usageTreeBytes {
			tx.s.grants.forDir(tx.vol, dir).Add(more)
		}
		return nil
	}
	what, where := "bytes", "the volume"
	if which == usageTreeInodes {
		what = "inodes"
	}
	if dir != 0 {
		where = "directory " + utoa(uint64(dir))
	}
	return fsapi.Errorf(fsapi.Quota, "%s may hold %d %s and holds %d", where, limit, what, used)
}

// Usage returns the usage of the tree below dir, or of the whole volume for RootIno. It takes constant time for the
// root and for a directory with a quota, and otherwise walks the subdirectories.
func (tx *Tx) Usage(dir fsapi.Ino) (fsapi.Usage, error) {
	if dir == fsapi.RootIno {
		return tx.treeUsage(0)
	}
	_, ok, err := tx.ownQuota(dir)
	if err != nil {
		return fsapi.Usage{}, err
	}
	if ok {
		return tx.treeUsage(dir)
	}
	u, attrs, err := tx.sumTree(dir)
	u.Bytes += attrs
	return u, err
}

// treeCounter returns the bytes (including attributes) or inodes charged to a quota.
func (tx *Tx) treeCounter(dir fsapi.Ino, which byte) (int64, error) {
	n, err := tx.usageCounter(dir, which)
	if err != nil || which != usageTreeBytes {
		return n, err
	}
	attrs, err := tx.ledgerValue(ledgerTreeAttrs, uint64(dir))
	return n + attrs, err
}

func (tx *Tx) treeUsage(dir fsapi.Ino) (u fsapi.Usage, err error) {
	if u.Bytes, err = tx.treeCounter(dir, usageTreeBytes); err != nil {
		return u, err
	}
	u.Inodes, err = tx.usageCounter(dir, usageTreeInodes)
	return u, err
}

func (tx *Tx) usageCounter(dir fsapi.Ino, which byte) (int64, error) {
	tx.key = usageKey(tx.key, tx.vol, dir, which)
	return tx.peek.Counter(tx.key)
}

// sumTree sums the counters of dir and all directories below it. It returns the charged attribute bytes separately.
func (tx *Tx) sumTree(dir fsapi.Ino) (sum fsapi.Usage, attrs int64, err error) {
	volumeAttrs, err := tx.ledgerValue(ledgerTreeAttrs, 0)
	if err != nil {
		return sum, 0, err
	}
	err = tx.walkDirs(dir, func(d fsapi.Ino) error {
		b, err := tx.usageCounter(d, usageBytes)
		if err != nil {
			return err
		}
		n, err := tx.usageCounter(d, usageInodes)
		sum.Bytes += b
		sum.Inodes += n
		if err != nil || volumeAttrs == 0 {
			return err
		}
		n, err = tx.ledgerValue(ledgerDirAttrs, uint64(d))
		attrs += n
		return err
	})
	return sum, attrs, err
}

// walkDirs calls fn for dir and every directory below it. Its memory use depends only on the depth.
func (tx *Tx) walkDirs(dir fsapi.Ino, fn func(fsapi.Ino) error) error {
	type level struct{ dir, last fsapi.Ino }
	stack := []level{{dir: dir}}
	if err := fn(dir); err != nil {
		return err
	}
	for len(stack) > 0 {
		top := &stack[len(stack)-1]
		child, err := tx.nextSubdir(top.dir, top.last)
		if err != nil {
			return err
		}
		if child == 0 {
			stack = stack[:len(stack)-1]
			continue
		}
		top.last = child
		if len(stack) == maxDepth {
			return errDepth(child)
		}
		if err := fn(child); err != nil {
			return err
		}
		stack = append(stack, level{dir: child})
	}
	return nil
}

// nextSubdir returns the subdirectory of dir with the lowest number above last, or 0.
func (tx *Tx) nextSubdir(dir, last fsapi.Ino) (child fsapi.Ino, err error) {
	tx.end = prefixEnd(tx.end, inoKey(tx.key, tabSubdir, tx.vol, dir))
	tx.key = subdirKey(tx.key, tx.vol, dir, last+1)
	err = tx.peek.Scan(tx.key, tx.end, func(k, _ []byte) (bool, error) {
		if len(k) != inoKeyLen+8 {
			return false, corrupt(k, "bad key")
		}
		child = fsapi.Ino(keyU64(k, inoKeyLen))
		return false, nil
	})
	return child, err
}
