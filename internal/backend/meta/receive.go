package meta

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// This file is the receiving side of volume replication. Each entry is applied on its own, and counters and indexes are
// adjusted from the key's old and new values. Entries may therefore be split across transactions and repeated. The tree
// is consistent only at the end of a replication pass, so readers use the snapshot taken then.

// receivingSetting names the setting that exists while a replication pass is incomplete.
func receivingSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("receiving/%d", vol) }

// BeginReceive durably starts a replication pass whose inode numbers are below next. It first empties the reclaim
// queue, so that an inode that reappears finds no stale records.
func (s *Store) BeginReceive(ctx context.Context, vol fsapi.VolumeID, next fsapi.Ino) error {
	if err := s.reclaimAll(ctx, vol); err != nil {
		return err
	}
	if err := s.SkipInodeNumbers(ctx, vol, next); err != nil {
		return err
	}
	return s.PutSetting(ctx, receivingSetting(vol), []byte{1})
}

// EndReceive ends a replication pass, and returns once all received entries are durable.
func (s *Store) EndReceive(ctx context.Context, vol fsapi.VolumeID) error {
	s.extentEnds.forgetVolume(vol)
	s.retainedDirs.get(vol).invalidate() // a reader may have filled it before the last Receive committed
	if err := s.DeleteSetting(ctx, receivingSetting(vol)); err != nil {
		return err
	}
	if err := s.reclaimAll(ctx, vol); err != nil {
		return err
	}
	return s.ExpireTombstones(ctx, vol) // no background task expires them on a replica
}

// Receiving reports whether a replication pass into the volume is incomplete.
func (s *Store) Receiving(ctx context.Context, vol fsapi.VolumeID) (bool, error) {
	_, err := s.Setting(ctx, receivingSetting(vol))
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	return err == nil, err
}

// reclaimStep is how many records one transaction of reclaimAll removes.
const reclaimStep = 1000

