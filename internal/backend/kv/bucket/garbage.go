package bucket

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Each manifest lists the objects that are no longer needed, and the writer deletes them after GarbageAge. A fence is
// the journal object that starts a writer's epoch. B2 and B4 are invariants in the package comment.

// garbageFor returns next's garbage list: the current list, plus the objects that the current manifest needs and next
// does not. Once next is committed they are safe to delete, because a manifest inherits tables only from its
// predecessor (B2). REQUIRES: manifestChain.mu held.
func (s *store) garbageFor(next *manifest) []garbage {
	old := &s.chain.current
	now := s.opts.Clock.Now().UnixMilli()
	if s.chain.keepCurrent {
		now = keptSince
	}
	keptEpoch := old.keptEpoch()
	out := append([]garbage{}, old.garbage...)
	if old.number > 0 {
		out = append(out, garbage{sinceUnixMilli: now, key: old.manifestKey()})
	}
	live := map[salt]bool{}
	for _, t := range next.tables {
		live[t.ref.salt] = true
	}
	for _, t := range old.tables {
		switch {
		case live[t.ref.salt]:
		case t.ref.epoch <= keptEpoch: // it was inherited from a manifest that is kept
			out = append(out, garbage{sinceUnixMilli: keptSince, key: t.ref.tableKey()})
		default:
			out = append(out, garbage{sinceUnixMilli: now, key: t.ref.tableKey()})
		}
	}
	return append(out, s.journal.garbageRanges(old.replayFrom, next.replayFrom, now)...)
}

// garbageRanges returns the journal objects in [from, to), except for fences. Those are kept forever, because a paused
// writer may resume at any time (B4).
func (j *journal) garbageRanges(from, to uint64, now int64) (out []garbage) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, n := range j.fences {
		if n < from || n >= to {
			continue
		}
		if n > from {
			out = append(out, garbage{sinceUnixMilli: now, first: from, last: n - 1})
		}
		from = n + 1
	}
	if from < to {
		out = append(out, garbage{sinceUnixMilli: now, first: from, last: to - 1})
	}
	return out
}

// collectGarbage deletes garbage older than GarbageAge. The next manifest persists the shortened list. REQUIRES:
// manifestChain.mu held.
func (s *store) collectGarbage(ctx context.Context) error {
	if s.opts.GarbageAge < 0 {
		return nil
	}
	if err := s.markOrphans(ctx); err != nil {
		return err
	}
	cutoff := s.opts.Clock.Now().Add(-s.opts.GarbageAge).UnixMilli()
	var keys []string
	var left []garbage
	for _, g := range s.chain.current.garbage {
		if g.sinceUnixMilli > cutoff {
			left = append(left, g)
			continue
		}
		for _, key := range g.keys() {
			keys = append(keys, key, twin.Key(key))
		}
	}
	if len(keys) == 0 {
		return nil
	}
	if err := s.remote.Delete(ctx, keys...); err != nil {
		return err
	}
	s.chain.current.garbage = left
	return nil
}

func (g *garbage) keys() []string {
	if g.key != "" {
		return []string{g.key}
	}
	var keys []string
	for n := g.first; n <= g.last; n++ {
		keys = append(keys, journalKey(n))
	}
	return keys
}

