package meta

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file remembers for a while what has left the trash unasked, so that a restore of the rest can name it. The records
// lie in settings, ordered by the time at which they are deleted. Earlier releases ignore them.

// EvictionCause says why entries left the trash. It is stored.
type EvictionCause uint8

// The values of EvictionCause.
const (
	EvictedByRequest EvictionCause = iota // only the file's other hard links are recorded
	EvictedForSpace                       // of the drives, or under the volume's quota
	EvictedByQuota                        // of a directory, user or group
	EvictedByAge
)

// Evicted describes entries that left the trash together, and that one caller had removed from one directory.
type Evicted struct {
	Cause          EvictionCause
	Oldest, Newest time.Time   // of the removals
	Dirs           []fsapi.Ino // the directory, and then those above it
	Dir            string      // its path at the eviction, in the format of TrashPath, with a final slash unless it is empty
	Count          int64
	Names          []EvictedName // the first maxEvictedNames
	Removal                      // without DirMtime

	keepUntil time.Time
}

// EvictedName is one entry of Evicted.
type EvictedName struct {
	Name string
	Ino  fsapi.Ino
	Type fsapi.FileType
	Uid  uint32
}

const (
	evictedVersion  = 1
	maxEvictedNames = 100
	// evictedGrace is how long a record outlasts the lifetime of its entries and their deleted directories.
	evictedGrace = time.Hour
	// evictedGap is the longest pause between the removals of one record, which thus belong to one deletion.
	evictedGap = 5 * time.Second
)

func evictedKeys(vol fsapi.VolumeID) []byte { return append(trashNotesKey(vol), noteEvicted) }

// NoteEvictions records inodes that the transaction is about to drop from the trash, with their removed hard links, and
// returns the number of records. It leaves out replaced contents, which are part of no deletion.
func NoteEvictions(tx *Tx, inos []fsapi.Ino, cause EvictionCause) (records int, err error) {
	if err := tx.checkWritable(); err != nil {
		return 0, err
	}
	entries, err := entriesEndingWith(tx, inos, cause)
	if err != nil {
		return 0, err
	}
	type source struct {
		dir fsapi.Ino
		by  Removal
	}
	var list []*Evicted
	open := map[source]*Evicted{}
	for i := range entries {
		e := &entries[i]
		e.DirMtime = time.Time{}
		r := open[source{e.Parent, e.Removal}]
		if r == nil || e.Deleted.Sub(r.Newest) > evictedGap {
			if r, err = newEvicted(tx, e, cause); err != nil {
				return 0, err
			}
			open[source{e.Parent, e.Removal}], list = r, append(list, r)
		}
		r.Newest, r.Count = e.Deleted, r.Count+1
		r.keepPast(e.Expires)
		if len(r.Names) < maxEvictedNames {
			r.Names = append(r.Names, EvictedName{e.Name, e.Ino, e.Attr.Type, e.Attr.Uid})
		}
	}
	for i, r := range list {
		key := be64(be64(evictedKeys(tx.vol), uint64(r.keepUntil.UnixNano())), uint64(r.Names[0].Ino))
		tx.w.Put(be32(key, uint32(i)), appendEvicted(nil, r))
	}
	return len(list), nil
}

// entriesEndingWith returns what NoteEvictions records, oldest first.
func entriesEndingWith(tx *Tx, inos []fsapi.Ino, cause EvictionCause) (list []TrashEntry, err error) {
	for _, ino := range inos {
		in, err := tx.loadTrashed(ino)
		if fsapi.KindOf(err) == fsapi.NotExist {
			continue
		} else if err != nil {
			return nil, err
		}
		links, err := removedLinksOf(tx, in)
		if list = append(list, links...); err == nil && cause != EvictedByRequest {
			e := TrashEntry{Ino: ino, Parent: in.Parent, Name: in.Name, Deleted: timeOf(in.deletedAt), Expires: timeOf(in.expiresAt), Attr: in.Attr}
			e.Removal, err = readRemoval(tx, in)
			list = append(list, e)
		}
		if err != nil {
			return nil, err
		}
	}
	list = slices.DeleteFunc(list, func(e TrashEntry) bool { return e.Replaced })
	slices.SortStableFunc(list, func(a, b TrashEntry) int { return a.Deleted.Compare(b.Deleted) })
	return list, nil
}