func (s *Store) reclaimAll(ctx context.Context, vol fsapi.VolumeID) error {
	for more := true; more; {
		_, err := s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) (err error) {
			more, err = tx.Reclaim(reclaimStep)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Receive applies replicated entries. It returns fsapi.Conflict if an extent's chunk has not been recorded, earlier or in this
// transaction. trash is the stream's SnapshotRange.WithTrash; with it, the volume's trash mirrors the sender's.
func (tx *Tx) Receive(list []Entry, trash bool) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := tx.invalidateLedger(); err != nil { // the ledger cannot follow partially received inodes
		return err
	}
	tx.changesInheritance, tx.rewritesTrash = true, true
	tx.s.retainedDirs.get(tx.vol).invalidate()
	for i := range list {
		if err := tx.receiveEntry(&list[i], trash); err != nil {
			return err
		}
	}
	return nil
}

func (tx *Tx) receiveEntry(e *Entry, trash bool) error {
	if !e.valid() || e.IsRemoval() && !trash {
		return errEntry(e.Key)
	}
	k := e.key(nil, tx.vol)
	if k[0] == tabUsage {
		return tx.receiveDirDeletion(e.Ino())
	}
	old, exists, err := tx.r.Get(k)
	if err != nil {
		return err
	}
	if exists && old == nil {
		old = []byte{}
	}
	if !exists {
		old = nil
	}
	if k[0] != tabDentry && k[0] != tabInode && e.Left == 0 && sameValue(k, old, e.Value) {
		return nil
	}
	switch k[0] {
	case tabDentry:
		return tx.receiveDentry(k, old, e.Value)
	case tabInode:
		return tx.receiveInode(k, old, e.Value, trash)
	case tabTrash:
		if !exists { // receiveInode creates and deletes this key
			return nil
		}
	case tabRemovedLink:
		link, err := decodeRemovedLink(k, e.Value)
		if err != nil {
			return err
		}
		tx.w.Put(linkByFileKey(tx.vol, &link), nil)
	case tabExtent:
		return tx.receiveExtent(k, old, e.Value)
	case tabXattr:
		if e.isRetention() {
			if err := tx.receiveRetention(k, old, e.Value, e.Left); err != nil {
				return err
			}
		}
	}
	putOrDelete(tx.w, k, e.Value)
	return nil
}

func (tx *Tx) receiveDentry(k, old, v []byte) error {
	dir := keyIno(k)
	var named fsapi.Ino
	var retired uint64 // the cookie that the name loses; 0: none
	if old != nil {
		e, err := decodeDentry(k, old)
		if err != nil {
			return err
		}
		named, retired = e.Ino, e.cookie
		if e.embedded {
			tx.acct.chargeReceived(dir, e.Used, -1)
		}
	}
	if v != nil {
		e, err := decodeDentry(k, v)
		if err != nil {
			return err
		}
		if e.cookie == retired {
			retired = 0
		}
		if isDir := e.Type == fsapi.TypeDirectory; e.Ino != named && (isDir || e.Type == fsapi.TypeRegular) {
			if err := tx.recheckReceived(e.Ino, isDir); err != nil {
				return err
			}
		}
		if e.embedded {
			if e.flags, err = tx.withLocalFlags(e.Ino, e.flags); err != nil {
				return err
			}
			tx.acct.chargeReceived(dir, e.Used, 1)
			v = appendDentry(nil, e.inode(dir, string(k[inoKeyLen:])))
		}
	}
	if retired != 0 {
		tx.putTombstone(dir, string(k[inoKeyLen:]), retired)
	}
	putOrDelete(tx.w, k, v)
	return nil
}

// withLocalFlags replaces the flags that are not replicated with this store's.
func (tx *Tx) withLocalFlags(ino fsapi.Ino, f Flags) (Flags, error) {
	f &^= localFlags | Orphan | Trashed
	if tx.volume.policyCount > 0 {
		_, ok, err := tx.r.Get(inoKey(nil, tabPolicy, tx.vol, ino))
		if err != nil {
			return f, err
		}
		if ok {
			f |= HasPolicy
		}
	}
	return f, nil
}

func (tx *Tx) receiveInode(k, old, v []byte, trash bool) error {
	ino := keyIno(k)
	var was inodeValue
	var err error
	if old != nil {
		if was, err = decodeInode(k, old, ino); err != nil {
			return err
		}
	}
	if v == nil {
		if old == nil || was.in != nil && !isReplicated(was.in, trash) {
			return nil // missing, or in this store's own trash
		}
		if was.in != nil {
			tx.unaccountStandalone(was.in)
		}
		return tx.receiveInodeDeletion(k, ino)
	}
	is, err := decodeInode(k, v, ino)
	if err != nil {
		return err
	}
	if was.in != nil {
		tx.unaccountStandalone(was.in)
	}
	if is.in != nil {
		if !isReplicated(is.in, trash) {
			return corrupt(k, "an inode without a name came from another site")
		}
		if is.in.Flags, err = tx.withLocalFlags(ino, is.in.Flags); err != nil {
			return err
		}
		dir := is.in.Parent
		if is.in.Nlink == 0 {
			dir, is.in.Flags = 0, is.in.Flags|Trashed
			tx.w.Put(trashKey(nil, tx.vol, is.in.deletedAt, ino), nil) // the next entry says how it was removed
		}
		tx.acct.chargeReceived(dir, is.in.Used, 1)
		v = appendInode(nil, is.in)
	}
	tx.w.Put(k, v)
	return nil
}

// unaccountStandalone subtracts a standalone inode from the usage and removes it from the orphan or trash index.
func (tx *Tx) unaccountStandalone(was *Inode) {
	dir := was.Parent
	if was.Nlink == 0 {
		dir = 0
	}
	tx.acct.chargeReceived(dir, was.Used, -1)
	switch {
	case was.Flags&Orphan != 0:
		tx.w.Delete(inoKey(nil, tabOrphan, tx.vol, was.Ino))
	case was.Flags&Trashed != 0:
		tx.w.Delete(trashKey(nil, tx.vol, was.deletedAt, was.Ino))
	}
}

// receiveInodeDeletion deletes an inode and queues its extents and xattrs for Reclaim.
func (tx *Tx) receiveInodeDeletion(k []byte, ino fsapi.Ino) error {
	tx.w.Delete(k)
	tx.loaded.remove(ino)
	if tx.volume.policyCount > 0 {
		own := inoKey(nil, tabPolicy, tx.vol, ino)
		_, ok, err := tx.r.Get(own)
		if err != nil {
			return err
		}
		if ok {
			tx.w.Delete(own)
			tx.countPolicy(false)
		}
	}
	retention := xattrKey(nil, tx.vol, ino, fsapi.RetentionXattr)
	v, ok, err := tx.r.Get(retention)
	if err != nil {
		return err
	}
	if ok {
		if err := tx.receiveRetention(retention, v, nil, 0); err != nil {
			return err
		}
	}
	for _, tab := range []byte{tabExtent, tabXattr} {
		found, err := hasPrefix(tx.peek, inoKey(nil, tab, tx.vol, ino))
		if err != nil {
			return err
		}
		if found {
			tx.w.Put(inoKey(nil, tabReclaim, tx.vol, ino), nil)
			return nil
		}
	}
	return nil
}

// receiveDirDeletion deletes the usage counters of a deleted directory.
func (tx *Tx) receiveDirDeletion(ino fsapi.Ino) error {
	_, exists, err := tx.r.Get(inoKey(nil, tabInode, tx.vol, ino))
	if err != nil || exists {
		return err
	}
	tx.acct.setUsage(ino, usageBytes, 0)
	tx.acct.setUsage(ino, usageInodes, 0)
	return nil
}

// receiveRetention updates the retention index. The rest of the lock's period begins here by this store's own clock, so
// neither site has to know whether the other's date is right.
func (tx *Tx) receiveRetention(k, old, v []byte, left time.Duration) error {
	for i, text := range [][]byte{old, v} {
		if text == nil {
			continue
		}
		r, err := policy.ParseRetained(string(text))
		if err != nil {
			return corrupt(k, "bad retention")
		}
		if key := retentionKey(tx.vol, r, keyIno(k)); i == 0 {
			tx.w.Delete(key)
		} else {
			tx.w.Put(key, encodePeriod(tx.s.Ages().Begin(left, r.Until)))
		}
	}
	return nil
}

func (tx *Tx) receiveExtent(k, old, v []byte) error {
	if v == nil {
		tx.w.Delete(k)
	} else {
		e, err := decodeExtent(k, v)
		if err != nil {
			return err
		}
		e.Inline = bytes.Clone(e.Inline)
		c, err := tx.addExtent(keyIno(k), e)
		if err == nil && e.Kind == fsapi.ExtentData {
			err = tx.recheckReceivedChunk(keyIno(k), &c)
		}
		if err != nil {
			return err
		}
	}
	if old == nil {
		return nil
	}
	e, err := decodeExtent(k, old)
	if err == nil {
		tx.addChunkRefs(&e, -1)
	}
	return err
}

// SurplusEntries supports a full resync without a common snapshot. It returns up to limit deletions for the keys that
// this volume has between two cursors and that page, the sender's complete list for that range, lacks. trash is
// SnapshotRange.WithTrash.
func (s *Store) SurplusEntries(ctx context.Context, vol fsapi.VolumeID, from, to Cursor, page []Entry, limit int, trash bool) (list []Entry, err error) {
	at, err := from.decode()
	if err != nil {
		return nil, err
	}
	end, err := to.decode()
	if err != nil {
		return nil, err
	}
	if len(to) == 0 {
		end.pass = len(entryPasses)
	}
	keep := make(map[string]bool, len(page))
	for i := range page {
		keep[string(page[i].Key)] = true
	}
	err = s.View(ctx, vol, func(tx *Tx) error {
		state := treeState{tx: tx, withTrash: trash}
		for ; at.pass <= end.pass && at.pass < len(entryPasses) && len(list) < limit; at = (scanCursor{pass: at.pass + 1}) {
			tab := entryPasses[at.pass]
			if tab == tabUsage {
				return nil
			}
			lo := append(volKey(nil, tab, vol), at.key...)
			hi := prefixEnd(nil, volKey(nil, tab, vol))
			if at.pass == end.pass {
				hi = append(append(volKey(nil, tab, vol), end.key...), 0)
			}
			if err := state.appendSurplus(lo, hi, at.key, keep, limit, &list); err != nil {
				return err
			}
		}
		return nil
	})
	return list, err
}

// appendSurplus appends a deletion for each replicated key in [lo, hi) other than last and those in keep.
func (t *treeState) appendSurplus(lo, hi, last []byte, keep map[string]bool, limit int, list *[]Entry) error {
	return t.tx.r.Scan(lo, hi, func(k, v []byte) (bool, error) {
		e := entryOf(k, nil)
		if keep[string(e.Key)] || last != nil && bytes.Equal(k[volKeyLen:], last) {
			return true, nil
		}
		if k[0] == tabXattr || k[0] == tabExtent {
			if alive, err := t.hasInode(keyIno(k)); err != nil || !alive {
				return true, err
			}
		}
		if v, err := replicatedValue(k, v, t.withTrash); err != nil || v == nil {
			return true, err
		}
		*list = append(*list, e)
		return len(*list) < limit, nil
	})
}

// RetainedUntil returns the Until and Period of a snapshot that lasts as long as every retention in a volume. until is
// zero if no file is retained.
func (s *Store) RetainedUntil(ctx context.Context, vol fsapi.VolumeID) (until time.Time, period time.Duration, err error) {
	err = s.View(ctx, vol, func(tx *Tx) error {
		return s.scanRetention(tx.r, vol, nil, func(e retentionEntry) (bool, error) {
			if e.active && e.until.After(until) {
				until = e.until
			}
			period = max(period, e.left)
			return true, nil
		})
	})
	return until, period, err
}
