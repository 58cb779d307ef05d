package meta

import (
	"bytes"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// SnapshotRange selects the two snapshots that ReplicationEntries compares.
type SnapshotRange struct {
	// From is the snapshot that the receiver has. 0 sends all of To.
	From fsapi.SnapshotID
	// To is the snapshot to send. It may be older than From.
	To fsapi.SnapshotID
	// WithTrash also replicates the trash. The receiver must pass it to Tx.Receive.
	WithTrash bool
}

// entryPasses lists the tables in the order in which they are sent. The last pass (tabUsage) sends the xattrs and
// extents of relinked inodes, which are unchanged but unknown to the receiver, and lists the deleted directories.
var entryPasses = []byte{tabDentry, tabInode, tabLink, tabSubdir, tabXattr, tabExtent, tabUsage}

// ReplicationEntries returns one page of the replication stream that turns one snapshot into another, like an incremental ZFS
// send. The page starts after from and has about maxBytes; next is nil after the last page. It reads only the history
// between the snapshots and the newer inodes. It returns fsapi.NotExist if a snapshot was deleted.
func (s *Store) ReplicationEntries(ctx context.Context, vol fsapi.VolumeID, between SnapshotRange, from Cursor, maxBytes int) (list []Entry, next Cursor, err error) {
	at, err := from.decode()
	if err != nil {
		return nil, nil, err
	}
	snap, err := s.engine.Snapshot()
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	rec, err := readVolume(snap, vol)
	if err != nil {
		return nil, nil, err
	}
	w := &entryWalk{ctx: ctx, vol: vol, maxBytes: maxBytes, live: snap}
	state := func(id fsapi.SnapshotID) (*Tx, error) {
		tx := newTx(s)
		return tx, tx.beginAt(rec, id, snap)
	}
	if w.new.tx, err = state(between.To); err != nil {
		return nil, nil, err
	}
	w.newer = w.new.tx.r
	if w.old.withTrash, w.new.withTrash = between.WithTrash, between.WithTrash; between.WithTrash {
		if w.removals, err = newRemovalWalk(snap, vol, between.From); err != nil {
			return nil, nil, err
		}
	}
	if between.From != 0 {
		if w.old.tx, err = state(between.From); err != nil {
			return nil, nil, err
		}
		older, newer := between.From, between.To
		if older > newer {
			older, newer, w.newer = newer, older, w.old.tx.r
		}
		for _, ref := range rec.snaps {
			if ref.id == older {
				w.inoLimit = ref.inoLimit
			}
			if ref.id >= older && ref.id < newer {
				w.histories = append(w.histories, ref.id)
			}
		}
	}
	if list, next, err = w.run(at); err != nil {
		return nil, nil, err
	}
	return list, next, addPeriods(s.newReadTx(vol, snap), list)
}

// addPeriods sets Entry.Left. Snapshots have no periods, so it reads each file's lock in the live tree. If that has
// changed since the snapshot, the next pass sends it again.
func addPeriods(live *Tx, list []Entry) error {
	now := live.s.Ages()
	for i := range list {
		e := &list[i]
		if e.Value == nil || !e.isRetention() {
			continue
		}
		attr, err := live.storedXattr(e.Ino(), fsapi.RetentionXattr)
		if err != nil {
			return err
		}
		l, err := decodeLock(live, e.Ino(), attr)
		if err != nil {
			return err
		}
		e.Left = now.Left(l.stored.Until, l.period)
	}
	return nil
}

// treeState reads one of the two snapshots. A nil tx is the empty tree.
type treeState struct {
	tx         *Tx
	ino        fsapi.Ino // the inode last passed to hasInode
	replicated bool      // ino is replicated
	trashed    bool      // ino is in the trash
	withTrash  bool      // trashed inodes are replicated
}

// hasInode reports whether an inode exists and is replicated.
func (t *treeState) hasInode(ino fsapi.Ino) (bool, error) {
	if t.tx == nil || ino == t.ino {
		return t.replicated, nil
	}
	p, err := t.tx.readInodeValue(ino)
	if err != nil && fsapi.KindOf(err) != fsapi.Stale {
		return false, err
	}
	t.ino, t.replicated = ino, err == nil && (p.in == nil || isReplicated(p.in, t.withTrash))
	t.trashed = t.replicated && p.in != nil && p.in.Nlink == 0
	return t.replicated, nil
}

// value returns the replicated value of a key, or nil.
func (t *treeState) value(k []byte) ([]byte, error) {
	if t.tx == nil {
		return nil, nil
	}
	v, ok, err := t.tx.r.Get(k)
	if err != nil || !ok {
		return nil, err
	}
	return replicatedValue(k, v, t.withTrash)
}

// localFlags are not replicated, because each store has its own policies and quotas.
const localFlags = HasPolicy | HasQuota

// replicatedValue returns v without localFlags, or nil for an inode that is not replicated. The result may alias v.
func replicatedValue(k, v []byte, trash bool) ([]byte, error) {
	switch k[0] {
	case tabDentry:
		e, err := decodeDentry(k, v)
		if err != nil || !e.embedded || e.flags&localFlags == 0 {
			return v, err
		}
		e.flags &^= localFlags
		return appendDentry(nil, e.inode(keyIno(k), string(k[inoKeyLen:]))), nil
	case tabInode:
		p, err := decodeInode(k, v, keyIno(k))
		switch {
		case err != nil || p.in == nil:
			return v, err
		case !isReplicated(p.in, trash):
			return nil, nil
		}
		p.in.Flags &^= localFlags
		return appendInode(nil, p.in), nil
	}
	if v == nil {
		v = []byte{}
	}
	return v, nil
}

// entryWalk makes one page of entries.
type entryWalk struct {
	ctx       context.Context
	vol       fsapi.VolumeID
	old, new  treeState
	histories []fsapi.SnapshotID // snapshots whose history holds the changes to inodes below inoLimit
	inoLimit  fsapi.Ino          // inodes from here up are in one of the states only
	live      kv.Reader
	newer     kv.Reader // the newer of the two snapshots
	maxBytes  int
	removals  *removalWalk // nil unless the trash is replicated

	list []Entry
	size int
}

var errPageFull = errors.New("the page is full")

func (w *entryWalk) run(at scanCursor) ([]Entry, Cursor, error) {
	for ; at.pass < len(entryPasses); at = (scanCursor{pass: at.pass + 1}) {
		err := w.runPass(&at)
		if errors.Is(err, errPageFull) {
			return w.list, at.encode(), nil
		}
		if err != nil {
			return nil, nil, err
		}
	}
	if w.removals != nil {
		return w.addRemovedLinks(at)
	}
	return w.list, nil, nil
}

func (w *entryWalk) full() bool { return w.size >= w.maxBytes }

func (w *entryWalk) add(k, v []byte) {
	w.list = append(w.list, entryOf(k, v))
	w.size += len(k) + len(v) + 16
}

// runPass continues the pass over one table and advances at.
func (w *entryWalk) runPass(at *scanCursor) error {
	tab, visit := entryPasses[at.pass], w.addIfChanged
	if tab == tabUsage {
		tab, visit = tabInode, w.addRelinkedOrDeleted
	}
	prefix := volKey(nil, tab, w.vol)
	from := prefix
	if at.key != nil {
		from = append(volKey(nil, tab, w.vol), at.key...)
		if at.lastRecord == nil {
			from = append(from, 0)
		}
	}
	step := func(k []byte) error {
		if err := w.ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.Interrupted, err, "compare states of a volume")
		}
		if !bytes.Equal(at.key, k[volKeyLen:]) {
			at.key, at.lastRecord = bytes.Clone(k[volKeyLen:]), nil
		}
		if err := visit(k, at); err != nil {
			return err
		}
		at.lastRecord = nil
		if w.full() {
			return errPageFull
		}
		return nil
	}
	edge := inoKey(nil, tab, w.vol, w.inoLimit)
	if w.inoLimit > 0 && bytes.Compare(from, edge) < 0 {
		if err := eachChangedKey(w.live, w.histories, from, edge, step); err != nil {
			return err
		}
		from = edge
	}
	return w.newer.Scan(from, prefixEnd(nil, prefix), func(k, _ []byte) (bool, error) {
		err := step(k)
		return err == nil, err
	})
}

