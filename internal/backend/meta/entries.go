package meta

import (
	"bytes"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Between says which two states of a volume Entries compares.
type Between struct {
	// From is the snapshot that the reader has; 0: nothing, and all of To is told.
	From fsapi.SnapshotID
	// To is the snapshot that the reader is to have. It may be the older one.
	To fsapi.SnapshotID
	// Trash includes the trash, which is otherwise each store's own. The reader needs Tx.ReceiveWithTrash.
	Trash bool
}

// entryPasses are the tables in the order in which entries of them come: names first, then
// what they name. The last pass tells what belongs to inodes that had no name before, which
// did not change and is not known where the entries go, and which directories are no more.
var entryPasses = []byte{tabDentry, tabInode, tabLink, tabSubdir, tabXattr, tabExtent, tabUsage}

// Entries is a page of what differs between two states of a volume's tree: the entries after
// a mark, of about max bytes, and the mark from which to go on; nil: these were the last. It
// reads what was kept for snapshots between the two, and inodes that are younger, not the
// tree. fsapi.NotExist where a snapshot is gone.
func (s *Store) Entries(ctx context.Context, vol fsapi.VolumeID, between Between, from Mark, most int) (list []Entry, next Mark, err error) {
	at, err := from.place()
	if err != nil {
		return nil, nil, err
	}
	snap, err := s.e.Snapshot()
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	rec, err := readVolume(snap, vol)
	if err != nil {
		return nil, nil, err
	}
	w := &entryWalk{ctx: ctx, vol: vol, most: most, scan: snap.Scan}
	state := func(id fsapi.SnapshotID) (*Tx, error) {
		tx := &Tx{s: s}
		return tx, tx.beginAt(rec, id, &past{get: snap.Get, scan: snap.Scan, counter: snap.Counter})
	}
	if w.new.tx, err = state(between.To); err != nil {
		return nil, nil, err
	}
	w.young = w.new.tx.r.Scan
	if w.old.trash, w.new.trash = between.Trash, between.Trash; between.Trash {
		if w.removals, err = newRemovalWalk(snap, vol, between.From); err != nil {
			return nil, nil, err
		}
	}
	if between.From == 0 {
		return w.run(at)
	}
	if w.old.tx, err = state(between.From); err != nil {
		return nil, nil, err
	}
	older, newer := between.From, between.To
	if older > newer {
		older, newer, w.young = newer, older, w.old.tx.r.Scan
	}
	for _, ref := range rec.snaps {
		if ref.id == older {
			w.limit = ref.limit
		}
		if ref.id >= older && ref.id < newer {
			w.kept = append(w.kept, ref.id)
		}
	}
	return w.run(at)
}

// treeState is one of the two states, or (Tx nil) none.
type treeState struct {
	tx      *Tx
	ino     fsapi.Ino // that was asked for last
	alive   bool      // whether it has a name
	trashed bool      // whether it is in the trash
	trash   bool      // inodes in the trash count as having one
}

// has reports whether an inode has a name, or is the root.
func (t *treeState) has(ino fsapi.Ino) (bool, error) {
	if t.tx == nil || ino == t.ino {
		return t.alive, nil
	}
	p, err := t.tx.inodeValue(ino)
	if err != nil && fsapi.KindOf(err) != fsapi.Stale {
		return false, err
	}
	t.ino, t.alive = ino, err == nil && (p.in == nil || travels(p.in, t.trash))
	t.trashed = t.alive && p.in != nil && p.in.Nlink == 0
	return t.alive, nil
}

// value is what a key holds, as entries have it.
func (t *treeState) value(k []byte) ([]byte, error) {
	if t.tx == nil {
		return nil, nil
	}
	v, ok, err := t.tx.r.Get(k)
	if err != nil || !ok {
		return nil, err
	}
	return told(k, v, t.trash)
}

// ownFlags are the flags of what each store has of its own.
const ownFlags = HasPolicy | HasQuota

// told is the value of a key as it is told to other stores: without what is their own,
// and nil where it is of an inode that does not travel. It may alias v.
func told(k, v []byte, trash bool) ([]byte, error) {
	switch k[0] {
	case tabDentry:
		e, err := decodeDentry(k, v)
		if err != nil || !e.embedded || e.flags&ownFlags == 0 {
			return v, err
		}
		e.flags &^= ownFlags
		return appendDentry(nil, e.inode(keyIno(k), string(k[inoKeyLen:]))), nil
	case tabInode:
		p, err := decodeInode(k, v, keyIno(k))
		switch {
		case err != nil || p.in == nil:
			return v, err
		case !travels(p.in, trash):
			return nil, nil
		}
		p.in.Flags &^= ownFlags
		return appendInode(nil, p.in), nil
	}
	if v == nil {
		v = []byte{}
	}
	return v, nil
}

// entryWalk makes one page of entries.
type entryWalk struct {
	ctx      context.Context
	vol      fsapi.VolumeID
	old, new treeState
	kept     []fsapi.SnapshotID // whose history has what changed of inodes below limit
	limit    fsapi.Ino          // inodes from here up are in one of the states only
	scan     scanFunc           // of the store as it is
	young    scanFunc           // of the state that has them
	most     int
	removals *removalWalk // nil: the trash does not travel

	list []Entry
	size int
}

// errPage ends a page that is full.
var errPage = errors.New("the page is full")

func (w *entryWalk) run(at place) ([]Entry, Mark, error) {
	for ; at.pass < len(entryPasses); at = (place{pass: at.pass + 1}) {
		err := w.pass(&at)
		if errors.Is(err, errPage) {
			return w.list, at.mark(), nil
		}
		if err != nil {
			return nil, nil, err
		}
	}
	if w.removals != nil {
		return w.removedNames(at)
	}
	return w.list, nil, nil
}

func (w *entryWalk) full() bool { return w.size >= w.most }

func (w *entryWalk) add(k, v []byte) {
	w.list = append(w.list, entryOf(k, v))
	w.size += len(k) + len(v) + 16
}

// pass goes on with one table, and keeps its place up to date.
func (w *entryWalk) pass(at *place) error {
	tab, visit := entryPasses[at.pass], w.visit
	if tab == tabUsage {
		tab, visit = tabInode, w.turned
	}
	prefix := volKey(nil, tab, w.vol)
	from := prefix
	if at.key != nil {
		from = append(volKey(nil, tab, w.vol), at.key...)
		if at.sub == nil {
			from = append(from, 0)
		}
	}
	step := func(k []byte) error {
		if err := w.ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.Interrupted, err, "compare states of a volume")
		}
		if !bytes.Equal(at.key, k[volKeyLen:]) {
			at.key, at.sub = bytes.Clone(k[volKeyLen:]), nil
		}
		if err := visit(k, at); err != nil {
			return err
		}
		at.sub = nil
		if w.full() {
			return errPage
		}
		return nil
	}
	edge := inoKey(nil, tab, w.vol, w.limit)
	if w.limit > 0 && bytes.Compare(from, edge) < 0 {
		if err := w.changed(from, edge, step); err != nil {
			return err
		}
		from = edge
	}
	return w.young(from, after(nil, prefix), func(k, _ []byte) (bool, error) {
		err := step(k)
		return err == nil, err
	})
}

