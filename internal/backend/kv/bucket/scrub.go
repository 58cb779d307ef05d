package bucket

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"path"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxCheckedBytes limits the journal that checkState keeps in memory for the replay, which reads the rest again.
const maxCheckedBytes = 8 << 20

// checkState reads what a start needs, and writes nothing: a start that must fail neither changes the bucket nor fences a writer
// that could still repair it (D27). It returns journal objects that have two intact copies.
func (s *store) checkState(ctx context.Context) (checked map[uint64]journalRecord, err error) {
	h, _, err := s.remote.loadHead(ctx)
	if errors.Is(err, fsapi.NotExist) {
		return checked, nil
	}
	if err == nil {
		err = s.remote.List(ctx, twin.Prefix, "", func(object.Object) error { s.hadTwins = true; return io.EOF })
	}
	if err != nil {
		return nil, err
	}
	checked, size := map[uint64]journalRecord{}, 0
	scan := journalScan{next: h.replayFrom, read: s.remote.readJournal, listedOnly: true, visit: func(rec journalRecord) error {
		if size += len(rec.plain); size <= maxCheckedBytes && errors.Join(rec.faults[:]...) == nil {
			checked[rec.number] = rec
		}
		return nil
	}}
	if err = s.checkTables(ctx, h); err == nil && !s.opts.AcceptLoss {
		err = s.remote.scanJournal(ctx, &scan)
	}
	if errors.Is(err, fsapi.Corrupt) {
		if now, _, herr := s.remote.loadHead(ctx); herr != nil || now.manifest != h.manifest {
			return nil, herr // a running writer has moved on, and collected its garbage
		}
	}
	return checked, err
}

// checkTables checks that each table of a head's manifest is in the bucket, or may be in the cache.
func (s *store) checkTables(ctx context.Context, h head) error {
	m, _, err := s.remote.loadManifest(ctx, h)
	if err != nil || len(m.tables) == 0 {
		return err
	}
	listed, err := twin.List(ctx, s.remote.Store, prefixTable, "")
	if err != nil {
		return err
	}
	for _, t := range m.tables {
		if _, ok := listed[t.ref.tableKey()]; ok {
			continue
		}
		if _, err := s.opts.FS.Stat(path.Join(s.opts.Dir, "cache", hex.EncodeToString(t.ref.salt[:]))); err != nil {
			return s.remote.errLost(t.ref.tableKey(), fsapi.NotExist)
		}
	}
	return nil
}

// noteRepairs records the faults of an object's copies that the start has repaired.
func (s *store) noteRepairs(faults [2]error) {
	// Releases before format 14 wrote no twins, and a crash may leave the previous one.
	if !s.hadTwins || errors.Is(faults[1], fsapi.Stale) {
		faults[1] = nil
	}
	for _, err := range faults {
		if err != nil {
			s.log.Warn("repaired a damaged metadata object", "err", err)
			s.chain.repairs = append(s.chain.repairs, twin.Damage{Err: err, Repaired: true})
		}
	}
}

// repairCheckpoint gives the manifest and the tables the copies that they lack, during the start.
func (s *store) repairCheckpoint(ctx context.Context) error {
	m, p, err := s.remote.loadManifest(ctx, s.chain.head)
	if err != nil || p == nil {
		return err
	}
	if err := p.Write(ctx, p.Body); err != nil {
		return err
	}
	s.noteRepairs(p.Faults)
	if !s.hadTwins {
		s.log.Info("writing a second copy of the metadata to the bucket", "tables", len(m.tables))
	}
	listed, err := twin.List(ctx, s.remote.Store, prefixTable, "")
	if err != nil {
		return err
	}
	var failed error
	err = s.verifyTables(ctx, m.tables, listed, false, func(t *remoteTable, faults [2]error) {
		if err := t.repair(ctx, faults); err != nil {
			failed = err
		} else {
			s.noteRepairs(faults)
		}
	})
	return errors.Join(err, failed)
}

// CheckObjects checks both copies of every object that a start needs, and with repair rewrites the damaged ones. Unless deep is set, it
// checks tables and batches only by their listed sizes. The first call also returns what Open has repaired. An error means that
// the check is incomplete. Safe for concurrent use.
func (e *Engine) CheckObjects(ctx context.Context, deep, repair bool) (found []twin.Damage, err error) {
	s := e.s
	if err := s.full.await(ctx, s.deferred.await); err != nil {
		return nil, err
	}
	if err := e.CheckFence(ctx); err != nil {
		return nil, err
	}
	if err := s.lockChain(ctx); err != nil {
		return nil, err
	}
	// The tables sort after the journal, so one listing has both.
	listed, err := twin.List(ctx, s.remote.Store, "", journalKey(s.chain.head.replayFrom-1))
	if err == nil {
		found, err = s.scrubChain(ctx, listed, deep, repair)
	}
	found, s.chain.repairs = append(s.chain.repairs, found...), nil
	tables := s.chain.current.tables
	s.chain.mu.Unlock()
	if errors.Is(err, fsapi.Corrupt) { // a new checkpoint needs neither the manifest nor the journal
		found, err = append(found, twin.Damage{Err: err, Repaired: repair && s.checkpoint(ctx) == nil}), nil
	}
	if err != nil {
		return found, err
	}
	err = s.verifyTables(ctx, tables, listed, deep, func(t *remoteTable, faults [2]error) {
		if s.lockChain(ctx) != nil {
			return
		}
		defer s.chain.mu.Unlock()
		if !slices.ContainsFunc(s.chain.current.tables, func(e tableEntry) bool { return e.ref == t.ref }) {
			return // it has become garbage meanwhile
		}
		repaired := repair && t.repair(ctx, faults) == nil
		for _, err := range faults {
			if err != nil {
				found = append(found, twin.Damage{Err: err, Repaired: repaired})
			}
		}
	})
	return found, err
}

