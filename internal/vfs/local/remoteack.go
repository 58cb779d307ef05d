package local

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// BucketWait says what a sync with ack=remote needs in a bucket, apart from the metadata.
type BucketWait struct {
	Volume fsapi.VolumeID
	Copies []policy.Copy // of the inode that is synced
	Files  []fsapi.Ino   // all their data
	Others OtherData
	// Shared says that Files may be those of other callers. The wait then gives up on unreadable data, with fsapi.Lost.
	Shared bool
	// DataOnly leaves the metadata out.
	DataOnly bool
}

// OtherData selects data of a volume beyond BucketWait.Files, among that which its policy sends to a bucket.
type OtherData uint8

// The selections.
const (
	NoOtherData  OtherData = iota
	ReadableData           // what a drive can serve now
	AllData
)

// arrivalLog has the files that a transaction has given content or a name. Doors acknowledge those by the sync of a
// directory, which must therefore wait for their data (D2). Safe for concurrent use.
type arrivalLog struct {
	mu    sync.Mutex
	last  uint64    // numbers the events; guarded by mu
	files []arrival // oldest first; guarded by mu
	gap   uint64    // the last event whose files are not known; 0: none; guarded by mu
}

type arrival struct {
	ino    fsapi.Ino
	number uint64
}

// maxArrivals bounds the log, which nothing else shortens in a volume without ack=remote.
const maxArrivals = 4096

// note follows a committed change.
func (l *arrivalLog) note(c *fsapi.Change) {
	if c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeRename { // also in place: a tree is copied under a temporary name
		l.noteGap()
	}
	if c.Type != fsapi.TypeRegular || c.Kind == fsapi.ChangeRemove || c.Kind == fsapi.ChangeAttr {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last++; len(l.files) == maxArrivals {
		l.files, l.gap = slices.Delete(l.files, 0, maxArrivals/2), l.last
	}
	l.files = append(l.files, arrival{c.Ino, l.last})
}

// noteGap has the next sync of a directory wait for the whole volume. A client may sync here what it has changed at the
// previous server.
func (l *arrivalLog) noteGap() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	l.gap = l.last
}

// syncToBucket blocks until a bucket has the metadata, and the data that a sync of n covers. n has these copies.
func (wb *writeback) syncToBucket(ctx context.Context, n *node, copies []policy.Copy) error {
	if !n.isDir() {
		return wb.syncRemote(ctx, BucketWait{Copies: copies, Files: []fsapi.Ino{n.ino}})
	}
	l, w := &wb.arrivals, BucketWait{Copies: copies, Shared: true}
	l.mu.Lock()
	arrived, last := slices.Clone(l.files), l.last
	if l.gap != 0 {
		w.Others = ReadableData
	}
	l.mu.Unlock()
	settled := map[fsapi.Ino]bool{} // false: left to the sync of another directory
	for _, a := range arrived {
		if _, seen := settled[a.ino]; seen {
			continue
		}
		promised, covered, err := promiseOf(ctx, wb, a.ino, n.ino, copies)
		if err != nil && !errors.Is(err, fsapi.Stale) {
			return err
		}
		if settled[a.ino] = covered || !promised; covered {
			w.Files = append(w.Files, a.ino)
		}
	}
	err := wb.syncRemote(ctx, w)
	if err == nil || errors.Is(err, fsapi.Lost) { // a loss is reported once (D6)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.files = slices.DeleteFunc(l.files, func(a arrival) bool { return a.number <= last && settled[a.ino] })
		if l.gap <= last {
			l.gap = 0
		}
	}
	return err
}

// promiseOf reports whether a file has ack=remote, and whether the sync of dir, which has these copies, waits for it. It
// does not for a file elsewhere that may depend on another bucket.
func promiseOf(ctx context.Context, wb *writeback, ino, dir fsapi.Ino, copies []policy.Copy) (promised, covered bool, err error) {
	n, err := wb.names.pinNode(ctx, ino)
	if err != nil {
		return false, false, err
	}
	defer n.unpin()
	if n.attr().Nlink > 1 { // it has the class of its first name only
		return true, true, nil
	}
	pol, err := wb.inherited.policyOf(ctx, n)
	if err != nil || pol.Ack != policy.AckRemote {
		return false, false, err
	}
	if covered = slices.Equal(pol.Copies, copies); !covered {
		err = wb.view(ctx, func(tx *meta.Tx) (err error) {
			covered, err = tx.IsAncestor(dir, ino)
			return err
		})
	}
	return true, covered, err
}

// uploadReplacement has a bucket store the data of n before it replaces a file with ack=remote. The rename may reach the
// bucket at any time, and the loss of the machine would then leave neither file (D2). Either node may be nil. It fails only
// if it stops waiting: fsync reports the other errors.
func uploadReplacement(ctx context.Context, wb *writeback, n, replaced *node) error {
	if n == nil || replaced == nil || n.typ != fsapi.TypeRegular {
		return nil
	}
	pol, err := wb.inherited.policyOf(ctx, replaced)
	if err != nil || pol.Ack != policy.AckRemote {
		return nil
	}
	err = awaitSync(ctx, wb.volume, &pol.Policy, func(ctx context.Context) error {
		if err := flushInterruptibly(ctx, wb, n); err != nil {
			return err
		}
		return wb.syncRemote(ctx, BucketWait{Copies: pol.Copies, Files: []fsapi.Ino{n.ino}, Shared: true, DataOnly: true})
	})
	if errors.Is(err, fsapi.CodeOutage) {
		return err
	}
	return vfs.Interrupted(ctx)
}

// syncRemote blocks until a bucket has the metadata, and the locally durable data that w names.
func (wb *writeback) syncRemote(ctx context.Context, w BucketWait) error {
	if wb.o.AwaitBucket == nil {
		return fsapi.Errorf(fsapi.NotSupported, "the acknowledgement class remote needs a bucket to wait for, and there is none")
	}
	w.Volume = wb.vol
	return wb.o.AwaitBucket(ctx, w)
}
