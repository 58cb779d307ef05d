package offline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// batch holds the changes that a session had not delivered at one time. It is stored with gob, as are the exported
// fields of its entries, so their names must not change.
type batch struct {
	At      time.Time
	Entries []*entry // parents first
}

const stampLayout = "20060102-150405.000000000" // for timestamps in file names

func (b *batch) stamp() string { return b.At.UTC().Format(stampLayout) }

// entry describes the unsaved changes of one inode. Only the fields that name a lock ever change.
type entry struct {
	Ino    fsapi.Ino
	Btime  time.Time // distinguishes inodes whose number was reused after a recovery; zero: unknown
	Path   []string  // names from the root; nil: unknown
	Anchor anchor
	Writer writer

	Lineage vfs.Lineage
	Newest  time.Time // stored instead of Lineage before release 0.19.0: the last ctime that the mount had caused

	Made       *vfs.NewNode // Made, Names, Removed, Locked, Shared and Unfinished are as in remote.UnsavedInode
	Names      []vfs.HardLink
	Removed    bool
	Locked     bool
	Shared     bool
	Unfinished bool
	OldName    *vfs.HardLink // stored instead of Names before release 0.26.0
	Deleted    bool          // the mount has seen it deleted, so it does not come back as a conflict copy; see spool.nextBatch

	Mode, Uid, Gid          uint32
	HasMode, HasUid, HasGid bool      // gob would not store a pointer to 0
	Atime, Mtime            time.Time // zero: unchanged

	Ranges    []span // the written byte ranges, sorted and disjoint
	Truncated bool   // whether the file was truncated
	Floor     int64  // the smallest size to which it was truncated
	Size      int64  // the final size if Truncated, and otherwise the end of the last range

	Base    []byte  // the file's shadow, on which a conflict copy is built; empty if unknown
	Blocks  []block // writes, in the journal's index only
	Damaged bool    // some writes could not be read from the local disk

	Begun  bool          // a reclaim, or an earlier release, may have resent writes, or a replay has created the inode; guarded by spool.mu
	Update *updateRecord // nil: no replay has tried to change the file in place; guarded by spool.mu

	writes   writes
	adopted  bool  // from this process's session, which may have handles of the file
	err      error // of the last attempt to deliver it; guarded by spool.mu
	unlinked bool  // by a program of this mount, since the entry was made; guarded by spool.mu
	tried    bool  // nobody has asked for it since then; guarded by spool.mu
}

// anchor is the nearest directory above a deferred name that the server has. With it, new files follow a folder that
// was moved. The zero value is unknown.
type anchor struct {
	Ino   fsapi.Ino
	Btime time.Time
	Below []string // the names from there to the entry
}

// writer is the part of an fsapi.Cred that a replay needs.
type writer struct {
	Uid, Gid      uint32
	Groups        []uint32
	KernelChecked bool
}

func (w *writer) cred() *fsapi.Cred {
	return &fsapi.Cred{Uid: w.Uid, Gid: w.Gid, Groups: w.Groups, KernelChecked: w.KernelChecked}
}

// writes lists the writes and truncations of one file, in order.
type writes []remote.Write

// read fills p from the result of applying the writes to an endless file of zeros.
func (all writes) read(p []byte, off int64) {
	clear(p)
	end := off + int64(len(p))
	for _, w := range all {
		if w.Size != nil {
			clear(p[min(max(*w.Size, off), end)-off:])
		} else if from := max(w.Off, off); from < min(w.Off+int64(len(w.Data)), end) {
			copy(p[from-off:], w.Data[from-w.Off:])
		}
	}
}

// span is the byte range [Off, End).
type span struct{ Off, End int64 }