// lockChain takes manifestChain.mu unless ctx ends first: a checkpoint holds it throughout an outage.
func (s *store) lockChain(ctx context.Context) error {
	for !s.chain.mu.TryLock() {
		if clock.Sleep(ctx, s.opts.Clock, 50*time.Millisecond) != nil {
			return s.errInterrupted(ctx)
		}
	}
	return nil
}

// scrubChain checks the head, the manifest and the journal. It stops with fsapi.Corrupt at an object that has no intact copy.
// REQUIRES: manifestChain.mu held.
func (s *store) scrubChain(ctx context.Context, listed map[string][2]int64, deep, repair bool) (found []twin.Damage, err error) {
	_, p, err := s.remote.loadHead(ctx)
	if err != nil {
		return nil, err
	}
	found = p.Check(ctx, repair)
	if _, p, err = s.remote.loadManifest(ctx, s.chain.head); err != nil {
		return found, err
	}
	if p != nil {
		found = append(found, p.Check(ctx, repair)...)
	}
	s.journal.mu.Lock()
	n, end, fences := s.chain.head.replayFrom, s.journal.next, slices.Clone(s.journal.fences)
	s.journal.mu.Unlock()
	for err == nil && n < end {
		if sizes := listed[journalKey(n)]; !deep && sizes[0] > 0 && sizes[0] == sizes[1] && !slices.Contains(fences, n) {
			n++
			continue
		}
		var rec journalRecord
		if rec, p, err = twin.Read(ctx, s.remote.Store, journalKey(n), s.remote.journalFormat(n)); err == nil {
			found, n = append(found, p.Check(ctx, repair)...), rec.nextNumber()
		}
	}
	if errors.Is(err, fsapi.NotExist) {
		err = s.remote.wrapError(journalKey(n), fsapi.Errorf(fsapi.Corrupt, "both copies are missing"))
	}
	return found, err
}

// verifyTables calls damaged for each table that has a faulty copy. Unless deep is set, it reads only copies whose listed size is wrong.
func (s *store) verifyTables(ctx context.Context, tables []tableEntry, listed map[string][2]int64, deep bool, damaged func(t *remoteTable, faults [2]error)) error {
	for _, e := range tables {
		t := s.cache.openTable(e.ref, e.size)
		var faults [2]error
		for i, key := range twin.Keys(e.ref.tableKey()) {
			if _, failed := s.cache.damaged.LoadAndDelete(key); deep || failed || listed[e.ref.tableKey()][i] != sealedSize(e.size) {
				faults[i] = t.verify(ctx, key)
			}
			if faults[i] != nil && !fsapi.IsDamage(faults[i]) {
				return faults[i]
			}
		}
		if errors.Join(faults[:]...) != nil {
			damaged(t, faults)
		}
	}
	return nil
}

// verify reads one copy of the table, past the cache.
func (r *remoteTable) verify(ctx context.Context, key string) error {
	header := make([]byte, headerLen)
	err := r.cache.readRange(ctx, key, header, 0)
	if err == nil && !bytes.Equal(header, r.header) {
		err = r.cache.remote.wrapError(key, fsapi.Errorf(fsapi.Corrupt, "its header is damaged"))
	}
	for p, n := int64(0), pageCount(r.size); err == nil && p < n; p += maxFetchPages {
		_, _, err = r.readPages(ctx, key, p, min(maxFetchPages, n-p))
	}
	return err
}

// repair rewrites the faulty copies, with each page from the cache or from either copy. It needs no condition, since a
// table's key only ever has these bytes.
func (r *remoteTable) repair(ctx context.Context, faults [2]error) error {
	for p := range pageCount(r.size) { // first, so that the upload does not stall
		if _, err := r.readPage(p); err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	body := &sealedTable{local: &table{remote: r}, remote: r}
	for i, key := range twin.Keys(r.ref.tableKey()) {
		if faults[i] == nil {
			continue
		}
		if _, err := r.cache.remote.Put(ctx, key, body, sealedSize(r.size), object.Condition{}); err != nil {
			return err
		}
	}
	return nil
}
