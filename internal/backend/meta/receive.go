package meta

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// A volume that receives entries of another one changes key by key, each by itself. What
// counts others follows from what a key held and holds: so entries may come in any
// number of transactions, and again. The tree is whole when all of a round have come, and
// only then it is to be looked at: by a snapshot that is taken then.

// receivingSetting is there while a volume has a part of a round.
func receivingSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("receiving/%d", vol) }

// BeginReceive says that entries are going to come, of inodes with numbers below next. What
// waits to be reclaimed is, so that a number that comes back finds nothing of its past. It
// returns when that is durable.
func (s *Store) BeginReceive(ctx context.Context, vol fsapi.VolumeID, next fsapi.Ino) error {
	if err := s.reclaimAll(ctx, vol); err != nil {
		return err
	}
	if err := s.SkipNumbers(ctx, vol, next); err != nil {
		return err
	}
	return s.PutSetting(ctx, receivingSetting(vol), []byte{1})
}

// EndReceive says that the tree is whole. It returns when all that came is durable.
func (s *Store) EndReceive(ctx context.Context, vol fsapi.VolumeID) error {
	s.tops.forget(vol)
	if err := s.DeleteSetting(ctx, receivingSetting(vol)); err != nil {
		return err
	}
	if err := s.reclaimAll(ctx, vol); err != nil {
		return err
	}
	return s.ExpireTombstones(ctx, vol) // no janitor writes to a volume that receives
}

// Receiving reports whether a volume has a part of a round.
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

// SkipNumbers makes sure that no number below next is given out any more, and returns when
// that is durable.
func (s *Store) SkipNumbers(ctx context.Context, vol fsapi.VolumeID, next fsapi.Ino) error {
	v, err := s.state(ctx, vol)
	if err != nil {
		return err
	}
	n := &v.numbers
	n.refill.Lock()
	defer n.refill.Unlock()
	if uint64(next) <= n.peek() {
		return nil
	}
	var at uint64
	err = s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		key := volKey(nil, tabNumber, vol)
		val, ok, err := w.Get(key)
		if err != nil {
			return err
		}
		at = max(uint64(next), firstNumber)
		if ok {
			d := dec{b: val}
			if at = max(at, d.uint()); !d.done() {
				return corrupt(key, "bad number")
			}
		}
		if at > uint64(fsapi.MaxIno) {
			return fsapi.Errorf(fsapi.NoSpace, "volume %d has used up its inode numbers", vol)
		}
		return putReserved(w, vol, at)
	})
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.next, n.limit = at, at
	return nil
}

// GivenOut is above all numbers of inodes that a volume has given out, once CountAnew was called. It writes nothing.
func (s *Store) GivenOut(ctx context.Context, vol fsapi.VolumeID) (fsapi.Ino, error) {
	v, err := s.state(ctx, vol)
	if err != nil {
		return 0, err
	}
	return fsapi.Ino(v.numbers.peek()), nil
}

// NextIno is above all numbers of inodes that a snapshot has: fsapi.NotExist.
func (s *Store) NextIno(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID) (next fsapi.Ino, err error) {
	err = s.e.View(ctx, func(r kv.Reader) error {
		rec, err := readVolume(r, vol)
		if err != nil {
			return err
		}
		i, err := rec.find(id)
		if err == nil {
			next = rec.snaps[i].limit
		}
		return err
	})
	return next, err
}

// Receive makes keys of the tree hold what entries say. Chunks of extents are recorded
// before, or in this transaction: fsapi.Conflict where one is not.
func (tx *Tx) Receive(list []Entry) error { return tx.receiveAll(list, false) }

// ReceiveWithTrash is Receive for entries of Between.Trash: the volume has no trash of its own.
func (tx *Tx) ReceiveWithTrash(list []Entry) error { return tx.receiveAll(list, true) }

func (tx *Tx) receiveAll(list []Entry, trash bool) error {
	if err := tx.writable(); err != nil {
		return err
	}
	if err := tx.voidLedger(); err != nil { // it needs whole inodes, and entries come one by one
		return err
	}
	tx.moves = true
	tx.s.retainedDirs.get(tx.vol).outdate()
	for i := range list {
		if err := tx.receive(&list[i], trash); err != nil {
			return err
		}
	}
	return nil
}

func (tx *Tx) receive(e *Entry, trash bool) error {
	if !e.valid() || e.IsRemoval() && !trash {
		return errEntry(e.Key)
	}
	k := e.key(nil, tx.vol)
	if k[0] == tabUsage {
		return tx.receiveGone(e.Ino())
	}
	old, there, err := tx.r.Get(k)
	if err != nil {
		return err
	}
	if there && old == nil {
		old = []byte{}
	}
	if !there {
		old = nil
	}
	if k[0] != tabDentry && k[0] != tabInode && sameValue(k, old, e.Value) {
		return nil
	}
	switch k[0] {
	case tabDentry:
		return tx.receiveDentry(k, old, e.Value)
	case tabInode:
		return tx.receiveInode(k, old, e.Value, trash)
	case tabTrash:
		if !there { // it comes and goes with its inode
			return nil
		}
	case tabUnlinked:
		if _, err := decodeUnlinked(k, e.Value); err != nil {
			return err
		}
	case tabExtent:
		return tx.receiveExtent(k, old, e.Value)
	case tabXattr:
		if string(k[inoKeyLen:]) == fsapi.RetentionXattr {
			if err := tx.receiveRetention(k, old, e.Value); err != nil {
				return err
			}
		}
	}
	tx.hold(k, e.Value)
	return nil
}

