package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"path"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// deferredTakeover is a takeover that waits for room in the bucket. It succeeds only on exactly the state that was loaded (B8).
type deferredTakeover struct {
	s          *store
	found      head            // when the state was loaded
	put        *conditionalPut // of this writer's head
	end        uint64          // of the journal that was loaded
	unrepaired map[uint64]salt // the loaded journal objects that lack a copy
	sole       atomic.Bool     // the previous writer is known to have stopped
	done       chan struct{}   // closed when it has succeeded, or the store has failed or closed
}

// dirTag returns the bytes that start the salts of this writer's heads. They identify its locked directory, so that the
// next holder of the lock knows that this writer has stopped. It returns nil if the file system cannot tell.
func dirTag(o *Options) []byte {
	id := osfs.FileID(path.Join(o.Dir, "lock"))
	if id == "" {
		return nil
	}
	sum := sha256.Sum256([]byte(o.WriterName + "\x00" + id))
	return sum[:8]
}

// startDeferred loads the state without writing. refusal is the error with which the full bucket has failed start.
func startDeferred(ctx context.Context, s *store, refusal error) (*Engine, error) {
	if err := s.lockDir(); err != nil {
		return nil, err
	}
	h, _, err := s.remote.loadHead(ctx)
	if err != nil || h.salt == (salt{}) {
		return nil, refusal
	}
	s.chain.head, s.journal.epoch = h, h.epoch+1
	d := &deferredTakeover{s: s, found: h, unrepaired: map[uint64]salt{}, done: make(chan struct{})}
	d.put = s.newHeadPut(head{epoch: s.journal.epoch, writerName: s.opts.WriterName, manifest: h.manifest, replayFrom: h.replayFrom})
	tag := dirTag(&s.opts)
	d.sole.Store(tag != nil && bytes.HasPrefix(h.salt[:], tag))
	var leased *lateLease
	if s.opts.Lease != nil {
		leased = &lateLease{Store: s.opts.Objects}
		s.remote.Store = leased
	}
	position, err := s.openTables(ctx)
	if err != nil {
		return nil, err
	}
	r := replayer{target: s.Tables, last: position, limit: s.opts.TailBytes}
	scan := journalScan{next: h.replayFrom, read: s.remote.readJournal, visit: func(rec journalRecord) error {
		if errors.Join(rec.faults[:]...) != nil {
			d.unrepaired[rec.number] = rec.salt
		}
		s.journal.countObject(rec.size, &s.opts)
		return s.remote.wrapError(journalKey(rec.number), r.applyRecord(ctx, rec, h.epoch))
	}}
	if err := s.remote.scanJournal(ctx, &scan); err != nil {
		return nil, err
	}
	d.end = scan.next
	s.deferred = d
	s.journal.next, s.journal.fences, s.journal.journaled = d.end, append(r.fences, d.end), r.last
	s.log.Warn("the store starts without taking its bucket over: files can be read and deleted", "err", s.full.set(refusal))
	e, err := s.run(r.engineConfig(&s.opts))
	if err != nil {
		return nil, err
	}
	s.background.Go(func() {
		defer close(d.done)
		if err := d.run(s.full.track(s.backgroundCtx), leased); s.backgroundCtx.Err() != nil {
			s.failed.CompareAndSwap(nil, new(fsapi.Errorf(fsapi.Closed, "kv: the engine is closed")))
		} else if err != nil {
			_ = s.fail(err)
		}
		s.full.err.Store(nil)
	})
	return e, nil
}

// run takes the steps of start, each until there is room for it. No other goroutine writes meanwhile.
func (d *deferredTakeover) run(ctx context.Context, leased *lateLease) error {
	s := d.s
	err := s.remote.retry(ctx, func(ctx context.Context) (err error) {
		if err = object.ProbeFreeSpace(ctx, s.opts.Objects, 0); err == nil {
			err = d.checkUnchanged(ctx)
		}
		if err != nil {
			return err
		}
		if leased == nil {
			return object.RequireFencing(ctx, s.opts.Objects)
		}
		if s.lease, err = takeLease(ctx, s.remote, &s.opts); err == nil {
			leased.writer = s.lease
		}
		return err
	})
	if err != nil {
		return err
	}
	s.chain.mu.Lock()
	s.chain.pendingHead = d.put
	err = s.advanceHead(ctx)
	s.chain.mu.Unlock()
	if err != nil {
		return err
	}
	for n, loaded := range d.unrepaired { // B7
		err := s.remote.retry(ctx, func(ctx context.Context) error {
			rec, _, err := s.remote.repairJournal(ctx, n)
			if err == nil && rec.salt != loaded {
				return s.errFenced(journalKey(n))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if won, err := s.writeFence(ctx); err != nil || !won {
		return cmp.Or(err, s.errFenced(journalKey(d.end)))
	}
	return s.remote.retry(ctx, d.checkUnchanged) // B6
}

// checkUnchanged fails the store if another writer has changed the head or the journal since they were loaded.
func (d *deferredTakeover) checkUnchanged(ctx context.Context) error {
	s := d.s
	rec, grown, err := s.remote.readJournal(ctx, d.end)
	if err != nil {
		return err
	}
	h, _, err := s.remote.loadHead(ctx)
	switch {
	case err != nil:
		return err
	case !d.pending(): // it has ended meanwhile, and the changes may be this writer's
		return s.checkFence(ctx)
	case h.salt != d.found.salt && h.salt != d.put.head.salt:
		return s.fail(s.errFenced(keyHead))
	case grown && rec.epoch != s.journal.epoch:
		return s.fail(s.errFenced(journalKey(d.end)))
	}
	return nil
}

// pending reports whether the takeover is unfinished. d may be nil.
func (d *deferredTakeover) pending() bool {
	if d == nil {
		return false
	}
	select {
	case <-d.done:
		return false
	default:
		return true
	}
}

// await returns nil once the store may write. d may be nil.
func (d *deferredTakeover) await(ctx context.Context) error {
	if d == nil {
		return nil
	}
	select {
	case <-d.done:
		return d.s.failure()
	case <-ctx.Done():
		return d.s.errInterrupted(ctx)
	}
}

// Rival returns the name of the previous writer if it may still run, because a full bucket has kept this one from fencing it.
// CheckFence then forbids deletions.
func (e *Engine) Rival() (name string, ok bool) {
	if !e.s.deferred.pending() || e.s.deferred.sole.Load() {
		return "", false
	}
	return e.s.deferred.found.writerName, true
}

// DismissRival takes the operator's word that no other writer runs.
func (e *Engine) DismissRival() {
	if d := e.s.deferred; d != nil {
		d.sole.Store(true)
	}
}

// lateLease is an object store whose lease is taken while it is being read.
type lateLease struct {
	object.Store
	writer object.Store // set before the first write
}

// Put implements object.Store.
func (l *lateLease) Put(ctx context.Context, key string, body io.ReaderAt, size int64, cond object.Condition) (object.Version, error) {
	return l.writer.Put(ctx, key, body, size, cond)
}

// Delete implements object.Store.
func (l *lateLease) Delete(ctx context.Context, keys ...string) error {
	return l.writer.Delete(ctx, keys...)
}
