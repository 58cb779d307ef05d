package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// spool keeps batches of unsaved changes on the local disk, and delivers them oldest first. It removes a batch
// only after each entry is durable on the server, is part of a newer stored batch, or was refused and set
// aside or reported. It is safe for concurrent use.
type spool struct {
	dir      Dir
	log      *slog.Logger
	replayer replayer
	wakeup   chan struct{} // capacity 1
	storing  sync.WaitGroup
	pending  atomic.Bool   // batches is not empty
	outages  atomic.Uint64 // counts lost connections

	mu        sync.Mutex
	batches   []*batch // oldest first; guarded by mu
	err       error    // of the last attempt to send; guarded by mu
	conflicts []string // guarded by mu
	leftovers []string // directories without an index
}

const (
	// retryInterval is the pause after a failed delivery, for example to a server that is full.
	retryInterval = time.Minute
	// storeInterval is the pause after a batch could not be written to the local disk.
	storeInterval = 3 * time.Second
	// awaitTimeout is how long, after a reconnection, calls on unrelated files wait for the delivery of a batch.
	awaitTimeout = 5 * time.Second
	awaitPoll    = 10 * time.Millisecond
)

// load reads the batches of earlier mounts. It changes nothing.
func (s *spool) load() error {
	entries, err := os.ReadDir(s.dir.join(spoolName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "read the unsent files")
	}
	for _, e := range entries {
		b := &batch{dir: filepath.Join(s.dir.join(spoolName), e.Name()), stored: true}
		switch err := loadRecord(filepath.Join(b.dir, indexName), &b.index); {
		case errors.Is(err, fs.ErrNotExist):
			s.leftovers = append(s.leftovers, b.dir)
		case err != nil || b.index.Version != indexVersion:
			return fsapi.Errorf(fsapi.Corrupt, "%s has unsent files, but is damaged or of a later release: upgrade, or move it elsewhere", b.dir)
		default:
			s.batches = append(s.batches, b)
		}
	}
	s.pending.Store(len(s.batches) > 0)
	return nil
}

func (s *spool) all() []*batch {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.batches)
}

func (s *spool) setError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && (s.err == nil || s.err.Error() != err.Error()) {
		s.log.Error("unsent files are not saved yet", "err", err)
	}
	s.err = err
}

// add stores a batch in the background, so that it does not delay the reconnection after a failover. Once
// stored, the batch replaces the earlier ones of its session: their changes are either part of it or already on
// the server.
func (s *spool) add(b *batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier := slices.Clone(s.batches)
	s.batches = append(s.batches, b)
	s.pending.Store(true)
	chans.Wake(s.wakeup)
	s.storing.Go(func() {
		if s.store(b) != nil {
			return
		}
		for _, old := range earlier {
			if old.inSession && old.discards == b.discards {
				s.remove(old)
			}
		}
	})
}

func (s *spool) store(b *batch) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := fsapi.Wrap(fsapi.Lost, b.storeLocked(), "keep unsent files on this computer's disk")
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && b.storeErr == nil {
		s.log.Error("unsent files are only in memory", "err", err)
	}
	b.storeErr, b.storedAt = err, time.Now()
	return err
}

// storeAgain retries the batches whose write to the local disk failed at least pause ago. It returns fsapi.Lost
// if any is still only in memory.
func (s *spool) storeAgain(pause time.Duration) (err error) {
	for _, b := range s.all() {
		s.mu.Lock()
		failed, due := b.storeErr, time.Since(b.storedAt) >= pause
		s.mu.Unlock()
		if failed != nil && due {
			failed = s.store(b)
		}
		err = cmp.Or(err, failed)
	}
	return err
}

