package bucket

import (
	"context"
	"errors"
	"io"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// finalCheckpointObjects is the number of journal objects from which Close writes a checkpoint. Replaying fewer is faster.
const finalCheckpointObjects = 8

// runCheckpoints writes a checkpoint whenever the journal has grown enough, and retries with backoff. It runs until the
// store closes or fails.
func (s *store) runCheckpoints() {
	for failures := 0; ; {
		if failures == 0 {
			select {
			case <-s.checkpointDue:
			case <-s.backgroundCtx.Done():
				return
			}
		} else if clock.Sleep(s.backgroundCtx, s.opts.Clock, s.remote.retryPolicy.Wait(failures)) != nil {
			return
		}
		failures++
		err := s.checkpoint(s.backgroundCtx)
		switch {
		case err == nil:
			failures = 0
		case s.failure() != nil:
			return
		default:
			s.log.Warn("a metadata checkpoint failed; retrying", "store", s.remote.Info().URL, "err", err)
		}
	}
}

// checkpointOnClose writes a checkpoint if that would speed up the next start.
func (s *store) checkpointOnClose() {
	s.journal.sinceCheckpoint.Lock()
	worthwhile := s.journal.sinceCheckpoint.objects >= finalCheckpointObjects || s.journal.sinceCheckpoint.bytes >= s.opts.CheckpointBytes/8
	s.journal.sinceCheckpoint.Unlock()
	if !worthwhile {
		return
	}
	if err := s.checkpoint(s.ctx); err != nil {
		s.log.Warn("the last checkpoint of the metadata failed: the next start reads more journal", "store", s.remote.Info().URL, "err", err)
	}
}

// checkpoint uploads the tables that the bucket lacks and commits a manifest of all current tables. The manifest refers
// only to uploaded tables and journaled batches (B5 in doc.go).
func (s *store) checkpoint(ctx context.Context) error {
	if err := s.full.await(ctx, s.deferred.await); err != nil {
		return err
	}
	s.chain.mu.Lock()
	defer s.chain.mu.Unlock()
	if s.chain.pendingHead != nil { // left by an interrupted checkpoint
		if err := s.advanceHead(ctx); err != nil {
			return err
		}
	}
	// 1. Flush, so that the tables contain everything that is in the journal now.
	from, done := s.journal.beginCheckpoint()
	if err := s.Flush(ctx); err != nil {
		return err
	}
	tables, files, err := s.captureTables()
	defer func() {
		for _, t := range tables {
			_ = t.unpin() // the next start removes a local file that is left
		}
	}()
	if err != nil {
		return err
	}
	// 2. The tables may also contain later batches. Journal those before the manifest makes them durable.
	if err := s.uploadApplied(ctx); err != nil {
		return err
	}
	// 3. Upload the tables before the manifest that names them.
	next := manifest{replayFrom: from, files: files}
	for _, t := range tables {
		e, err := s.uploadTable(ctx, t)
		if err != nil {
			return err
		}
		next.tables = append(next.tables, e)
	}
	if err := s.commitManifest(ctx, &next); err != nil {
		return err
	}
	done()
	s.tryCollectGarbage(ctx)
	return nil
}

// tryCollectGarbage only logs errors, and leaves the garbage for the next checkpoint. Failing a committed checkpoint
// would cause a retry, which creates more garbage. REQUIRES: manifestChain.mu held.
func (s *store) tryCollectGarbage(ctx context.Context) {
	err := s.collectGarbage(ctx)
	if err != nil && !s.chain.gcFailed && ctx.Err() == nil {
		s.log.Warn("cannot delete old metadata objects from the bucket; retrying at each checkpoint", "store", s.remote.Info().URL, "err", err)
	}
	s.chain.gcFailed = err != nil
}

// beginCheckpoint returns the number after the last durable journal object. Call done once a checkpoint covers all
// objects before it.
func (j *journal) beginCheckpoint() (next uint64, done func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.sinceCheckpoint.Lock()
	defer j.sinceCheckpoint.Unlock()
	bytes, objects := j.sinceCheckpoint.bytes, j.sinceCheckpoint.objects
	return j.next, func() {
		j.sinceCheckpoint.Lock()
		defer j.sinceCheckpoint.Unlock()
		j.sinceCheckpoint.bytes -= bytes
		j.sinceCheckpoint.objects -= objects
	}
}

// captureTables takes a Pebble checkpoint and returns its tables and metadata files. The caller must unpin the tables,
// even after an error.
func (s *store) captureTables() (tables []*table, files []inlineFile, err error) {
	dir := path.Join(s.opts.Dir, "checkpoint")
	memFS := s.tableFS.FS
	if err := memFS.RemoveAll(dir); err != nil {
		return nil, nil, fsapi.Wrap(fsapi.IO, err, "kv: remove "+dir)
	}
	err = s.Checkpoint(dir)
	tables = s.tableFS.takeLinked()
	if err != nil {
		return tables, nil, err
	}
	names, err := memFS.List(dir)
	if err != nil {
		return tables, nil, fsapi.Wrap(fsapi.IO, err, "kv: read "+dir)
	}
	for _, name := range names {
		data, err := readFile(memFS, path.Join(dir, name))
		if err != nil {
			return tables, nil, fsapi.Wrap(fsapi.IO, err, "kv: read "+dir)
		}
		files = append(files, inlineFile{name, data})
	}
	return tables, files, fsapi.Wrap(fsapi.IO, memFS.RemoveAll(dir), "kv: remove "+dir)
}

func readFile(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	return b, errors.Join(err, f.Close())
}

// uploadTable uploads t unless it is already in the bucket, and drops its local file.
func (s *store) uploadTable(ctx context.Context, t *table) (tableEntry, error) {
	if e, ok := t.manifestEntry(); ok {
		return e, nil
	}
	t.mu.RLock()
	size := t.size
	t.mu.RUnlock()
	r := s.cache.openTable(objectRef{epoch: s.journal.epoch, salt: s.remote.newSalt()}, size)
	body := &sealedTable{local: t, remote: r}
	for _, key := range twin.Keys(r.ref.tableKey()) {
		err := s.remote.retry(ctx, func(ctx context.Context) error {
			// The key is unique, so an existing object comes from an earlier attempt.
			_, err := s.remote.Put(ctx, key, body, sealedSize(size), object.IfAbsent())
			if errors.Is(err, fsapi.Precondition) {
				return nil
			}
			return err
		})
		if err != nil {
			return tableEntry{}, err
		}
	}
	if err := t.switchToRemote(r); err != nil {
		return tableEntry{}, fsapi.Wrap(fsapi.IO, err, "kv: drop the local copy of table "+t.name)
	}
	e, _ := t.manifestEntry()
	return e, nil
}

// commitManifest uploads next and points the head at it. REQUIRES: manifestChain.mu held.
func (s *store) commitManifest(ctx context.Context, next *manifest) error {
	next.objectRef = objectRef{epoch: s.journal.epoch, number: s.chain.current.number + 1, salt: s.remote.newSalt()}
	next.garbage = s.garbageFor(next)
	body := seal(s.remote.key, header{kind: kindManifest, epoch: next.epoch, number: next.number, salt: next.salt}, next.encode())
	if _, err := s.remote.createBoth(ctx, next.manifestKey(), body); err != nil {
		return err
	}
	h := head{epoch: s.journal.epoch, writerName: s.opts.WriterName, manifest: next.objectRef, replayFrom: next.replayFrom}
	s.chain.pendingHead = s.newHeadPut(h)
	s.chain.pendingHead.manifest = next
	return s.advanceHead(ctx)
}

// advanceHead completes the pending head write, and fails the store if another writer won. REQUIRES: manifestChain.mu held.
func (s *store) advanceHead(ctx context.Context) error {
	won, err := s.resolveHeadPut(ctx)
	switch {
	case err == nil && !won:
		return s.fail(s.errFenced(keyHead))
	case err != nil && isPermanent(err):
		return s.fail(err)
	}
	return err
}
