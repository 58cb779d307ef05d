// Package drive stores named immutable blobs: segments, shards and checkpoints. A Drive is one storage location: a
// directory on a local disk or a NAS mount, or a prefix in a bucket.
//
// It owns: the Drive interface, identity and state of drives, and the decorators (fault, limit). It must not know
// chunks, segments' contents or inodes.
package drive

import (
	"context"
	"io"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Drive stores blobs under names. A name is one to four slash-separated parts of [a-zA-Z0-9._-], none starting with a
// dot, at most 200 bytes (CheckName). No name may be a directory of another, as "a" is of "a/b"; the resulting error is
// unspecified. Safe for concurrent use. Implementations pass drivetest.
//
// Methods return fsapi.NotExist for a missing blob; fsapi.Exist from Commit if the name is taken (D3: only Rewrite
// overwrites); fsapi.NoDevice if the drive is missing, replaced or known to be unreachable; fsapi.NoSpace,
// fsapi.Fenced, fsapi.Closed or fsapi.TimedOut; and fsapi.IO for other failures. Buckets also return fsapi.Access,
// fsapi.Unauthorized and fsapi.Archived. Errors name the drive and the blob.
type Drive interface {
	// Info describes the drive. It does no I/O.
	Info() Info
	// Create starts a blob, which is invisible until Commit. size is the expected size in bytes, or 0 if unknown.
	Create(ctx context.Context, name string, size int64) (Writer, error)
	// ReadAt fills p from off. A short read returns io.EOF.
	ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error)
	// Stat returns a blob's size and creation time.
	Stat(ctx context.Context, name string) (Blob, error)
	// List calls fn for committed blobs whose name starts with prefix and
	// sorts after `after`, in ascending order of name, until fn returns an
	// error, which List returns (io.EOF: nil).
	List(ctx context.Context, prefix, after string, fn func(Blob) error) error
	// Delete removes a blob durably, or returns fsapi.NotExist.
	Delete(ctx context.Context, name string) error
	// Capacity measures the drive's size and free space.
	Capacity(ctx context.Context) (Capacity, error)
	// Replace atomically and durably creates or overwrites a blob of at most 1 MiB: identity, keyring copies, pointers.
	// It is the only way to change what a name stands for (D3), and is not for segments.
	Replace(ctx context.Context, name string, data []byte) error
	// Close releases the drive. Writers not committed are aborted.
	Close() error
}

// BatchDeleter is a Drive that removes many blobs at less cost than one by one.
type BatchDeleter interface {
	// DeleteMany removes blobs durably and ignores missing ones. After an error any of them may be gone.
	DeleteMany(ctx context.Context, names []string) error
}

// DeleteMany removes blobs with d's DeleteMany, or one by one. It ignores missing blobs.
func DeleteMany(ctx context.Context, d Drive, names []string) error {
	if b, ok := d.(BatchDeleter); ok {
		return b.DeleteMany(ctx, names)
	}
	for _, name := range names {
		if err := d.Delete(ctx, name); err != nil && fsapi.KindOf(err) != fsapi.NotExist {
			return err
		}
	}
	return nil
}

// Warmer is a Drive whose cache can be preloaded.
type Warmer interface {
	// Warm loads a blob into the cache regardless of its access history, and returns the bytes fetched.
	Warm(ctx context.Context, name string) (int64, error)
}

// CacheEvicter is a Drive whose cache can be invalidated.
type CacheEvicter interface {
	// Forget evicts a blob from the cache.
	Forget(name string)
}

// Writer writes one blob from its start to its end. One goroutine at a time.
type Writer interface {
	io.Writer
	// Commit makes the blob's bytes and name durable, then visible. After an
	// error nothing is visible (but see Rewrite) and the writer is done.
	Commit(ctx context.Context) error
	// Abort discards the blob. After Commit it does nothing.
	Abort()
}

// NoCopyWriter is a Writer that can take ownership of a buffer instead of copying it.
type NoCopyWriter interface {
	// WriteNoCopy is like Write, but the caller must not modify p until done is called. That happens at most once, possibly
	// after Commit, and possibly never after an error or an abandoned call.
	WriteNoCopy(p []byte, done func()) error
}

// WriteNoCopy passes ownership of p to w if that is a NoCopyWriter, and otherwise calls Write.
func WriteNoCopy(w Writer, p []byte, done func()) error {
	if t, ok := w.(NoCopyWriter); ok {
		return t.WriteNoCopy(p, done)
	}
	defer done()
	_, err := w.Write(p)
	return err
}

// DescribeCall joins a verb and an optional blob name for an error message.
func DescribeCall(verb, name string) string {
	if name == "" {
		return verb
	}
	return verb + " " + name
}

// Info holds a drive's static properties.
type Info struct {
	ID     fsapi.DriveID
	Name   string // as the user named it
	Kind   string // "dir", "mem", "bucket", "node"
	Where  string // path or URL, for display
	Tier   string // hot, warm, cold
	Domain string // failure domain: two drives with one Domain fail together
	// Disk identifies the underlying device, or is "" if unknown. Drives with the same Disk fail together, whatever
	// their Domain. Several disks are joined by "+": see DiskGroups.
	Disk string
	// Node is the drive's machine as SITE/RACK/NAME, in which this machine's own site and rack are empty. It is "" for
	// a drive on this machine or on none.
	Node string
	// Spindown is set if the disk sleeps when idle and wakes slowly. Background work is then batched, and reads prefer
	// other drives.
	Spindown bool
}

// Label returns the drive's name for messages, or its id if it has none.
func (i Info) Label() string {
	if i.Name != "" {
		return i.Name
	}
	return i.ID.String()
}

// Blob describes a stored blob.
type Blob struct {
	Name    string
	Size    int64
	Created time.Time
	// MD5 is object.Object.MD5: only the listing of a bucket may have it.
	MD5 string `json:"-"`
}

// Capacity of a drive in bytes.
type Capacity struct {
	Total, Used int64
	Avail       int64 // what Strake may still write: above the reserve, within the quota
	// Free is the file system's free space above the reserve, which its drives share. It is 0 if the drive is not on a
	// file system.
	Free int64
	// Scratch is the part of the reserve that only LastResort may use. A larger segment may
	// be impossible to compact once the drive is full. 0: it sets no bound.
	Scratch int64 `json:",omitempty"`
}

// CrashTracker is a Drive that records whether it was detached cleanly. After a crash even synced data may be lost,
// since some disks ignore flushes.
type CrashTracker interface {
	// UncleanSince returns the time from which writes before this open may be damaged or missing: roughly the last clean
	// detach. ok is false if the drive was detached cleanly or has no marker.
	UncleanSince() (since time.Time, ok bool)
	// AcknowledgeUnclean declares that the data at risk will be verified, even after another crash. Only then may Close
	// mark the drive clean.
	AcknowledgeUnclean()
}

// OwnerChecker is a Drive that belongs to one store, and that another store can take over.
type OwnerChecker interface {
	// CheckOwner reads the owner record. It returns fsapi.NoDevice if the store that opened the drive no longer owns
	// it, or the read's error.
	CheckOwner(ctx context.Context) error
}