func (s *spool) remove(b *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.removeLocked(); err != nil {
		s.setError(err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = slices.DeleteFunc(s.batches, func(o *batch) bool { return o == b })
	s.pending.Store(len(s.batches) > 0)
}

// close writes all remaining batches to disk, and deletes the cache if it needs the space. It returns
// fsapi.Lost if that fails.
func (s *spool) close() error {
	s.storing.Wait()
	if s.storeAgain(0) == nil {
		return nil
	}
	_ = os.RemoveAll(s.dir.join(cacheName)) // the server has all of it
	err := s.storeAgain(0)
	if err != nil {
		paths := s.onlyInMemory()
		slices.Sort(paths)
		err = fmt.Errorf("the changes of %q are lost: %w", slices.Compact(paths), err)
	}
	return err
}

// onlyInMemory returns the paths of the unsent changes that the local disk does not have.
func (s *spool) onlyInMemory() (paths []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.batches {
		if b.inSession && (b.storedAt.IsZero() || b.storeErr != nil) {
			for _, e := range b.index.Entries {
				paths = append(paths, e.path())
			}
		}
	}
	return paths
}

// run drains the spool whenever the server is connected, until ctx ends.
func (s *spool) run(ctx context.Context) {
	for _, dir := range s.leftovers {
		_ = os.RemoveAll(dir) // it only takes space
	}
	for {
		var again <-chan time.Time
		switch {
		case !s.pending.Load():
		case s.replayer.session.Presence.Connected() && !s.drain(ctx) && s.replayer.session.Presence.Connected():
			again = time.After(retryInterval)
		default:
			_ = s.storeAgain(storeInterval) // status reports it
			again = time.After(time.Second)
		}
		select {
		case <-s.wakeup:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

// orphaned reports whether only the spool has the changes of a batch.
func (s *spool) orphaned(b *batch) bool {
	return !b.inSession || b.discards != s.replayer.session.Unsaved.Discards()
}

// drain commits the batches that the session still holds, replays the orphaned ones, and removes each that
// succeeded. It reports whether all did.
func (s *spool) drain(ctx context.Context) bool {
	var failed error
	for _, b := range s.all() {
		var err error
		if !s.orphaned(b) {
			err = s.replayer.session.Unsaved.Commit(ctx)
		}
		if s.orphaned(b) {
			err = s.attempt(ctx, b)
		}
		if err == nil {
			s.remove(b)
		}
		failed = errors.Join(failed, err)
	}
	if ctx.Err() == nil && !unreachable(failed) {
		s.setError(failed)
	}
	return failed == nil
}

// attempt calls deliver, and updates the state on which waiting calls depend. If an outage interrupts the
// delivery, calls also wait for the next attempt. After any other failure they stop waiting.
func (s *spool) attempt(ctx context.Context, b *batch) error {
	outages := s.outages.Load()
	s.mu.Lock()
	b.stuck = false
	s.mu.Unlock()
	err := s.deliver(ctx, b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if unreachable(err) || outages != s.outages.Load() {
		b.deadline = time.Time{}
	} else if err != nil {
		b.stuck, b.deadline = true, time.Now()
		select {
		case <-s.wakeup: // discard the wakeup from calls that waited for this attempt
		default:
		}
	}
	return err
}

// deliver replays a batch. After an error the batch contains only the undelivered entries.
func (s *spool) deliver(ctx context.Context, b *batch) error {
	_ = s.store(b) // on failure, as on a full disk, the batch is sent from memory
	b.mu.Lock()
	defer b.mu.Unlock()
	var left []*entry
	var failed error
	for _, e := range b.index.Entries {
		if b.removed {
			return nil
		}
		conflict, err := s.replayer.deliver(ctx, b, e)
		if isRefusal(err) && b.stored {
			s.log.Error("the server refuses an unsent change", "path", e.path(), "err", err)
			if len(e.Ranges) > 0 {
				err = s.setAside(b, e)
			} else {
				err = s.dir.reportLoss(b, fmt.Sprintf("The server refused to create or change %q: %v.\n", e.path(), err))
			}
		}
		if err != nil {
			left, failed = append(left, e), fsapi.Wrap(fsapi.KindOf(err), err, "send "+e.path())
			continue
		}
		s.mu.Lock()
		e.sent = true
		if conflict != "" {
			s.log.Warn("a file was changed on the server while this computer was away: both versions are kept", "copy", conflict)
			s.conflicts = append(s.conflicts, conflict)
		}
		s.mu.Unlock()
	}
	s.mu.Lock()
	b.index.Entries = left
	s.mu.Unlock()
	if failed != nil && b.stored {
		return errors.Join(failed, b.saveIndexLocked())
	}
	return failed
}

// setAside links the data of an undeliverable entry into the directory refusedName, where the user can recover
// it. An entry without written data leaves nothing there.
func (s *spool) setAside(b *batch, e *entry) error {
	if len(e.Ranges) == 0 {
		return nil
	}
	dir := filepath.Join(s.dir.join(refusedName), filepath.Base(b.dir)+"-"+filepath.Base(b.dataPath(e)))
	if err := osfs.MkdirSynced(osfs.OS{}, dir, 0o700); err != nil {
		return err
	}
	if err := os.Link(b.dataPath(e), filepath.Join(dir, e.name())); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return osfs.OS{}.SyncDir(dir)
}

// await delays a call while batches are being delivered, so that programs see their earlier writes. It waits
// for at most awaitTimeout per batch.
func (s *spool) await(ctx context.Context) {
	_ = s.awaitWhile(ctx, (*batch).inGracePeriodLocked) // if ctx has ended, the call itself reports that
}

// awaitFile is like await, for a call that uses a file's content. It also waits until that file is delivered or
// an attempt has failed, because the replay would overwrite a newer write. It fails if ctx ends first.
func (s *spool) awaitFile(ctx context.Context, ino fsapi.Ino) error {
	return s.awaitWhile(ctx, func(b *batch) bool { return b.inGracePeriodLocked() || b.hasLocked(ino) })
}

// awaitWhile waits as long as the server is reachable and holds returns true for an orphaned batch that is not
// stuck. It calls holds with s.mu held.
func (s *spool) awaitWhile(ctx context.Context, holds func(*batch) bool) error {
	for s.pending.Load() && s.replayer.session.Presence.Await(ctx) == nil { // only a reconnection shows which batches are orphaned
		s.mu.Lock()
		held := slices.ContainsFunc(s.batches, func(b *batch) bool { return s.orphaned(b) && !b.stuck && holds(b) })
		if held {
			chans.Wake(s.wakeup)
		}
		s.mu.Unlock()
		if !held {
			break
		}
		if err := clock.Sleep(ctx, clock.Real, awaitPoll); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "wait until earlier writes are sent")
		}
	}
	return nil
}

// flush triggers and awaits the delivery of the changes of ino, or of all inodes if ino is 0. It returns
// fsapi.TimedOut if any is still only in the spool.
func (s *spool) flush(ctx context.Context, ino fsapi.Ino) error {
	has := func(b *batch) bool { return s.orphaned(b) && b.hasLocked(ino) }
	s.mu.Lock()
	for _, b := range s.batches {
		b.stuck = b.stuck && !has(b)
	}
	s.mu.Unlock()
	if err := s.awaitWhile(ctx, has); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(s.batches, has) {
		return fsapi.Errorf(fsapi.TimedOut, "earlier writes are only on this computer so far")
	}
	return nil
}

// status fills in the spool's part of a Status.
func (s *spool) status() (st api.OfflineStatus) {
	st.Lost = s.dir.lossReports()
	st.Refused = s.dir.refusedFiles()
	s.mu.Lock()
	defer s.mu.Unlock()
	sizes := map[fsapi.Ino]int64{} // a batch may not have replaced the one before it yet
	for _, b := range s.batches {
		for _, e := range b.index.Entries {
			if !e.sent {
				sizes[e.Ino] = max(sizes[e.Ino], e.bytes())
			}
		}
		if b.storeErr != nil {
			st.DiskError = b.storeErr.Error()
		}
	}
	for _, n := range sizes {
		st.UnsentFiles, st.UnsentBytes = st.UnsentFiles+1, st.UnsentBytes+n
	}
	st.Conflicts = slices.Clone(s.conflicts)
	if s.err != nil && len(sizes) > 0 {
		st.UnsentError = s.err.Error()
	}
	return st
}