// markOrphans adds to the garbage list, once per writer, the objects that earlier writers never committed or that late
// requests recreated: stray journal objects, and tables and manifests of earlier epochs that the current manifest does
// not use. REQUIRES: manifestChain.mu held, and this writer has committed a manifest.
func (s *store) markOrphans(ctx context.Context) error {
	if s.chain.orphansMarked {
		return nil
	}
	known := map[string]bool{s.chain.current.manifestKey(): true}
	for _, t := range s.chain.current.tables {
		known[t.ref.tableKey()] = true
	}
	for _, g := range s.chain.current.garbage {
		known[g.key] = true
	}
	strays, err := s.findStrays(ctx)
	if err != nil {
		return err
	}
	now := s.opts.Clock.Now().UnixMilli()
	for _, n := range strays {
		s.chain.current.garbage = append(s.chain.current.garbage, garbage{sinceUnixMilli: now, first: n, last: n})
	}
	for _, prefix := range []string{prefixTable, prefixManifest} {
		listed, err := twin.List(ctx, s.remote.Store, prefix, "")
		if err != nil {
			return err
		}
		for _, key := range slices.Sorted(maps.Keys(listed)) {
			if r, ok := parseRef(key); ok && r.epoch < s.journal.epoch && !known[key] {
				s.chain.current.garbage = append(s.chain.current.garbage, garbage{sinceUnixMilli: now, key: key})
			}
		}
	}
	s.chain.orphansMarked = true
	return nil
}

// maxStrayCandidates limits the old journal objects that findStrays reads, newest first. Nearly all are fences, of
// which every start adds one.
const maxStrayCandidates = 256

// findStrays returns the batch objects before the manifest's replayFrom that are not listed as garbage. They were deleted and then
// recreated by an abandoned request. REQUIRES: manifestChain.mu held, and this writer has committed a manifest.
func (s *store) findStrays(ctx context.Context) (strays []uint64, err error) {
	old, err := s.remote.listJournal(ctx, 1)
	if err != nil {
		return nil, err
	}
	old = slices.DeleteFunc(old, func(n uint64) bool { return n >= s.chain.current.replayFrom || s.chain.current.isGarbage(n) })
	old = old[max(0, len(old)-maxStrayCandidates):]
	ctx, cancel := context.WithCancel(ctx)
	var reads sync.WaitGroup
	defer reads.Wait()
	defer cancel()
	for f := range prefetch(ctx, &reads, s.remote.readJournal, old) {
		got := <-f
		switch {
		case errors.Is(got.err, fsapi.Corrupt): // keep it: it may be a fence
			s.log.Warn("an obsolete object of the metadata journal is corrupt", "err", got.err)
		case got.err != nil:
			return nil, got.err
		case got.ok && got.rec.kind == kindBatches:
			strays = append(strays, got.rec.number)
		}
	}
	return strays, nil
}

// isGarbage reports whether journal object n is on the garbage list.
func (m *manifest) isGarbage(n uint64) bool {
	return slices.ContainsFunc(m.garbage, func(g garbage) bool { return g.key == "" && g.first <= n && n <= g.last })
}

// watchFence checks for a takeover whenever the writer has been idle for FenceCheckInterval. A busy writer finds out from its
// next upload.
func (s *store) watchFence() {
	every := s.opts.FenceCheckInterval
	for wait := every; ; {
		if clock.Sleep(s.backgroundCtx, s.opts.Clock, wait) != nil {
			return
		}
		idle := s.opts.Clock.Now().Sub(time.Unix(0, s.lastOwnershipProof.Load()))
		if wait = every - idle; idle >= 0 && wait > 0 {
			continue
		}
		wait = every
		if err := s.checkFence(s.backgroundCtx); err != nil && s.failure() != nil {
			return
		}
	}
}

// checkFence fails the store if both copies of the head are lost, or it has a later epoch.
func (s *store) checkFence(ctx context.Context) error {
	if s.deferred.pending() {
		return s.deferred.checkUnchanged(ctx)
	}
	h, err := s.remote.pollHead(ctx, func(h head) bool { return h.epoch >= s.journal.epoch })
	switch {
	case errors.Is(err, fsapi.NotExist), err == nil && h.salt == salt{}:
		return s.fail(fsapi.Errorf(fsapi.Corrupt, "kv: %s: the object %s is gone, and so is its copy: restart the server, which rebuilds it if the other objects are there", s.remote.Info().URL, keyHead))
	case err != nil:
		return err
	case h.epoch > s.journal.epoch:
		return s.fail(s.errFenced(keyHead))
	}
	s.recordOwnership()
	return nil
}