// changed calls fn for the keys of [from, to) that may have changed, in order.
func (w *entryWalk) changed(from, to []byte, fn func(k []byte) error) error {
	m := make([]cursor, len(w.kept))
	for i, id := range w.kept {
		m[i] = cursor{next: historyKey(nil, id, from), to: historyKey(nil, id, to), history: true}
	}
	p := &past{scan: w.scan}
	for {
		k, _, _, err := p.lowest(m)
		if err != nil || k == nil {
			return err
		}
		if len(k) < inoKeyLen {
			return corrupt(k, "bad key")
		}
		if err := fn(k); err != nil {
			return err
		}
	}
}

// visit tells what a key holds, if that is another thing than before.
func (w *entryWalk) visit(k []byte, _ *place) error {
	if k[0] == tabXattr || k[0] == tabExtent {
		// What an inode has that lost its last name goes with it.
		if alive, err := w.new.has(keyIno(k)); err != nil || !alive {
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

// turned tells of an inode that got a name again what belongs to it, and of a directory that
// it is gone.
func (w *entryWalk) turned(k []byte, at *place) error {
	if w.old.tx == nil {
		return nil
	}
	ino := keyIno(k)
	was, err := w.old.has(ino)
	if err != nil {
		return err
	}
	is, err := w.new.has(ino)
	switch {
	case err == nil && is && w.old.trashed:
		// Snapshots do not hold what is in the trash, so a reader that has gone back to one may have the inode alone.
		return w.belongings(ino, at)
	case err != nil || was == is:
		return err
	case is && ino < w.limit:
		return w.belongings(ino, at)
	case is:
		return nil
	}
	w.old.tx.few, w.old.tx.many = nil, nil
	in, err := w.old.tx.Inode(ino)
	if fsapi.KindOf(err) == fsapi.Corrupt {
		// A state in which a round ended halfway may have the number and not the name any more. If it was no
		// directory, the entry does no harm.
		in, err = nil, nil
	}
	if err == nil && (in == nil || in.Type == fsapi.TypeDirectory) {
		w.add(inoKey(nil, tabUsage, w.vol, ino), nil)
	}
	return err
}

// belongings tells all extended attributes and extents of an inode, from at.sub on.
func (w *entryWalk) belongings(ino fsapi.Ino, at *place) error {
	for _, tab := range []byte{tabXattr, tabExtent} {
		prefix := inoKey(nil, tab, w.vol, ino)
		from := prefix
		if at.sub != nil {
			if at.sub[0] != tab {
				continue
			}
			from = append(append(volKey(nil, tab, w.vol), at.sub[1:]...), 0)
		}
		err := w.new.tx.r.Scan(from, after(nil, prefix), func(k, v []byte) (bool, error) {
			if v == nil {
				v = []byte{}
			}
			w.add(k, v)
			at.sub = append([]byte{tab}, k[volKeyLen:]...)
			if w.full() {
				return false, errPage
			}
			return true, nil
		})
		if err != nil {
			return err
		}
		at.sub = nil
	}
	return nil
}
