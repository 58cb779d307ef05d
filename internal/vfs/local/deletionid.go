package local

import (
	"context"
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A deletion is what a person would undo as a whole: one or more trees (trashscan.go). Nothing is stored for it.
//
//   - The trees whose removals share an fsapi.Cred.Deletion are one, as of a selection in the console.
//   - A mount does not know where a command begins. There, the trees that one caller removes from one directory without
//     a pause of maxSelectionGap are one, as of rm *.jpg.
//   - A replaced content is always alone.

const maxSelectionGap = 5 * time.Second

// DeletionID names a deletion, or one of its trees or files. It never comes to cover later removals, except that of
// DeletionIDOf. The zero value names nothing.
type DeletionID struct {
	deletionKey
	first, last int64 // the removals of its trees' tops, in Unix nanoseconds; both 0: any
}

// deletionKey is what the trees of one deletion have in common.
type deletionKey struct {
	kind  deletionKind
	value uint64
	dir   fsapi.Ino
}

type deletionKind byte

const (
	byNumber deletionKind = 'n' // value is the fsapi.Cred.Deletion of the trees within dir
	byCaller deletionKind = 'c' // value is callerOf the trees in dir
	byInode  deletionKind = 'i' // value is the top of one tree in dir
)

// DeletionIDOf names all that was removed with an fsapi.Cred.Deletion.
func DeletionIDOf(number uint64) DeletionID {
	return DeletionID{deletionKey: deletionKey{kind: byNumber, value: number}}
}

func callerOf(r *meta.Removal) uint64 {
	h := fnv.New32a()
	fmt.Fprint(h, r.Account, r.User, r.Door)
	return uint64(h.Sum32())
}

// deletionKeyOf returns the key of the deletion that a tree belongs to, in a listing of the directory within.
func deletionKeyOf(t *TrashedTree, within fsapi.Ino) deletionKey {
	switch {
	case t.Replaced:
		return treeKeyOf(t)
	case t.Deletion != 0:
		return deletionKey{byNumber, t.Deletion, within}
	}
	return deletionKey{byCaller, callerOf(&t.Removal), t.Parent}
}

func treeKeyOf(t *TrashedTree) deletionKey { return deletionKey{byInode, uint64(t.Ino), t.Parent} }

// String returns the form that ParseDeletionID reads. That of DeletionIDOf is the number in decimal.
func (id DeletionID) String() string {
	if id.last == 0 {
		return strconv.FormatUint(id.value, 10)
	}
	text := string(id.kind)
	for _, n := range [...]uint64{id.value, uint64(id.dir), uint64(id.last), uint64(id.last - id.first)} {
		text += "-" + strconv.FormatUint(n, 36)
	}
	return text
}

// ParseDeletionID reads the result of DeletionID.String, or returns fsapi.Invalid.
func ParseDeletionID(text string) (DeletionID, error) {
	if n, err := strconv.ParseUint(text, 10, 63); err == nil && n != 0 {
		return DeletionIDOf(n), nil
	}
	var n [4]uint64
	parts := strings.Split(text, "-")
	ok := len(parts) == 1+len(n) && len(parts[0]) == 1 && slices.Contains([]deletionKind{byNumber, byCaller, byInode}, deletionKind(text[0]))
	for i := 0; ok && i < len(n); i++ {
		var err error
		n[i], err = strconv.ParseUint(parts[1+i], 36, 64)
		ok = err == nil
	}
	if !ok || n[0] == 0 && text[0] == byte(byNumber) || n[2] == 0 || n[2] >= math.MaxInt64 || n[3] > n[2] {
		return DeletionID{}, fsapi.Errorf(fsapi.Invalid, "%.100q is not the id of an entry of the trash (strake trash list shows them)", text)
	}
	return DeletionID{deletionKey{deletionKind(text[0]), n[0], fsapi.Ino(n[1])}, int64(n[2] - n[3]), int64(n[2])}, nil
}

// has reports whether id covers a tree.
func (id *DeletionID) has(t *TrashedTree) bool {
	if at := t.Deleted.UnixNano(); id.last != 0 && (at < id.first || at > id.last) {
		return false
	}
	if id.kind == byInode {
		return id.deletionKey == treeKeyOf(t)
	}
	return id.deletionKey == deletionKeyOf(t, id.dir) && t.dir.isWithin(id.dir)
}

// scanDeletions calls s.start only for the trees that ids cover, and passes it the id as well.
func scanDeletions(ctx context.Context, fs *FS, ids []DeletionID, s *trashScan, start func(*DeletionID, *TrashedTree) bool) error {
	first := make([]int64, len(ids)) // no tree of an id is older
	for i, id := range ids {
		if first[i] = id.first; id.last == 0 {
			id.last = math.MaxInt64 - 1
		}
		s.until = max(s.until, id.last)
	}
	s.strict = true
	s.satisfied = func(at int64) bool { return at < slices.Min(first) }
	s.start = func(t *TrashedTree) bool {
		i := slices.IndexFunc(ids, func(id DeletionID) bool { return id.has(t) })
		if i >= 0 && ids[i].last == 0 { // the number is a time by the clock of another machine, perhaps
			first[i] = min(int64(ids[i].value), t.since) - int64(maxDeletionGap)
		}
		return i >= 0 && start(&ids[i], t)
	}
	return s.run(ctx, fs)
}

func errNoDeletion() error {
	return fsapi.Errorf(fsapi.NotExist, "that is not in the trash (strake trash list shows what is)")
}
