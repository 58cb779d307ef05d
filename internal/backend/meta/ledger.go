package meta

import (
	"math"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The ledger holds the usage counters that older releases do not maintain: the bytes of xattrs and symlink targets, and the usage
// of each user and group. It is separate from the other counters so that those releases can still run the store, and it can be
// recounted online. Tx.putInode and Tx.releaseInode keep it equal to the sum over all counted inodes. See KEYS.md.

// The kinds of ledger counter. Their keys are usage keys of directory 0, followed by an id.
const (
	ledgerMark        = 4 // markSeal, markCounted
	ledgerLimitBytes  = 5 // by owner: its quota
	ledgerLimitInodes = 6

	// The following are derived from the inodes.
	ledgerOwnerBytes  = 7 // by owner
	ledgerOwnerInodes = 8
	ledgerInodeAttrs  = 9  // by inode: its attribute bytes, if they exceed the minimum free allowance
	ledgerDirAttrs    = 10 // by directory: charged attribute bytes of itself and of the files in it
	ledgerTreeAttrs   = 11 // by directory with a quota, 0 for the volume: the same for the whole tree
)

// The ids of ledgerMark.
const (
	markSeal    = 0 // the seal: a copy of the volume's tabNumber value, which older releases do not update
	markCounted = 1 // ledgerState.countedBelow + 1, so that 0 means allCounted
)

const ledgerKeyLen = inoKeyLen + 1 + 8

func ledgerKey(b []byte, vol fsapi.VolumeID, kind byte, id uint64) []byte {
	return be64(usageKey(b, vol, 0, kind), id)
}

// ledgerState describes a volume's ledger. It changes only under the exclusive volume lock.
type ledgerState struct {
	countedBelow   fsapi.Ino // the counters cover the inodes below it; 0: they are invalid
	hasOwnerQuotas bool      // some user or group has a quota, so the usage of every owner is counted
}

const allCounted = fsapi.Ino(math.MaxUint64) // wraps to 0 in markCounted

// readLedger reads the ledger's state. It treats the counters as invalid if an older release has changed the
// volume. The seal detects that: every process reserves a block of inode numbers before its first change, and an
// older release does so without copying the new limit into the seal, as putReserved does.
func readLedger(r kv.Reader, vol fsapi.VolumeID) (l ledgerState, err error) {
	if l.hasOwnerQuotas, err = hasOwnerQuotas(r, vol); err != nil {
		return l, err
	}
	sealed, err := isLedgerSealIntact(r, vol)
	if err != nil || !sealed {
		return l, err
	}
	n, err := r.Counter(ledgerKey(nil, vol, ledgerMark, markCounted))
	l.countedBelow = fsapi.Ino(n) - 1
	return l, err
}

func isLedgerSealIntact(r kv.Reader, vol fsapi.VolumeID) (bool, error) {
	reserved, err := reservedNumbers(r, vol)
	if isDamage(err) { // reported by the next reservation
		return false, nil
	}
	if err != nil {
		return false, err
	}
	seal, err := r.Counter(ledgerKey(nil, vol, ledgerMark, markSeal))
	return uint64(seal) == reserved, err
}

// putReserved stores the limit of reserved numbers, and advances the seal if it is intact.
func putReserved(w kv.Tx, vol fsapi.VolumeID, below uint64) error {
	sealed, err := isLedgerSealIntact(w, vol)
	if sealed {
		setCounter(w, ledgerKey(nil, vol, ledgerMark, markSeal), int64(below))
	}
	w.Put(volKey(nil, tabNumber, vol), putUint(nil, below))
	return err
}

func setCounter(w kv.Tx, key []byte, n int64) {
	w.Delete(key)
	if n != 0 {
		w.Add(key, n)
	}
}

// readLedgerState returns the cached state in a write transaction, and reads it in a read-only one.
func (a *accountant) readLedgerState() (ledgerState, error) {
	if a.w != nil {
		return a.volume.ledger, nil
	}
	return readLedger(a.r, a.vol)
}

// setCounted stores how far the ledger is counted, and seals it.
func (tx *Tx) setCounted(below fsapi.Ino) error {
	if err := tx.requireExclusive(); err != nil {
		return err
	}
	reserved, err := reservedNumbers(tx.r, tx.vol)
	if err != nil {
		return err
	}
	tx.volume.ledger.countedBelow = below
	setCounter(tx.w, ledgerKey(nil, tx.vol, ledgerMark, markSeal), int64(reserved))
	setCounter(tx.w, ledgerKey(nil, tx.vol, ledgerMark, markCounted), int64(below+1))
	return nil
}

// invalidateLedger makes CountUsage recount the ledger.
func (tx *Tx) invalidateLedger() error {
	if tx.volume.ledger.countedBelow == 0 {
		return nil
	}
	return tx.setCounted(0)
}

// ledgerValue reads a derived counter. It returns 0 while the ledger is invalid.
func (a *accountant) ledgerValue(kind byte, id uint64) (int64, error) {
	a.key = ledgerKey(a.key, a.vol, kind, id)
	n, err := a.r.Counter(a.key)
	if err != nil || n == 0 {
		return 0, err
	}
	l, err := a.readLedgerState()
	if err != nil || l.countedBelow == 0 {
		return 0, err
	}
	return n, nil
}

func (a *accountant) addLedger(kind byte, id uint64, n int64) {
	if n != 0 {
		a.key = ledgerKey(a.key, a.vol, kind, id)
		a.w.Add(a.key, n)
	}
}

// accountedState holds the fields of an inode that the ledger depends on, other than attribute bytes. The zero value
// stands for no inode.
type accountedState struct {
	used           int64
	dir            fsapi.Ino // of the primary name; 0: it has none
	uid, gid       uint32
	exists, linked bool
}

func (in *Inode) accountedState() accountedState {
	b := accountedState{used: in.Used, uid: in.Uid, gid: in.Gid, exists: true}
	if in.Nlink > 0 {
		b.dir, b.linked = in.Parent, true
	}
	return b
}

// chargedAttrBytes returns the attribute bytes that count towards quotas.
func chargedAttrBytes(attrs, used int64) int64 { return max(attrs-fsapi.FreeAttrBytes(used), 0) }

// recordedAttrs returns the value of ledgerInodeAttrs for an inode with attrs attribute bytes.
func recordedAttrs(attrs int64) int64 {
	if chargedAttrBytes(attrs, 0) == 0 {
		return 0
	}
	return attrs
}

// accountedAttrs returns the attribute bytes currently in the ledger for in. A peek suffices, because they change only
// together with the tracked inode.
func (a *accountant) accountedAttrs(in *Inode) (int64, error) {
	if in.Flags&HasXattr == 0 {
		return recordedAttrs(int64(len(in.Target))), nil
	}
	a.key = ledgerKey(a.key, a.vol, ledgerInodeAttrs, uint64(in.Ino))
	return a.r.Counter(a.key)
}

// accountInode updates the ledger for an inode that is being stored or deleted.
func (a *accountant) accountInode(in *Inode, now accountedState) {
	was := in.accounted
	if was == now {
		return
	}
	in.accounted = now
	if in.Ino < a.volume.ledger.countedBelow && a.err == nil {
		a.err = a.applyLedgerChange(in, was, now)
	}
}

// applyLedgerChange subtracts an inode's old state from the counters, and adds its new one.
func (a *accountant) applyLedgerChange(in *Inode, was, now accountedState) error {
	samePlace := was.exists == now.exists && was.linked == now.linked && was.dir == now.dir
	if !a.volume.ledger.hasOwnerQuotas && samePlace && fsapi.FreeAttrBytes(was.used) == fsapi.FreeAttrBytes(now.used) {
		return nil
	}
	attrs, err := a.accountedAttrs(in)
	if err != nil {
		return err
	}
	if err := a.chargeLedger(in, was, attrs, -1); err != nil {
		return err
	}
	if err := a.chargeLedger(in, now, attrs, 1); err != nil {
		return err
	}
	switch {
	case attrs != 0 && !was.exists:
		a.addLedger(ledgerInodeAttrs, uint64(in.Ino), attrs)
	case attrs != 0 && !now.exists:
		a.w.Delete(ledgerKey(nil, a.vol, ledgerInodeAttrs, uint64(in.Ino)))
	}
	if in.Type == fsapi.TypeDirectory && was.linked && !now.linked {
		a.key = ledgerKey(a.key, a.vol, ledgerDirAttrs, uint64(in.Ino))
		a.w.Delete(a.key)
	}
	return nil
}

// chargeLedger adds an inode to the counters, or subtracts it if sign is -1. A directory's attributes also count
// towards its own quota, because users who may fill it can usually set them.
func (a *accountant) chargeLedger(in *Inode, b accountedState, attrs, sign int64) error {
	if !b.exists {
		return nil
	}
	charge := sign * chargedAttrBytes(attrs, b.used)
	a.addLedger(ledgerTreeAttrs, 0, charge)
	if !b.linked {
		return nil
	}
	if a.volume.ledger.hasOwnerQuotas {
		u := fsapi.Usage{Bytes: sign*b.used + charge, Inodes: sign}
		a.addOwner(fsapi.Owner{ID: b.uid}, u)
		a.addOwner(fsapi.Owner{Group: true, ID: b.gid}, u)
	}
	if charge == 0 {
		return nil
	}
	dir := b.dir
	if in.Type == fsapi.TypeDirectory {
		dir = in.Ino
	}
	a.addLedger(ledgerDirAttrs, uint64(dir), charge)
	if in.Flags&HasQuota != 0 {
		a.addLedger(ledgerTreeAttrs, uint64(in.Ino), charge)
	}
	list, err := a.quotaChain(b.dir)
	for _, q := range list {
		a.addLedger(ledgerTreeAttrs, uint64(q.dir), charge)
	}
	return err
}

// accountAttrs updates the ledger for a change of attribute bytes from was to now. Call it before changing HasXattr.
func (a *accountant) accountAttrs(in *Inode, was, now int64) error {
	a.accountInode(in, in.accountedState())
	if now = recordedAttrs(now); in.Ino >= a.volume.ledger.countedBelow || recordedAttrs(was) == now {
		return nil
	}
	was, err := a.accountedAttrs(in)
	if err != nil {
		return err
	}
	setCounter(a.w, ledgerKey(nil, a.vol, ledgerInodeAttrs, uint64(in.Ino)), now)
	if err := a.chargeLedger(in, in.accounted, was, -1); err != nil {
		return err
	}
	return a.chargeLedger(in, in.accounted, now, 1)
}

// attrBytes returns the total size of an inode's symlink target and xattr names and values, and the size of the xattr
// called name. The retention xattr is not charged.
func (a *accountant) attrBytes(in *Inode, name string) (total, ofName int64, err error) {
	total = int64(len(in.Target))
	if in.Flags&HasXattr == 0 {
		return total, 0, nil
	}
	err = scanPrefix(a.r, inoKey(nil, tabXattr, a.vol, in.Ino), func(k, v []byte) (bool, error) {
		n := int64(len(k) - inoKeyLen + len(v))
		if string(k[inoKeyLen:]) == fsapi.RetentionXattr {
			return true, nil
		}
		if total += n; string(k[inoKeyLen:]) == name {
			ofName = n
		}
		return true, nil
	})
	return total, ofName, err
}
