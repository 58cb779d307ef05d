package meta

import (
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// checkUsage compares the usage counters of the volume and of each quota with the computed sums. It also reports
// unreachable directories and leftover counters.
func (c *volumeCheck) checkUsage() error {
	if err := c.checkTreeUsage(0, c.usage, "use of the volume"); err != nil {
		return err
	}
	reached := int64(0)
	err := walkDirs(c.tx.peek, c.tx.vol, fsapi.RootIno, func(fsapi.Ino) error {
		reached++
		return c.countRecord()
	})
	if err != nil {
		return c.reportCorrupt(err)
	}
	if reached != c.dirs {
		c.reportf(ProblemTree, nil, "there are %d directories, but %d are reachable from the root", c.dirs, reached)
	}
	err = c.scanTable(tabQuota, inoKeyLen, func(k, _ []byte) error {
		dir := keyIno(k)
		sum, _, err := c.tx.acct.sumTree(dir, math.MaxInt)
		if err != nil {
			return c.reportCorrupt(err)
		}
		return c.checkTreeUsage(dir, sum, "use of the tree below directory "+utoa(uint64(dir)))
	})
	if err != nil {
		return err
	}
	return c.scanTable(tabUsage, inoKeyLen+1, func(k, v []byte) error {
		dir, which := keyIno(k), k[inoKeyLen]
		if dir == 0 {
			return nil
		}
		tab := byte(tabInode)
		if which >= usageTreeBytes {
			tab = tabQuota
		}
		ok, err := c.hasKey(inoKey(nil, tab, c.tx.vol, dir))
		if err != nil || ok {
			return err
		}
		return c.checkCounter(ProblemUsage, k, 0, "use of directory "+utoa(uint64(dir))+", which does not exist or has no quota,")
	})
}

func (c *volumeCheck) checkTreeUsage(dir fsapi.Ino, want fsapi.Usage, what string) error {
	err := c.checkCounter(ProblemUsage, usageKey(nil, c.tx.vol, dir, usageTreeBytes), want.Bytes, what+" in bytes")
	if err != nil {
		return err
	}
	return c.checkCounter(ProblemUsage, usageKey(nil, c.tx.vol, dir, usageTreeInodes), want.Inodes, what+" in inodes")
}