// addIfChanged adds an entry if the key's value differs between the snapshots.
func (w *entryWalk) addIfChanged(k []byte, _ *scanCursor) error {
	if k[0] == tabXattr || k[0] == tabExtent {
		// The receiver reclaims the records of a deleted inode itself.
		if alive, err := w.new.hasInode(keyIno(k)); err != nil || !alive {
			return err
		}
	}
	is, err := w.new.value(k)
	if err != nil {
		return err
	}
	was, err := w.old.value(k)
	if err != nil || sameValue(k, was, is) {
		return err
	}
	w.add(k, is)
	if w.removals != nil && k[0] == tabInode && is != nil {
		return w.addRemoval(k, is)
	}
	return nil
}

// addRelinkedOrDeleted adds the records of an inode that got a name again, or the entry for a deleted directory.
func (w *entryWalk) addRelinkedOrDeleted(k []byte, at *scanCursor) error {
	if w.old.tx == nil {
		return nil
	}
	ino := keyIno(k)
	was, err := w.old.hasInode(ino)
	if err != nil {
		return err
	}
	is, err := w.new.hasInode(ino)
	switch {
	case err == nil && is && w.old.trashed:
		// Snapshots do not preserve trashed data, so a receiver that was rolled back may have only the inode.
		return w.addInodeRecords(ino, at)
	case err != nil || was == is:
		return err
	case is && ino < w.inoLimit:
		return w.addInodeRecords(ino, at)
	case is:
		return nil
	}
	w.old.tx.loaded.reset()
	in, err := w.old.tx.Inode(ino)
	if fsapi.KindOf(err) == fsapi.Corrupt {
		// A snapshot of an interrupted replication pass may have a dangling inode pointer. The entry is harmless if the
		// inode was not a directory.
		in, err = nil, nil
	}
	if err == nil && (in == nil || in.Type == fsapi.TypeDirectory) {
		w.add(inoKey(nil, tabUsage, w.vol, ino), nil)
	}
	return err
}

// addInodeRecords adds all xattrs and extents of an inode, resuming after at.lastRecord.
func (w *entryWalk) addInodeRecords(ino fsapi.Ino, at *scanCursor) error {
	for _, tab := range []byte{tabXattr, tabExtent} {
		prefix := inoKey(nil, tab, w.vol, ino)
		from := prefix
		if at.lastRecord != nil {
			if at.lastRecord[0] != tab {
				continue
			}
			from = append(append(volKey(nil, tab, w.vol), at.lastRecord[1:]...), 0)
		}
		err := w.new.tx.r.Scan(from, prefixEnd(nil, prefix), func(k, v []byte) (bool, error) {
			if v == nil {
				v = []byte{}
			}
			w.add(k, v)
			at.lastRecord = append([]byte{tab}, k[volKeyLen:]...)
			if w.full() {
				return false, errPageFull
			}
			return true, nil
		})
		if err != nil {
			return err
		}
		at.lastRecord = nil
	}
	return nil
}
