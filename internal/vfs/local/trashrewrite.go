package local

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A file that is truncated to nothing leaves its content in the trash, as one that an upload replaces does. The copy shares
// the file's chunks. It is committed before the truncation is, so no crash keeps the truncation without it.
//
// Programs rewrite some files constantly. So the trash keeps maxRewrites copies of a file, spread over time, and a file
// that has so many gets a new one only every rewriteInterval. What is not kept has therefore lived no longer than that.

const (
	maxRewrites     = 10
	rewriteInterval = time.Minute
	// rewriteFlushWait is how long a truncation waits for the file's dirty data. After that the stored content is kept.
	rewriteFlushWait = 10 * time.Second
)

// keepBeforeTruncate puts the content of n into the trash if a truncation to size would empty it. The caller holds no lock.
func keepBeforeTruncate(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, size int64) error {
	if a := n.attr(); size != 0 || a.Size == 0 || a.Nlink == 0 {
		return nil
	}
	keeps, err := fs.inherited.keepsText(ctx, n)
	if err != nil || string(keeps) != "trash" {
		return err
	}
	if fs.checkContentChange(ctx, c, n, diskReplace) != nil || checkNotHistory(ctx, fs, c, n) != nil {
		return nil // the truncation reports it
	}
	var copies []TrashEntry
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		copies, err = meta.TruncatedCopies(tx, n.ino)
		return err
	})
	if err != nil || isRewrittenConstantly(copies, fs.now()) {
		return err
	}
	if !n.awaitsRetry() {
		waiting, cancel := context.WithTimeout(ctx, rewriteFlushWait)
		_ = flushInterruptibly(waiting, &fs.writeback, n) // full or unreachable drives must not prevent a truncation
		cancel()
	}
	cred := *c
	cred.Call = fsapi.Call{Session: c.Call.Session, Write: c.Call.Write} // the caller's own call must not be recorded as executed yet
	err = fs.mutateInode(ctx, &cred, n, keepTruncated)
	fs.reclaimer.surplusCopies.purge(&fs.reclaimer)
	if k := fsapi.KindOf(err); k == fsapi.NoSpace || k == fsapi.Quota {
		fs.o.Log.Warn("the old content of a truncated file cannot be kept in the trash", "inode", n.ino, "err", err)
		return nil
	}
	return err
}

func isRewrittenConstantly(copies []TrashEntry, now time.Time) bool {
	return len(copies) >= maxRewrites && now.Sub(copies[len(copies)-1].Deleted).Abs() < rewriteInterval
}

// keepTruncated is trashTruncated, except where the content becomes an S3 version.
func keepTruncated(x *txOp, in *meta.Inode) error {
	if in.Nlink == 0 {
		return nil
	}
	z, err := x.versions.zoneAt(primaryName(in))
	if err != nil || z.hasKeys() && !z.bucket.suspended() {
		return err
	}
	return trashTruncated(x, in)
}

// trashTruncated puts the stored content of a file into the trash, as far as its policy and the bounds allow.
func trashTruncated(x *txOp, in *meta.Inode) error {
	if in.Used == 0 || in.Nlink == 0 || in.Ino == x.purgedIno {
		return nil
	}
	p, err := x.tx.EffectivePolicy(in)
	if err != nil || p.Trash <= 0 {
		return err
	}
	dir, err := x.tx.Inode(in.Parent)
	if err != nil {
		return err
	}
	upload, errUpload := x.isUpload(dir, in.Name, in)
	copies, err := meta.TruncatedCopies(x.tx, in.Ino)
	if err = cmp.Or(errUpload, err); err != nil || upload || isRewrittenConstantly(copies, x.tx.Now()) {
		return err
	}
	err = cloneToTrash(x, in, true)
	if fsapi.KindOf(err) == fsapi.FileTooBig {
		x.m.fs.o.Log.Warn("the old content of a truncated file cannot be kept in the trash", "inode", in.Ino, "err", err)
		return nil
	}
	if err == nil && !x.m.dryRun {
		x.m.fs.reclaimer.surplusCopies.add(&x.m.fs.reclaimer, thinCopies(copies, x.tx.Now()))
	}
	return err
}

// cloneToTrash puts a clone of a file into the trash: see meta.CloneToTrash.
func cloneToTrash(x *txOp, in *meta.Inode, truncated bool) error {
	return meta.CloneToTrash(x.tx, in, maxClonedExtents, truncated, func(clone *meta.Inode) error {
		u := x.m.use(clone.Ino)
		u.inodeState = inodeState{in: clone, created: true, replaced: true}
		allowOverdraft(x, clone)
		if err := x.versions.copyXattrs(in, clone); err != nil {
			return err
		}
		if err := x.versions.copyPolicy(in, clone); err != nil {
			return err
		}
		return x.chargeTrash(u, clone)
	})
}

// thinCopies returns the copies that make way for a new one. The oldest stays. Of the others, those go that followed their
// predecessor most closely for their age, so recent contents are kept densely, and one that was in use for long stays.
func thinCopies(copies []TrashEntry, now time.Time) (surplus []fsapi.Ino) {
	for len(copies) >= maxRewrites {
		worth := func(i int) float64 {
			before := copies[i-1].Deleted
			return float64(copies[i].Deleted.Sub(before)) / float64(max(now.Sub(before), 1))
		}
		least := 1
		for i := 2; i < len(copies); i++ {
			if worth(i) < worth(least) {
				least = i
			}
		}
		surplus, copies = append(surplus, copies[least].Ino), slices.Delete(copies, least, least+1)
	}
	return surplus
}

// surplusCopies queues the results of thinCopies, which a mutation cannot purge while it holds its locks. One that is lost,
// or open, is queued again with the file's next copy. Safe for concurrent use.
type surplusCopies struct {
	mu   sync.Mutex
	inos []fsapi.Ino // guarded by mu
}

func (s *surplusCopies) add(r *reclaimer, inos []fsapi.Ino) {
	if len(inos) == 0 {
		return
	}
	s.mu.Lock()
	s.inos = append(s.inos, inos...)
	s.mu.Unlock()
	r.wakeReclaim()
}

func (s *surplusCopies) purge(r *reclaimer) {
	s.mu.Lock()
	inos := s.inos
	s.inos = nil
	s.mu.Unlock()
	for page := range slices.Chunk(inos, trashEntriesPerTx) {
		if _, err := r.purgeInodesFor(r.ctx, page, meta.EvictedByQuota); err != nil && !r.closed.Load() {
			r.o.Log.Warn("old contents of a file that is rewritten constantly stay in the trash", "err", err)
		}
	}
}
