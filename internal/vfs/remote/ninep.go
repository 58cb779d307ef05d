package remote

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namesake"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// The session of a node's doors has no spool. When it ends, their clients get an error, and most still have the data.
// A 9P client keeps no copy, and Linux drops the error of its close. So the next session puts the file on the server's
// record of lost writes (D33). Another client may change the file at any moment, so the writes go into a conflict copy.

func isNineP(c *fsapi.Cred) bool { return c.Door.Name == "9p" }

// lossReports queues the lost writes of 9P clients until the server has recorded them. Safe for concurrent use.
type lossReports struct {
	mu   sync.Mutex
	list []message.Loss // guarded by mu

	copying atomic.Int32 // calls of keepAsCopy that have not finished
}

// maxRangesPerReport keeps a message.Loss small. A file may need several.
const maxRangesPerReport = 1024

// add queues those of a file's writes, given in order, that 9P clients made.
func (q *lossReports) add(ino fsapi.Ino, writes []*pendingWrite) {
	m := message.Loss{Ino: ino}
	var ranges []message.LostRange
	for _, k := range writes {
		if k.version.Change != 0 {
			m.Last = k.version.Content
		}
		lost := message.LostRange{Off: k.off, N: int64(len(k.data))}
		if size := k.newSize(); size != nil { // the same truncation, or a write there, ends the loss
			lost = message.LostRange{Off: *size, N: 1}
		}
		if !k.byNineP || lost.N == 0 {
			continue
		}
		if len(ranges) == 0 {
			m.Since = k.AckedAt
		}
		ranges = append(ranges, lost)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for m.Ranges = range slices.Chunk(ranges, maxRangesPerReport) {
		q.list = append(q.list, m)
	}
}

func (q *lossReports) pending() []message.Loss {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.list
}

// reportLosses sends the queued reports, before any client's fsync or rename can use the link. If the link breaks, they
// stay for the next one.
func (r *reclaimer) reportLosses(fs *FS) {
	q := &fs.lossReports
	reports := q.pending()
	for i := range reports {
		err := r.call(message.OpReportLoss, &reports[i], nil)
		if r.linkError() != nil {
			return
		}
		if err != nil { // as from an earlier release
			fs.o.Log.Error("the leader has not recorded that a file may lack writes of a 9P client: check the file", "inode", reports[i].Ino, "err", err)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list = q.list[len(reports):]
}

// copyRetryPause separates the attempts to make a conflict copy.
const copyRetryPause = 10 * time.Second

// keepAsCopy puts a file's writes, given in order, into a conflict copy if a 9P client has made one of them. It works in the
// background, until it succeeds, the file is deleted or the FS closes.
func (fs *FS) keepAsCopy(ino fsapi.Ino, writes []*pendingWrite) {
	if !slices.ContainsFunc(writes, func(k *pendingWrite) bool { return k.byNineP && len(k.data) > 0 }) {
		return
	}
	writes = slices.Clone(writes)
	fs.lossReports.copying.Add(1)
	fs.running.Go(func() {
		defer fs.lossReports.copying.Add(-1)
		for logged := false; ; logged = true {
			err := fs.makeConflictCopy(fs.ctx, ino, writes)
			if err == nil {
				return
			}
			if !logged {
				fs.o.Log.Error("the writes of a 9P client cannot be saved in a conflict copy; retrying", "inode", ino, "err", err)
			}
			if clock.Sleep(fs.ctx, fs.o.Clock, copyRetryPause) != nil {
				return
			}
		}
	})
}

// makeConflictCopy does nothing if the file is deleted, or has all the writes. The copy is named partial, since its other
// bytes may be another client's.
func (fs *FS) makeConflictCopy(ctx context.Context, ino fsapi.Ino, writes []*pendingWrite) error {
	source, err := fs.Open(ctx, fsapi.Root, ino, vfs.OpenRead)
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }()
	a, err := source.Attr(ctx)
	last := writes[len(writes)-1].version
	if hasAll := a.ContentVersion() == last.Content && a.Size == last.Size; err != nil || hasAll || a.Nlink == 0 {
		return err
	}
	dir, name, err := fs.Parent(ctx, ino)
	if err != nil {
		return err
	}
	name = namesake.Mark(name, "conflict 9p "+fs.o.Clock.Now().Format("2006-01-02 150405")+" partial")
	_, f, err := fs.Create(ctx, fsapi.Root, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := fs.fillConflictCopy(ctx, f, source, &a, writes); err != nil {
		_ = f.Truncate(ctx, 0) // or each attempt takes room in the trash
		_ = fs.Unlink(ctx, fsapi.Root, dir, name)
		return err
	}
	fs.o.Log.Warn("the writes of a 9P client are in a conflict copy beside their file", "inode", ino, "copy", name)
	return nil
}

// fillConflictCopy durably gives f the content and owner of source, whose attributes are a, and then the writes.
func (fs *FS) fillConflictCopy(ctx context.Context, f, source vfs.File, a *fsapi.Attr, writes []*pendingWrite) (err error) {
	if err := vfs.CopyContent(ctx, source, 0, f, 0, a.Size); err != nil {
		return err
	}
	for _, k := range writes {
		if size := k.newSize(); size != nil {
			err = f.Truncate(ctx, *size)
		} else if len(k.data) > 0 {
			_, err = f.WriteAt(ctx, k.data, k.off)
		}
		if err != nil {
			return err
		}
	}
	if _, err := fs.Setattr(ctx, fsapi.Root, f.Ino(), vfs.SetAttr{Uid: &a.Uid, Gid: &a.Gid}); err != nil {
		return err
	}
	return f.Sync(ctx, false)
}