func newEvicted(tx *Tx, e *TrashEntry, cause EvictionCause) (r *Evicted, err error) {
	r = &Evicted{Cause: cause, Oldest: e.Deleted, Removal: e.Removal}
	for dir := e.Parent; dir != 0; {
		if r.Dirs = append(r.Dirs, dir); len(r.Dirs) > maxDepth {
			return nil, errDepth(e.Parent)
		}
		d, err := tx.Inode(dir)
		if fsapi.KindOf(err) == fsapi.Stale {
			break
		} else if err != nil {
			return nil, err
		}
		if dir = d.Parent; d.Flags&Trashed != 0 {
			r.keepPast(timeOf(d.expiresAt))
		}
	}
	r.Dir, err = tx.relativePath(e.Parent, "")
	return r, err
}

func (r *Evicted) keepPast(expiry time.Time) {
	if until := expiry.Add(evictedGrace); until.After(r.keepUntil) {
		r.keepUntil = until
	}
}

func appendEvicted(b []byte, r *Evicted) []byte {
	b = putInt(putInt(append(b, evictedVersion, byte(r.Cause)), r.Oldest.UnixNano()), r.Newest.UnixNano())
	b = putUint(putStr(putUint(b, uint64(r.Count)), r.Dir), uint64(len(r.Dirs)))
	for _, dir := range r.Dirs {
		b = putUint(b, uint64(dir))
	}
	b = putUint(b, uint64(len(r.Names)))
	for _, n := range r.Names {
		b = putUint(append(putUint(putStr(b, n.Name), uint64(n.Ino)), byte(n.Type)), uint64(n.Uid))
	}
	return appendRemoval(b, &r.Removal)
}

// decodeEvicted reports false for a value that is damaged or of a later version. A restore does without it.
func decodeEvicted(v []byte) (r Evicted, ok bool) {
	d := decoder{b: v}
	if d.byte() != evictedVersion {
		return r, false
	}
	r.Cause, r.Oldest, r.Newest = EvictionCause(d.byte()), timeOf(d.int()), timeOf(d.int())
	r.Count, r.Dir = d.size(), d.str()
	for range d.atMost(uint64(len(v))) {
		r.Dirs = append(r.Dirs, fsapi.Ino(d.uint()))
	}
	for range d.atMost(uint64(len(v))) {
		r.Names = append(r.Names, EvictedName{d.str(), fsapi.Ino(d.uint()), d.fileType(), d.u32()})
	}
	r.Removal = d.removal()
	return r, !d.bad && len(r.Dirs) > 0
}

// Evictions returns the records that pick accepts, the newest removals first.
func Evictions(tx *Tx, pick func(*Evicted) bool) (list []Evicted, err error) {
	err = scanPrefix(tx.peek, evictedKeys(tx.vol), func(_, v []byte) (bool, error) {
		if r, ok := decodeEvicted(v); ok && pick(&r) {
			list = append(list, r)
		}
		return true, nil
	})
	slices.SortStableFunc(list, func(a, b Evicted) int { return b.Newest.Compare(a.Newest) })
	return list, err
}

// ExpireEvictions deletes the records that are no longer needed. Safe for concurrent use.
func ExpireEvictions(ctx context.Context, s *Store, vol fsapi.VolumeID) error {
	return deleteEvictions(ctx, s, vol, be64(evictedKeys(vol), uint64(s.now().UnixNano())), math.MaxInt)
}

// LimitEvictions deletes the records that would expire first, until at most limit remain. It reads all of them. Safe for
// concurrent use.
func LimitEvictions(ctx context.Context, s *Store, vol fsapi.VolumeID, limit int) error {
	count, err := view(ctx, s, func(r kv.Reader) (n int, err error) {
		err = scanPrefix(r, evictedKeys(vol), func(_, _ []byte) (bool, error) {
			n++
			return true, nil
		})
		return n, err
	})
	if err != nil {
		return err
	}
	return deleteEvictions(ctx, s, vol, prefixEnd(nil, evictedKeys(vol)), count-limit)
}

// deleteEvictions deletes the first records below the key to, at most count. It writes nothing if there are none.
func deleteEvictions(ctx context.Context, s *Store, vol fsapi.VolumeID, to []byte, count int) error {
	for from := evictedKeys(vol); from != nil && count > 0; {
		keys, err := view(ctx, s, func(r kv.Reader) (keys [][]byte, err error) {
			keys, from, err = listKeys(r, from, to, min(count, trashPage))
			return keys, err
		})
		if err != nil || len(keys) == 0 {
			return err
		}
		err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			for _, k := range keys {
				w.Delete(k)
			}
			return nil
		})
		if count -= len(keys); err != nil {
			return err
		}
	}
	return nil
}
