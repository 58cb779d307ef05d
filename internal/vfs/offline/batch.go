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

// batch holds the changes that were unsaved at one disconnection. On disk it is a directory with an index and,
// for each written file, a sparse file with the written bytes at their offsets. The index is written last and
// removed first, so a directory with an index is always complete.
type batch struct {
	dir string
	// inSession is set for a batch that this process created. The session holds the same changes in memory for
	// as long as its Unsaved.Discards equals discards.
	inSession bool
	discards  uint64

	mu      sync.Mutex // held while its files are used; guards the fields below
	stored  bool
	removed bool

	index index // changed under both mu and spool.mu

	// spool.mu guards these.
	deadline time.Time // when spool.await stops waiting; zero if no call has waited since the last outage
	stuck    bool      // the last delivery failed, so calls do not wait for the batch
	storeErr error     // why the batch could not be written to the local disk
	storedAt time.Time // of the last attempt to store it
}

// inGracePeriodLocked reports whether all calls should still wait for the delivery of the batch. The period
// starts at the first call after an outage, and lasts awaitTimeout. REQUIRES spool.mu.
func (b *batch) inGracePeriodLocked() bool {
	if b.deadline.IsZero() {
		b.deadline = time.Now().Add(awaitTimeout)
	}
	return time.Now().Before(b.deadline)
}

// hasLocked reports whether the batch has undelivered changes of ino, or of any inode if ino is 0. REQUIRES
// spool.mu.
func (b *batch) hasLocked(ino fsapi.Ino) bool {
	return slices.ContainsFunc(b.index.Entries, func(e *entry) bool { return !e.sent && (ino == 0 || e.Ino == ino) })
}

// index lists the entries of a batch. It is stored with gob, so its field names must not change.
type index struct {
	Version int
	At      time.Time
	Entries []*entry // parents first
}

const (
	indexName    = "index"
	indexVersion = 1
	stampLayout  = "20060102-150405.000000000" // for timestamps in file names
)

// entry describes the unsaved changes of one inode. Its exported fields are stored with gob.
type entry struct {
	Ino   fsapi.Ino
	Btime time.Time
	Path  []string // names from the root; nil: unknown

	Lineage vfs.Lineage
	Newest  time.Time // stored instead of Lineage before release 0.19.0: the last ctime that the mount had caused

	Made    *vfs.NewNode // Made, OldName and Mode are as in remote.UnsavedInode
	OldName *vfs.HardLink
	Mode    uint32
	HasMode bool

	Ranges    []span    // the written byte ranges, sorted and disjoint
	Truncated bool      // whether the file was truncated
	Floor     int64     // the smallest size to which it was truncated
	Size      int64     // the final size if Truncated, and otherwise the end of the last range
	Mtime     time.Time // zero: unchanged

	Base []byte // the file's shadow, on which a conflict copy is built; empty if unknown

	Begun bool // a delivery may have changed the file in place; guarded by batch.mu

	writes writes // nil once the batch is on disk
	sent   bool   // guarded by spool.mu
}

// writes lists the writes and truncations of one file, in order.
type writes []remote.Write

// ReadAt implements io.ReaderAt for the result of applying the writes to an endless file of zeros.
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

// span is the byte range [Off, End).
type span struct{ Off, End int64 }

// newBatch builds a batch in memory from the session's unsaved changes. It returns nil if none needs spooling.
func newBatch(dir Dir, unsaved []remote.UnsavedInode, locations *locations) *batch {
	now := time.Now()
	b := &batch{dir: filepath.Join(dir.join(spoolName), now.UTC().Format(stampLayout)), inSession: true}
	b.index = index{Version: indexVersion, At: now}
	for _, u := range unsaved {
		e := &entry{Ino: u.Ino, Lineage: u.Lineage, Made: u.Made, OldName: u.OldName, writes: u.Writes}
		if !locations.describe(e) {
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

func (b *batch) dataPath(e *entry) string { return filepath.Join(b.dir, fmt.Sprint(uint64(e.Ino))) }

// storeLocked makes the batch durable, unless it is already.
func (b *batch) storeLocked() (err error) {
	if b.stored || b.removed {
		return nil
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(b.dir) // a partial batch is useless, and other programs need the space
		}
	}()
	if err := osfs.MkdirSynced(osfs.OS{}, b.dir, 0o700); err != nil {
		return err
	}
	for _, e := range b.index.Entries {
		if len(e.Ranges) > 0 {
			// Writing Base first makes the data file complete, in case the user has to recover it by hand.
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
	_ = (osfs.OS{}).SyncDir(b.dir) // on failure the batch may be replayed again, which is harmless
	_ = os.RemoveAll(b.dir)        // on failure the next mount removes it
	return nil
}
