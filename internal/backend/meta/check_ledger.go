package meta

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ledgerCheck is the part of fsck that recomputes the ledger (usage by user and group, and of attributes; see ledger.go) from the
// inodes. Its memory grows with the number of owners, and of directories that hold inodes with charged attributes.
type ledgerCheck struct {
	ledgerState
	want map[ledgerCounter]int64 // without ledgerInodeAttrs
}

type ledgerCounter struct {
	kind byte
	id   uint64
}

// beginLedger reads how far the ledger has been counted. Counters that await a recount are not checked.
func (c *volumeCheck) beginLedger() (err error) {
	c.ledger = ledgerCheck{want: map[ledgerCounter]int64{}}
	if !c.tx.inSnapshotView { // counters are not versioned
		c.ledger.ledgerState, err = c.tx.acct.readLedgerState()
	}
	return err
}

// addToLedgerSums verifies an inode's attribute byte counter and adds the inode to the expected sums.
func (c *volumeCheck) addToLedgerSums(in *Inode) error {
	l := &c.ledger
	if in.Ino >= l.countedBelow {
		return nil
	}
	attrs, _, err := c.tx.acct.attrBytes(in, "")
	if err != nil {
		return err
	}
	if in.Flags&HasXattr != 0 || recordedAttrs(attrs) != 0 { // checkLedger finds stray counters of other inodes
		if err := c.checkLedgerCounter(ledgerCounter{ledgerInodeAttrs, uint64(in.Ino)}, recordedAttrs(attrs)); err != nil {
			return err
		}
	}
	charge := chargedAttrBytes(attrs, in.Used)
	l.want[ledgerCounter{ledgerTreeAttrs, 0}] += charge
	if in.Nlink == 0 {
		return nil
	}
	if l.hasOwnerQuotas {
		for _, o := range []fsapi.Owner{{ID: in.Uid}, {Group: true, ID: in.Gid}} {
			l.want[ledgerCounter{ledgerOwnerBytes, ownerID(o)}] += in.Used + charge
			l.want[ledgerCounter{ledgerOwnerInodes, ownerID(o)}]++
		}
	}
	if charge != 0 {
		l.want[ledgerCounter{ledgerDirAttrs, uint64(in.quotaDir())}] += charge
	}
	return nil
}

// checkLedger compares every ledger counter with the sum computed from the inodes.
func (c *volumeCheck) checkLedger() error {
	l := &c.ledger
	if l.countedBelow == 0 {
		return nil
	}
	err := c.scanTable(tabQuota, inoKeyLen, func(k, _ []byte) error {
		sum := int64(0)
		err := walkDirs(c.tx.peek, c.tx.vol, keyIno(k), func(dir fsapi.Ino) error {
			sum += l.want[ledgerCounter{ledgerDirAttrs, uint64(dir)}]
			return nil
		})
		l.want[ledgerCounter{ledgerTreeAttrs, uint64(keyIno(k))}] = sum
		return c.reportCorrupt(err)
	})
	if err != nil {
		return err
	}
	from, to := usageKey(nil, c.tx.vol, 0, ledgerOwnerBytes), inoKey(nil, tabUsage, c.tx.vol, 1)
	err = c.tx.r.Scan(from, to, func(k, _ []byte) (bool, error) {
		if len(k) != ledgerKeyLen {
			c.reportf(ProblemDamaged, deleteKey(k), "%v", corrupt(k, "bad key"))
			return true, nil
		}
		return true, cmp.Or(c.visitStoredCounter(ledgerCounter{k[inoKeyLen], keyU64(k, inoKeyLen+1)}), c.countRecord())
	})
	if err != nil {
		return err
	}
	for _, counter := range slices.SortedFunc(maps.Keys(l.want), ledgerCounter.compare) {
		if err := c.checkLedgerCounter(counter, l.want[counter]); err != nil {
			return err
		}
	}
	return nil
}

// visitStoredCounter ensures that a stored counter is checked even if no inode contributes to it.
func (c *volumeCheck) visitStoredCounter(counter ledgerCounter) error {
	switch counter.kind {
	case ledgerInodeAttrs:
		in, err := c.tx.loadInode(fsapi.Ino(counter.id))
		if err != nil && !isDamage(err) {
			return err
		}
		if err == nil && (in.Flags&HasXattr != 0 || recordedAttrs(int64(len(in.Target))) != 0) {
			return nil // checked by addToLedgerSums
		}
		return c.checkLedgerCounter(counter, 0)
	case ledgerOwnerBytes, ledgerOwnerInodes:
		if !c.ledger.hasOwnerQuotas { // left over from removed quotas; setting a new one clears them
			return nil
		}
	}
	c.ledger.want[counter] += 0
	return nil
}

func (c *volumeCheck) checkLedgerCounter(counter ledgerCounter, want int64) error {
	return c.checkCounter(ProblemUsage, ledgerKey(nil, c.tx.vol, counter.kind, counter.id), want, counter.String())
}

func (c ledgerCounter) compare(b ledgerCounter) int {
	return slices.Compare([]uint64{uint64(c.kind), c.id}, []uint64{uint64(b.kind), b.id})
}

// String describes the counter for messages.
func (c ledgerCounter) String() string {
	switch {
	case c.kind == ledgerOwnerBytes:
		return fmt.Sprintf("use of %s in bytes", ownerOf(c.id))
	case c.kind == ledgerOwnerInodes:
		return fmt.Sprintf("use of %s in inodes", ownerOf(c.id))
	case c.kind == ledgerInodeAttrs:
		return fmt.Sprintf("size of the attributes of inode %d", c.id)
	case c.kind == ledgerDirAttrs:
		return fmt.Sprintf("use of directory %d by attributes", c.id)
	case c.id == 0:
		return "use of the volume by attributes"
	}
	return fmt.Sprintf("use of the tree below directory %d by attributes", c.id)
}