// hold makes a key hold a value; nil: nothing.
func (tx *Tx) hold(k, v []byte) {
	if v == nil {
		tx.w.Delete(k)
		return
	}
	tx.w.Put(k, v)
}

// holds counts an inode where it is kept: n is 1, or -1 where it is not any more.
func (tx *Tx) holds(dir fsapi.Ino, used, n int64) {
	tx.chargeVolume(n*used, n)
	if dir != 0 {
		tx.addUsage(dir, usageBytes, n*used)
		tx.addUsage(dir, usageInodes, n)
	}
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
			tx.holds(dir, e.Used, -1)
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
			if e.flags, err = tx.withOwn(e.Ino, e.flags); err != nil {
				return err
			}
			tx.holds(dir, e.Used, 1)
			v = appendDentry(nil, e.inode(dir, string(k[inoKeyLen:])))
		}
	}
	if retired != 0 {
		tx.putTombstone(dir, string(k[inoKeyLen:]), retired)
	}
	tx.hold(k, v)
	return nil
}

// withOwn are the flags of an inode with those of what this store has of its own.
func (tx *Tx) withOwn(ino fsapi.Ino, f Flags) (Flags, error) {
	f &^= ownFlags | Orphan | Trashed
	if tx.volume.policies > 0 {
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
		if old == nil || was.in != nil && !travels(was.in, trash) {
			return nil // it is in the trash here, which is this store's own
		}
		if was.in != nil {
			tx.leaveQueues(was.in)
		}
		return tx.receiveLoss(k, ino)
	}
	is, err := decodeInode(k, v, ino)
	if err != nil {
		return err
	}
	if was.in != nil {
		tx.leaveQueues(was.in)
	}
	if is.in != nil {
		if !travels(is.in, trash) {
			return corrupt(k, "an inode without a name came from another site")
		}
		if is.in.Flags, err = tx.withOwn(ino, is.in.Flags); err != nil {
			return err
		}
		dir := is.in.Parent
		if is.in.Nlink == 0 {
			dir, is.in.Flags = 0, is.in.Flags|Trashed
			tx.w.Put(trashKey(nil, tx.vol, is.in.deleted, ino), nil) // the next entry says how it was removed
		}
		tx.holds(dir, is.in.Used, 1)
		v = appendInode(nil, is.in)
	}
	tx.w.Put(k, v)
	return nil
}

// leaveQueues discounts an inode that was kept by number, and takes it off the lists of those
// without a name.
func (tx *Tx) leaveQueues(was *Inode) {
	dir := was.Parent
	if was.Nlink == 0 {
		dir = 0
	}
	tx.holds(dir, was.Used, -1)
	switch {
	case was.Flags&Orphan != 0:
		tx.w.Delete(inoKey(nil, tabOrphan, tx.vol, was.Ino))
	case was.Flags&Trashed != 0:
		tx.w.Delete(trashKey(nil, tx.vol, was.deleted, was.Ino))
	}
}

// receiveLoss removes an inode that has no name any more; what belongs to it is left to Reclaim.
func (tx *Tx) receiveLoss(k []byte, ino fsapi.Ino) error {
	tx.w.Delete(k)
	tx.forget(ino)
	if tx.volume.policies > 0 {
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
	held := xattrKey(nil, tx.vol, ino, fsapi.RetentionXattr)
	v, ok, err := tx.r.Get(held)
	if err != nil {
		return err
	}
	if ok {
		if err := tx.receiveRetention(held, v, nil); err != nil {
			return err
		}
	}
	for _, tab := range []byte{tabExtent, tabXattr} {
		any := false
		err := tx.scan(inoKey(nil, tab, tx.vol, ino), func(_, _ []byte) (bool, error) {
			any = true
			return false, nil
		})
		if err != nil {
			return err
		}
		if any {
			tx.w.Put(inoKey(nil, tabReclaim, tx.vol, ino), nil)
			return nil
		}
	}
	return nil
}

// receiveGone forgets what a directory held that is no more.
func (tx *Tx) receiveGone(ino fsapi.Ino) error {
	_, there, err := tx.r.Get(inoKey(nil, tabInode, tx.vol, ino))
	if err != nil || there {
		return err
	}
	tx.setUsage(ino, usageBytes, 0)
	tx.setUsage(ino, usageInodes, 0)
	return nil
}

func (tx *Tx) receiveRetention(k, old, v []byte) error {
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
			tx.w.Put(key, nil)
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
		tx.refer(&e, -1)
	}
	return err
}