// newEntry returns an entry without its location.
func newEntry(u *remote.UnsavedInode) *entry {
	e := &entry{
		Ino: u.Ino, Btime: u.Btime, Lineage: u.Lineage, Made: u.Made, Names: u.Names, Removed: u.Removed, writes: u.Writes,
		Locked: u.Locked, Shared: u.Shared, Unfinished: u.Unfinished, Begun: u.Resent,
		Writer: writer{Uid: u.Cred.Uid, Gid: u.Cred.Gid, Groups: u.Cred.Groups, KernelChecked: u.Cred.KernelChecked},
	}
	e.Mode, e.HasMode = optional(u.Set.Mode)
	e.Uid, e.HasUid = optional(u.Set.Uid)
	e.Gid, e.HasGid = optional(u.Set.Gid)
	e.Atime, _ = optional(u.Set.Atime)
	e.Mtime, _ = optional(u.Set.Mtime)
	e.summarize()
	return e
}

func optional[T any](p *T) (v T, ok bool) {
	if p == nil {
		return v, false
	}
	return *p, true
}

// concerns reports whether the entry changes ino, or a name in it. 0 stands for all inodes.
func (e *entry) concerns(ino fsapi.Ino) bool {
	return ino == 0 || e.Ino == ino || slices.ContainsFunc(e.Names, func(n vfs.HardLink) bool { return n.Dir == ino })
}

func (e *entry) changesContent() bool { return len(e.Ranges) > 0 || e.Truncated }

func (e *entry) renames() bool { return len(e.Names) > 1 && !e.Removed }

// summarize derives the stored fields from the writes.
func (e *entry) summarize() {
	var all []span
	for _, w := range e.writes {
		if w.Size != nil {
			if !e.Truncated || *w.Size < e.Floor {
				e.Truncated, e.Floor = true, *w.Size
			}
			e.Size = *w.Size
		} else if len(w.Data) > 0 {
			all = append(all, span{w.Off, w.Off + int64(len(w.Data))})
			e.Size = max(e.Size, w.Off+int64(len(w.Data)))
		}
	}
	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.Off, b.Off) })
	for _, s := range all {
		s.End = min(s.End, e.Size)
		if last := len(e.Ranges) - 1; last >= 0 && s.Off <= e.Ranges[last].End {
			e.Ranges[last].End = max(e.Ranges[last].End, s.End)
		} else if s.Off < s.End {
			e.Ranges = append(e.Ranges, s)
		}
	}
}

// appliesTo reports whether the entry may be replayed in place on the server's inode a. That is so if a is the
// version that the changes were made against, or one that they produced.
func (e *entry) appliesTo(a *fsapi.Attr) bool {
	switch {
	case !e.Newest.IsZero(): // an entry of an old release has only timestamps to compare
		return !a.Ctime.After(e.Newest) || a.Type == fsapi.TypeRegular && a.Size == 0 && !a.Mtime.After(e.Newest)
	case len(e.Lineage.Written) == 0: // no content is at stake
		return a.Change <= e.Lineage.Change
	}
	return e.Lineage.Includes(a)
}

// needsServer reports whether the entry alone cannot reconstruct the file, because some of the old content was
// neither overwritten nor saved in Base.
func (e *entry) needsServer() bool {
	kept := e.Lineage.Base.Size
	if e.Truncated {
		kept = min(kept, e.Floor)
	}
	return kept > 0 && len(e.Base) == 0 && !slices.ContainsFunc(e.Ranges, func(s span) bool { return s.Off == 0 && s.End >= kept })
}

func (e *entry) bytes() (n int64) {
	for _, s := range e.Ranges {
		n += s.End - s.Off
	}
	return n
}

func (e *entry) name() string {
	if len(e.Names) > 0 && !e.Removed {
		return e.Names[len(e.Names)-1].Name
	}
	if len(e.Path) == 0 {
		return fmt.Sprint("inode-", uint64(e.Ino))
	}
	return e.Path[len(e.Path)-1]
}

// path returns the entry's path for messages.
func (e *entry) path() string {
	if len(e.Path) == 0 {
		return e.name()
	}
	return "/" + strings.Join(e.Path, "/")
}

// memory returns the bytes of all writes, including those that later ones overwrite.
func (e *entry) memory() (n int64) {
	for _, w := range e.writes {
		n += int64(len(w.Data))
	}
	return n
}
