package meta

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file recounts the ledger (usage by user and group, and of attributes; see ledger.go) in inode order while the
// volume is in use. The counters cover exactly the inodes below ledgerState.countedBelow.

// Limits of one step of CountUsage, which blocks all other Updates of the volume.
const (
	countStepInodes = 256
	countStepBytes  = fsapi.MaxXattrTotal // of attributes that are read
)

// UsageCounted reports whether the usage of a volume is complete. Until it is, some attributes and
// some files of users and groups are missing from it, and quotas admit that much more.
func (tx *Tx) UsageCounted() (bool, error) {
	l, err := tx.acct.readLedgerState()
	return l.countedBelow == allCounted, err
}

// CountUsage runs one short step of recounting a volume's ledger, and reports whether more remain. The volume may change between
// steps, and the count resumes after a restart. A recount is needed after an older release ran the volume, after replication into
// it, and after its first user or group quota is set. It does nothing during an incomplete replication pass.
func (s *Store) CountUsage(ctx context.Context, vol fsapi.VolumeID) (more bool, err error) {
	err = s.View(ctx, vol, func(tx *Tx) error {
		l, err := tx.acct.readLedgerState()
		if more = l.countedBelow != allCounted; err != nil || !more || l.countedBelow == 0 {
			return err
		}
		_, _, err = tx.readUncounted(l.countedBelow) // warms the engine's cache before taking the lock
		return err
	})
	if err != nil || !more {
		return false, err
	}
	_, err = s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		more = false
		if err := tx.requireExclusive(); err != nil {
			return err
		}
		if _, partial, err := tx.r.Get(namedKey(tabSetting, receivingSetting(vol))); err != nil || partial {
			return err
		}
		tx.SkipQuotas()
		err := tx.countStep()
		more = tx.volume.ledger.countedBelow != allCounted
		return err
	})
	return more && err == nil, err
}

func (tx *Tx) countStep() error {
	from := tx.volume.ledger.countedBelow
	switch from {
	case allCounted:
		return nil
	case 0:
		return tx.clearLedger()
	}
	list, next, err := tx.readUncounted(from)
	if err != nil {
		return err
	}
	for _, c := range list {
		attrs := recordedAttrs(c.attrs)
		tx.acct.addLedger(ledgerInodeAttrs, uint64(c.in.Ino), attrs)
		if err := tx.acct.chargeLedger(c.in, c.in.accountedState(), attrs, 1); err != nil && !isDamage(err) {
			return err
		}
	}
	return tx.setCounted(next)
}

// isDamage reports whether err indicates damaged metadata, which the count skips and leaves to fsck.
func isDamage(err error) bool { return errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.Stale) }

// clearLedger deletes a batch of invalid counters, and starts the count after the last one.
func (tx *Tx) clearLedger() error {
	from, to := usageKey(nil, tx.vol, 0, ledgerOwnerBytes), inoKey(nil, tabUsage, tx.vol, 1)
	if _, more, err := deleteRange(tx.w, tx.peek, from, to, reclaimStep); err != nil || more {
		return err
	}
	return tx.setCounted(fsapi.RootIno)
}

// countedInode is an inode with its attribute bytes.
type countedInode struct {
	in    *Inode
	attrs int64
}

// readUncounted reads one step's inodes, starting at from. next is the start of the following step.
func (tx *Tx) readUncounted(from fsapi.Ino) (list []countedInode, next fsapi.Ino, err error) {
	next = allCounted
	seen, read := 0, int64(0)
	err = tx.peek.Scan(inoKey(nil, tabInode, tx.vol, from), prefixEnd(nil, volKey(nil, tabInode, tx.vol)), func(k, v []byte) (bool, error) {
		if len(k) != inoKeyLen {
			return true, nil
		}
		ino := keyIno(k)
		if seen++; seen > countStepInodes || read > countStepBytes {
			next = ino
			return false, nil
		}
		p, err := decodeInode(k, v, ino)
		if err == nil && p.in == nil {
			p.in, err = tx.followPointer(ino, p)
		}
		if err != nil {
			if isDamage(err) {
				return true, nil
			}
			return false, err
		}
		attrs, _, err := tx.acct.attrBytes(p.in, "")
		read += attrs
		list = append(list, countedInode{p.in, attrs})
		return true, err
	})
	return list, next, err
}
