package meta

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A directory is ordered by name, but a client continues a listing with a 64-bit cookie, too short for a name. So the
// transaction that removes or replaces a dentry leaves a tombstone, which maps its cookie to its name. The listing then
// finds its position on any server that has the metadata (each untouched name is listed once, D23).
//
// Tombstones are settings, which earlier releases ignore. Their keys start with the minute of the removal, so that
// expiry reads only what it deletes.

const (
	tombstonePrefix = "tombstone/"
	tombstoneKeyLen = 1 + len(tombstonePrefix) + 4 + 4 + 8 + 8 // volume, minute, directory, cookie

	tombstoneAge = time.Hour
	// tombstoneGrace is the time that clients get to continue after an outage, however long that was.
	tombstoneGrace = 10 * time.Minute
	// maxTombstones limits a volume's tombstones to some tens of MB. Beyond it the oldest expire early, but never
	// within a minute.
	maxTombstones = 1 << 20
)

// tombstoneState is the in-memory state of a volume's tombstones.
type tombstoneState struct {
	count      atomic.Int64 // written minus deleted; an estimate, because retried transactions count twice
	firstSweep atomic.Int64 // Unix nanoseconds; 0: there was none
}

func tombstonesKey(b []byte, vol fsapi.VolumeID) []byte {
	return be32(append(append(b[:0], tabSetting), tombstonePrefix...), uint32(vol))
}

func tombstoneMinuteKey(b []byte, vol fsapi.VolumeID, t time.Time) []byte {
	return be32(tombstonesKey(b, vol), uint32(max(t.Unix(), 0)/60))
}

func isTombstoneKey(k []byte) bool {
	return len(k) == tombstoneKeyLen && k[0] == tabSetting && string(k[1:1+len(tombstonePrefix)]) == tombstonePrefix
}

// retireCookie leaves the tombstone of dir/name, which names in. Call it before the dentry or the inode changes.
func (tx *Tx) retireCookie(dir fsapi.Ino, name string, in *Inode) error {
	cookie := in.cookie
	if !in.embedded {
		e, ok, err := tx.readDentry(dir, name)
		if !ok {
			return err
		}
		cookie = e.cookie
	}
	tx.putTombstone(dir, name, cookie)
	return nil
}

func (tx *Tx) putTombstone(dir fsapi.Ino, name string, cookie uint64) {
	tx.key = be64(be64(tombstoneMinuteKey(tx.key, tx.vol, tx.Now()), uint64(dir)), cookie)
	tx.val = append(tx.val[:0], name...)
	tx.w.Put(tx.key, tx.val)
	tx.state.tombstones.count.Add(1)
}

// findTombstone returns the name that a cookie had, or "". It seeks at most twice per minute that has tombstones.
func (tx *Tx) findTombstone(dir fsapi.Ino, cookie uint64) (name string, err error) {
	prefix := tombstonesKey(nil, tx.vol)
	end := prefixEnd(nil, prefix)
	keyIn := func(minute uint32) []byte { return be64(be64(be32(slices.Clip(prefix), minute), uint64(dir)), cookie) }
	for next := keyIn(0); next != nil && err == nil; {
		from := next
		next = nil
		err = tx.peek.Scan(from, end, func(k, v []byte) (bool, error) {
			if !isTombstoneKey(k) {
				return true, nil
			}
			minute := binary.BigEndian.Uint32(k[len(prefix):])
			switch order := bytes.Compare(k, keyIn(minute)); {
			case order == 0:
				name = string(v)
			case order < 0:
				next = keyIn(minute)
			case minute+1 != 0:
				next = keyIn(minute + 1)
			}
			return false, nil
		})
	}
	return name, err
}

// ExpireTombstones forgets the listing positions of names that were removed over an hour ago, and the oldest of more
// than about a million. Call it about once a minute. It writes nothing if nothing has expired. Safe for concurrent use.
func (s *Store) ExpireTombstones(ctx context.Context, vol fsapi.VolumeID) error {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return err
	}
	t, now, all := &v.tombstones, s.now(), tombstonesKey(nil, vol)
	at := func(d time.Duration) []byte { return tombstoneMinuteKey(nil, vol, now.Add(d)) }
	t.firstSweep.CompareAndSwap(0, now.UnixNano())
	if now.Sub(timeOf(t.firstSweep.Load())) >= tombstoneGrace {
		// Also delete tombstones dated in the future, by a server with a wrong clock.
		for _, r := range [][2][]byte{{all, at(-tombstoneAge)}, {at(tombstoneAge), prefixEnd(nil, all)}} {
			if err := s.deleteTombstones(ctx, t, r[0], r[1], func() bool { return true }); err != nil {
				return err
			}
		}
	}
	return s.deleteTombstones(ctx, t, all, at(-time.Minute), func() bool { return t.count.Load() > maxTombstones })
}

// deleteTombstones deletes the keys in [from, to) in short transactions, as long as more returns true.
func (s *Store) deleteTombstones(ctx context.Context, t *tombstoneState, from, to []byte, more func() bool) error {
	for more() {
		keys, err := view(ctx, s, func(r kv.Reader) ([][]byte, error) {
			keys, _, err := listKeys(r, from, to, reclaimStep)
			return keys, err
		})
		if err != nil || len(keys) == 0 {
			return err
		}
		if err := s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			for _, k := range keys {
				w.Delete(k)
			}
			return nil
		}); err != nil {
			return err
		}
		if t.count.Add(-int64(len(keys))) < 0 { // an earlier process wrote them
			t.count.Store(0)
		}
		from = keys[len(keys)-1]
	}
	return nil
}
