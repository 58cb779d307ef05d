package meta

import (
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The trash of a directory moves with it. To tell who could reach an entry when it was deleted, a directory that is
// renamed records the paths that it had.

const (
	// formerPathsXattr holds them. As an attribute it follows its directory into snapshots and replicas. It is not
	// listed, and cannot be changed.
	formerPathsXattr   = "trusted.strake.paths"
	formerPathsVersion = 1
	// maxFormerPaths bounds the value, in bytes, so that it alone is not charged to a quota: see chargedAttrBytes.
	maxFormerPaths = 1000
	// forgotten stands in a path for one or more names that are no longer known. No name has a NUL.
	forgotten = "/\x00"
)

// formerPath is the path that a directory had up to and including a time.
type formerPath struct {
	until int64  // Unix nanoseconds
	path  string // with a leading slash
}

// pathHistory is all paths of a directory.
type pathHistory struct {
	former  []formerPath // the oldest first
	present string       // "" for the root
}

// PathAt returns the path that a live or trashed directory had at a time, with a leading slash, or "" for the root. A
// name that is a NUL stands for those that are no longer known: the directory has moved too often since, or one above it
// was purged.
func PathAt(tx *Tx, dir fsapi.Ino, t time.Time) (string, error) {
	h, err := readPathHistory(tx, dir)
	if fsapi.KindOf(err) == fsapi.Stale {
		return forgotten, nil
	}
	if i := slices.IndexFunc(h.former, func(p formerPath) bool { return p.until >= t.UnixNano() }); i >= 0 {
		return h.former[i].path, nil
	}
	return h.present, err
}

// readPathHistory returns fsapi.Stale if the directory or one above it is gone. It reads no dentry, and so does not conflict
// with changes in the directories above.
func readPathHistory(tx *Tx, dir fsapi.Ino) (h pathHistory, err error) {
	type step struct {
		ino  fsapi.Ino
		name string
	}
	var way []step
	for at := dir; at != fsapi.RootIno; {
		if len(way) == maxDepth {
			return h, errDepth(dir)
		}
		v, err := inodeValue{in: tx.loaded.find(at)}, error(nil)
		if v.in == nil {
			v, err = tx.readInodeValue(at)
		}
		switch {
		case err != nil:
			return h, err
		case v.in != nil:
			way, at = append(way, step{at, v.in.Name}), v.in.Parent
		default:
			way, at = append(way, step{at, string(v.name)}), v.dir
		}
	}
	for _, s := range slices.Backward(way) {
		own, err := readFormerPaths(tx, s.ino)
		if err != nil {
			return pathHistory{}, err
		}
		for _, p := range h.former { // a directory's own record includes the earlier moves of those above it
			if len(own) == 0 || p.until > own[len(own)-1].until {
				own = append(own, formerPath{p.until, p.path + "/" + s.name})
			}
		}
		h.former, h.present = own, h.present+"/"+s.name
	}
	return h, nil
}

func readFormerPaths(tx *Tx, dir fsapi.Ino) ([]formerPath, error) {
	v, err := tx.storedXattr(dir, formerPathsXattr)
	if v == nil {
		return nil, err
	}
	return decodeFormerPaths(tx.key, v)
}

func decodeFormerPaths(key, v []byte) (list []formerPath, err error) {
	d := newDecoder(v, formerPathsVersion)
	for len(d.b) > 0 && !d.bad {
		list = append(list, formerPath{d.int(), d.str()})
	}
	return list, d.finish(key, "former paths")
}

// encodeFormerPaths merges the oldest paths that do not fit into the directory that they were all in. So whoever may
// rename within a folder cannot hide its trash from the owner.
func encodeFormerPaths(list []formerPath) []byte {
	for {
		b := []byte{formerPathsVersion}
		for _, p := range list {
			b = putStr(putInt(b, p.until), p.path)
		}
		if len(b) <= maxFormerPaths {
			return b
		}
		oldest, other := list[0].path, list[0].path[:min(len(list[0].path), maxFormerPaths/2)]
		if len(list) > 1 {
			list, other = list[1:], list[1].path
		}
		list[0].path = commonDir(oldest, other) + forgotten
	}
}

// commonDir is the deepest known directory that has two paths below it.
func commonDir(a, b string) string {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] && a[n] != 0 {
		n++
	}
	return a[:max(strings.LastIndexByte(a[:n], '/'), 0)]
}

// recordMove records the path of a directory that is about to get another. The caller stores the inode.
func recordMove(tx *Tx, dir *Inode) error {
	h, err := readPathHistory(tx, dir.Ino)
	if fsapi.KindOf(err) == fsapi.Stale { // it comes back from the trash, and its parent was purged
		h, err = pathHistory{present: forgotten}, nil
	}
	if err != nil {
		return err
	}
	// The store's own time: a mount may set that of its transaction. No name in the directory changed after its ctime.
	until := max(tx.s.now().UnixNano(), dir.Ctime.UnixNano())
	if n := len(h.former); n == 0 || h.former[n-1].until < until {
		h.former = append(h.former, formerPath{until, h.present})
	}
	return putFormerPaths(tx, dir, encodeFormerPaths(h.former))
}

// putFormerPaths writes formerPathsXattr, whatever quotas and retention say. The caller stores the inode.
func putFormerPaths(tx *Tx, in *Inode, value []byte) error {
	was, old, err := tx.acct.attrBytes(in, formerPathsXattr)
	if err == nil {
		err = tx.acct.accountAttrs(in, was, was-old+int64(len(formerPathsXattr)+len(value)))
	}
	if err != nil {
		return err
	}
	tx.key = xattrKey(tx.key, tx.vol, in.Ino, formerPathsXattr)
	tx.w.Put(tx.key, value)
	in.Flags |= HasXattr
	return nil
}
