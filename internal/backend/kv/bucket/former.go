package bucket

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A staged writer replaces the history that it has found. The objects of that history stay where they are, as garbage that
// does not age, so that it can be read again: also past a gap, once the lost object is put back (D32).

// keptSince is the time, in Unix milliseconds, of garbage that stays until ReleaseFormer. No clock reaches it.
const keptSince = 1 << 62

// History identifies the state that a writer has taken over. Callers may store it as JSON.
type History struct {
	Manifest string `json:"manifest,omitempty"` // its key; "": there was no checkpoint
	From     uint64 `json:"from"`               // the first journal object
	Fence    uint64 `json:"fence"`              // the number of that writer's fence, which ends it
	Salt     []byte `json:"salt"`               // of the fence: another bucket has the same numbers
}

// Replaced returns the history that Replace will end. The engine must be Staged, and have made no checkpoint.
func (e *Engine) Replaced(ctx context.Context) (History, error) {
	s := e.s
	s.chain.mu.Lock()
	defer s.chain.mu.Unlock()
	s.journal.mu.Lock()
	h := History{From: s.chain.current.replayFrom, Fence: s.journal.next - epochGap}
	s.journal.mu.Unlock()
	if s.chain.current.number > 0 {
		h.Manifest = s.chain.current.manifestKey()
	}
	fence, _, err := s.remote.readJournal(ctx, h.Fence)
	h.Salt = fence.salt[:]
	return h, err
}

// Replace commits the batches of a Staged engine atomically, and keeps the objects of Replaced until ReleaseFormer. Only Close may
// follow. It returns fsapi.Fenced if another writer has started meanwhile.
func (e *Engine) Replace(ctx context.Context) error {
	e.s.chain.mu.Lock()
	e.s.chain.keepCurrent = true
	e.s.chain.mu.Unlock()
	return e.Checkpoint(ctx)
}

// ReleaseFormer makes ordinary garbage of all histories that Replace has kept. It makes no request if there are none. Safe for
// concurrent use.
func (e *Engine) ReleaseFormer(ctx context.Context) error {
	s := e.s
	if err := s.lockChain(ctx); err != nil {
		return err
	}
	released := false
	for i := range s.chain.current.garbage {
		if g := &s.chain.current.garbage[i]; g.sinceUnixMilli == keptSince {
			g.sinceUnixMilli, released = s.opts.Clock.Now().UnixMilli(), true
		}
	}
	s.chain.mu.Unlock()
	if !released {
		return nil
	}
	return e.Checkpoint(ctx)
}

// keptEpoch returns the highest epoch of a manifest or table that is kept; 0 if none is.
func (m *manifest) keptEpoch() (epoch uint64) {
	for _, g := range m.garbage {
		if g.sinceUnixMilli != keptSince {
			continue
		}
		if ref, ok := parseRef(g.key); ok {
			epoch = max(epoch, ref.epoch)
		}
	}
	return epoch
}

// buildFormer is buildGeneration for Options.Former. It returns fsapi.NotExist unless the bucket keeps that history.
func (f *Follower) buildFormer(ctx context.Context) (*generation, *replayer, error) {
	c, former := f.s.remote, f.s.opts.Former
	present, err := c.loadNewestManifest(ctx)
	if err != nil {
		return nil, nil, err
	}
	fence, found, err := c.readJournal(ctx, former.Fence)
	if err != nil {
		return nil, nil, err
	}
	// The unused numbers after the fence are kept with the history, however short that is.
	kept := slices.ContainsFunc(present.garbage, func(g garbage) bool { return g.sinceUnixMilli == keptSince && g.first == former.Fence+1 })
	if !found || !kept || !bytes.Equal(fence.salt[:], former.Salt) {
		return nil, nil, fsapi.Errorf(fsapi.NotExist, "%s no longer keeps the metadata that was replaced", c.Info().URL)
	}
	ref, _ := parseRef(former.Manifest) // zero without a checkpoint
	return f.buildAt(ctx, head{manifest: ref, replayFrom: former.From})
}

// loadNewestManifest retries, because a running writer may collect a manifest just after its head was read.
func (c *bucketClient) loadNewestManifest(ctx context.Context) (m manifest, err error) {
	for range maxBuildAttempts {
		var h head
		if h, _, err = c.loadHead(ctx); err != nil {
			return m, err
		}
		if m, _, err = c.loadManifest(ctx, h); !errors.Is(err, fsapi.Corrupt) {
			break
		}
	}
	return m, err
}

// withoutAbortedAttempts leaves out each epoch that repeats earlier batch numbers. Up to 0.24.0, an interrupted attempt to go on
// from a gap has left such an epoch, whose batches do not fit the history that the lost object completes.
func withoutAbortedAttempts(visit func(journalRecord) error) func(journalRecord) error {
	var newest kv.Seq
	var aborted uint64
	return func(rec journalRecord) error {
		if rec.isFence() {
			return visit(rec)
		}
		first, _, err := kv.DecodeCommit(rec.plain)
		if err != nil {
			return err
		}
		if first.Seq <= newest || rec.epoch == aborted {
			aborted = rec.epoch
			return nil
		}
		newest = first.Seq
		return visit(rec)
	}
}