// Surplus is up to limit entries that take away what the volume has between two marks and a
// page of all there is does not: for who has no state in common with the sender. trash is Between.Trash.
func (s *Store) Surplus(ctx context.Context, vol fsapi.VolumeID, from, to Mark, page []Entry, limit int, trash bool) (list []Entry, err error) {
	at, err := from.place()
	if err != nil {
		return nil, err
	}
	end, err := to.place()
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
		state := treeState{tx: tx, trash: trash}
		for ; at.pass <= end.pass && at.pass < len(entryPasses) && len(list) < limit; at = (place{pass: at.pass + 1}) {
			tab := entryPasses[at.pass]
			if tab == tabUsage {
				return nil
			}
			lo := append(volKey(nil, tab, vol), at.key...)
			hi := after(nil, volKey(nil, tab, vol))
			if at.pass == end.pass {
				hi = append(append(volKey(nil, tab, vol), end.key...), 0)
			}
			if err := state.surplus(lo, hi, at.key, keep, limit, &list); err != nil {
				return err
			}
		}
		return nil
	})
	return list, err
}

// surplus appends to list what a range has after a key, and keep does not.
func (t *treeState) surplus(lo, hi, last []byte, keep map[string]bool, limit int, list *[]Entry) error {
	return t.tx.r.Scan(lo, hi, func(k, v []byte) (bool, error) {
		e := entryOf(k, nil)
		if keep[string(e.Key)] || last != nil && bytes.Equal(k[volKeyLen:], last) {
			return true, nil
		}
		if k[0] == tabXattr || k[0] == tabExtent {
			if alive, err := t.has(keyIno(k)); err != nil || !alive {
				return true, err
			}
		}
		if v, err := told(k, v, t.trash); err != nil || v == nil {
			return true, err
		}
		*list = append(*list, e)
		return len(*list) < limit, nil
	})
}

// heldFor is how long a snapshot is kept that has a file under a legal hold, which has no end.
const heldFor = 100 * 365 * 24 * time.Hour

// RetainedUntil is when the last file of a volume that is under retention is not any more; zero: none is.
func (s *Store) RetainedUntil(ctx context.Context, vol fsapi.VolumeID) (until time.Time, err error) {
	now := s.RetentionNow()
	err = s.View(ctx, vol, func(tx *Tx) error {
		from := be64(volKey(nil, tabRetention, vol), uint64(now.UnixNano())+1)
		return tx.r.Scan(from, after(nil, from[:volKeyLen]), func(k, _ []byte) (bool, error) {
			until = now.Add(heldFor)
			if end := keyU64(k, volKeyLen); end <= math.MaxInt64 {
				until = timeOf(int64(end))
			}
			return true, nil
		})
	})
	return until, err
}

// Quotas are those of all directories but the root.
func (s *Store) Quotas(ctx context.Context, vol fsapi.VolumeID) (all map[fsapi.Ino]Quota, err error) {
	err = s.View(ctx, vol, func(tx *Tx) (err error) {
		all, err = tx.DirQuotas()
		return err
	})
	return all, err
}

// Policies are those that inodes of a volume have of their own.
func (s *Store) Policies(ctx context.Context, vol fsapi.VolumeID) (map[fsapi.Ino]policy.Policy, error) {
	all := map[fsapi.Ino]policy.Policy{}
	err := s.View(ctx, vol, func(tx *Tx) error {
		return tx.scan(volKey(nil, tabPolicy, tx.vol), func(k, v []byte) (bool, error) {
			p, err := decodePolicy(k, v)
			all[keyIno(k)] = p
			return true, err
		})
	})
	return all, err
}

// DirQuotas are the quotas of all directories but the root.
func (tx *Tx) DirQuotas() (map[fsapi.Ino]Quota, error) {
	all := map[fsapi.Ino]Quota{}
	err := tx.scan(volKey(nil, tabQuota, tx.vol), func(k, v []byte) (bool, error) {
		q, err := decodeQuota(k, v)
		all[keyIno(k)] = q
		return true, err
	})
	return all, err
}

// DropQuotas takes the quotas of all directories away, which do not change otherwise: what is below
// them cannot be counted while entries come one by one.
func (s *Store) DropQuotas(ctx context.Context, vol fsapi.VolumeID) error {
	_, err := s.Update(ctx, vol, kv.UpdateOptions{Sync: true}, func(tx *Tx) error {
		if tx.volume.quotas == 0 {
			return nil
		}
		if err := tx.needGate(); err != nil {
			return err
		}
		all, err := tx.DirQuotas()
		if err != nil {
			return err
		}
		for dir := range all {
			in, err := tx.Inode(dir)
			if err != nil {
				return err
			}
			change, ctime := in.Change, in.Ctime
			tx.dropQuota(in)
			in.Change, in.Ctime = change, ctime
			tx.store(in)
		}
		return nil
	})
	return err
}
