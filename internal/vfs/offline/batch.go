package offline

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// batch has the changes that were unsaved at one moment. It is a directory with an index, and for each written file a
// sparse file that has the written bytes at their offsets. It exists once the index does.
type batch struct {
	dir string
	// inSession says that the session has these changes too, for as long as its Discards equals discards.
	inSession bool
	discards  uint64

	mu      sync.Mutex // held while its files are used; guards the fields below
	stored  bool
	removed bool

	index index // changed under both mu and spool.mu

	// spool.mu guards these.
	deadline time.Time // of spool.await; zero: no call has waited since the last outage
	stuck    bool      // the server has failed to take it, and no attempt is due
	storeErr error     // why it is only in memory
	storedAt time.Time // of the last attempt to store it
}

// beginsLocked reports whether calls have waited for less than awaitTimeout since the last outage. REQUIRES spool.mu.
func (b *batch) beginsLocked() bool {
	if b.deadline.IsZero() {
		b.deadline = time.Now().Add(awaitTimeout)
	}
	return time.Now().Before(b.deadline)
}

// hasLocked reports whether changes of an inode are left to deliver; of any, if ino is 0. REQUIRES spool.mu.
func (b *batch) hasLocked(ino fsapi.Ino) bool {
	return slices.ContainsFunc(b.index.Entries, func(e *entry) bool { return !e.sent && (ino == 0 || e.Ino == ino) })
}

// index is stored.
type index struct {
	Version int
	At      time.Time
	Entries []*entry // parents first
}

const (
	indexName    = "index"
	indexVersion = 1
	stampLayout  = "20060102-150405.000000000" // of times in names
)

// entry has the unsaved changes of one inode. It is stored.
type entry struct {
	Ino   fsapi.Ino
	Btime time.Time
	Path  []string // names from the root; nil: unknown

	Lineage vfs.Lineage
	Newest  time.Time // stored instead of Lineage before release 0.19.0: the last ctime that the mount had caused

	Made    *vfs.NewNode // the three are as in remote.UnsavedInode
	OldName *vfs.HardLink
	Mode    uint32
	HasMode bool

	Ranges    []span // that were written: sorted, and apart
	Truncated bool   // to Floor at the least; it then had the size Size at the end
	Floor     int64
	Size      int64     // of the local file
	Mtime     time.Time // zero: unchanged

	Base []byte // the content that the writes belong on; empty: unknown

	Begun bool // a delivery may have changed the file in place; guarded by batch.mu

	writes writes // until the batch is stored
	sent   bool   // guarded by spool.mu
}

// writes are those of one file, in order.
type writes []remote.Write

// ReadAt fills p with what the writes leave of a file of zeros.
func (all writes) ReadAt(p []byte, off int64) (int, error) {
	clear(p)
	end := off + int64(len(p))
	for _, w := range all {
		if w.Size != nil {
			clear(p[min(max(*w.Size, off), end)-off:])
		} else if from := max(w.Off, off); from < min(w.Off+int64(len(w.Data)), end) {
			copy(p[from-off:], w.Data[from-w.Off:])
		}
	}
	return len(p), nil
}

// span is the bytes [Off, End).
type span struct{ Off, End int64 }

// newBatch returns nil if there is nothing to keep.
func newBatch(dir Dir, unsaved []remote.UnsavedInode, places *places) *batch {
	now := time.Now()
	b := &batch{dir: filepath.Join(dir.join(spoolName), now.UTC().Format(stampLayout)), inSession: true}
	b.index = index{Version: indexVersion, At: now}
	for _, u := range unsaved {
		e := &entry{Ino: u.Ino, Lineage: u.Lineage, Made: u.Made, OldName: u.OldName, writes: u.Writes}
		if !places.describe(e) {
			continue
		}
		if u.Mode != nil {
			e.Mode, e.HasMode = *u.Mode, true
		}
		e.summarize()
		b.index.Entries = append(b.index.Entries, e)
	}
	if len(b.index.Entries) == 0 {
		return nil
	}
	return b
}

// summarize derives the stored fields from the writes.
func (e *entry) summarize() {
	var all []span
	for _, w := range e.writes {
		if !w.Mtime.IsZero() {
			e.Mtime = w.Mtime
		}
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

// appliesTo reports whether the inode of a is as the entry's changes found or left it, so that they may be made in place.
func (e *entry) appliesTo(a *fsapi.Attr) bool {
	switch {
	case !e.Newest.IsZero(): // nothing better is known of it
		return !a.Ctime.After(e.Newest) || a.Type == fsapi.TypeRegular && a.Size == 0 && !a.Mtime.After(e.Newest)
	case len(e.Lineage.Written) == 0: // no content is at stake
		return a.Change <= e.Lineage.Change
	}
	return e.Lineage.Includes(a)
}

// needsServer reports whether the local file has bytes that the entry lacks.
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
	if len(e.Path) == 0 {
		return fmt.Sprint("inode-", uint64(e.Ino))
	}
	return e.Path[len(e.Path)-1]
}

// path is for people.
func (e *entry) path() string {
	if len(e.Path) == 0 {
		return e.name()
	}
	return "/" + strings.Join(e.Path, "/")
}

func (b *batch) dataPath(e *entry) string { return filepath.Join(b.dir, fmt.Sprint(uint64(e.Ino))) }

// storeLocked makes the batch durable, unless it is already.
func (b *batch) storeLocked() (err error) {
	if b.stored || b.removed {
		return nil
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(b.dir) // a part is of no use, and other programs need the space
		}
	}()
	if err := osfs.MkdirSynced(osfs.OS{}, b.dir, 0o700); err != nil {
		return err
	}
	for _, e := range b.index.Entries {
		if len(e.Ranges) > 0 {
			// Base makes it the whole file, should the user have to take it from here.
			if err := storeWrites(b.dataPath(e), append(writes{{Data: e.Base}}, e.writes...)); err != nil {
				return err
			}
		}
	}
	if err := (osfs.OS{}).SyncDir(b.dir); err != nil {
		return err
	}
	if err := b.saveIndexLocked(); err != nil {
		return err
	}
	for _, e := range b.index.Entries {
		e.writes = nil
	}
	b.stored = true
	return nil
}

func (b *batch) saveIndexLocked() error { return saveRecord(filepath.Join(b.dir, indexName), &b.index) }

func storeWrites(name string, writes []remote.Write) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	for _, w := range writes {
		if w.Size != nil {
			err = f.Truncate(*w.Size)
		} else {
			_, err = f.WriteAt(w.Data, w.Off)
		}
		if err != nil {
			break
		}
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// removeLocked deletes the batch, the index first.
func (b *batch) removeLocked() error {
	if err := os.Remove(filepath.Join(b.dir, indexName)); err != nil && b.stored && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	b.removed = true
	_ = (osfs.OS{}).SyncDir(b.dir) // else it may be delivered again, which changes nothing that exists
	_ = os.RemoveAll(b.dir)        // else the next mount does
	return nil
}
