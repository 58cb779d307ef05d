package bucket

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func (c *bucketClient) headFormat() twin.Format[head] {
	f := sealedFormat(c.key, 0, decodeHead)
	f.Newer = func(a, b head) bool {
		return cmp.Or(cmp.Compare(a.epoch, b.epoch), cmp.Compare(a.manifest.number, b.manifest.number)) > 0
	}
	return f
}

// loadHead returns the newer copy of the head, or derives one if both are lost. It returns fsapi.NotExist only if the
// bucket has no metadata.
func (c *bucketClient) loadHead(ctx context.Context) (head, *twin.Pair, error) {
	h, p, err := twin.Read(ctx, c.Store, keyHead, c.headFormat())
	if err != nil && p != nil {
		h, err = c.deriveHead(ctx, err)
	}
	return h, p, err
}

// pollHead is loadHead with a single request while the primary is as expected.
func (c *bucketClient) pollHead(ctx context.Context, expected func(head) bool) (head, error) {
	h, err := readOne(ctx, c, keyHead, c.headFormat())
	if err == nil && !expected(h) || fsapi.IsDamage(err) {
		h, _, err = c.loadHead(ctx)
	}
	return h, err
}

// deriveHead reconstructs a head, with a zero salt, from the newest manifest and journal objects. That manifest is valid even
// if it was never committed (B5 in doc.go). It returns lost, the error of reading the head, if there are no such objects.
func (c *bucketClient) deriveHead(ctx context.Context, lost error) (head, error) {
	h := head{replayFrom: 1}
	manifests, err := twin.List(ctx, c.Store, prefixManifest, "")
	if err != nil {
		return h, err
	}
	for _, key := range slices.Sorted(maps.Keys(manifests)) {
		if ref, ok := parseRef(key); ok {
			h.manifest, h.epoch = ref, ref.epoch
		}
	}
	m, _, err := c.loadManifest(ctx, h)
	if err != nil {
		return h, err
	}
	h.replayFrom = m.replayFrom
	listed, err := c.listJournal(ctx, h.replayFrom)
	if err != nil {
		return h, err
	}
	for _, n := range listed[max(0, len(listed)-maxInFlight):] { // the very last may be a fenced writer's
		rec, _, err := c.readJournal(ctx, n)
		if err != nil {
			return h, err
		}
		h.epoch = max(h.epoch, rec.epoch)
	}
	if h.epoch == 0 {
		return h, lost
	}
	return h, nil
}

// takeHead starts a new writer epoch with a compare-and-swap of the head, the bucket's root object (B1).
func (s *store) takeHead(ctx context.Context) error {
	for range maxLostPuts {
		old, p, err := s.remote.loadHead(ctx)
		switch {
		case errors.Is(err, fsapi.NotExist):
			old = head{replayFrom: 1}
		case err != nil:
			return err
		}
		next := head{epoch: old.epoch + 1, writerName: s.opts.WriterName, manifest: old.manifest, replayFrom: old.replayFrom}
		s.chain.head, s.chain.pendingHead = old, s.newHeadPut(next)
		won, err := s.resolveHeadPut(ctx)
		if won && old.epoch > 0 {
			s.noteRepairs(p.Faults)
		}
		if err != nil || won {
			s.journal.epoch = next.epoch
			return err
		}
		// Lost a race with another writer: reread the head and retry.
	}
	return s.remote.errContended(keyHead)
}

// newHeadPut seals h with a fresh salt.
func (s *store) newHeadPut(h head) *conditionalPut {
	h.salt = s.remote.newSalt()
	copy(h.salt[:], dirTag(&s.opts))
	body := seal(s.remote.key, header{kind: kindHead, epoch: h.epoch, salt: h.salt}, h.encode())
	return &conditionalPut{key: keyHead, body: body, head: h}
}

// resolveHeadPut repeats chain.pendingHead until it has won or lost. After an error the outcome is unknown, and the
// write stays pending. REQUIRES: manifestChain.mu held.
func (s *store) resolveHeadPut(ctx context.Context) (won bool, err error) {
	a := s.chain.pendingHead
	err = s.remote.retry(ctx, func(ctx context.Context) (err error) {
		won, err = s.swapHead(ctx, a)
		return err
	})
	if err != nil {
		return false, err
	}
	s.chain.pendingHead = nil
	if !won {
		return false, nil
	}
	s.recordOwnership()
	s.chain.head = a.head
	if a.manifest != nil {
		s.chain.current = *a.manifest
		s.journal.pruneFences(a.manifest.replayFrom)
	}
	return true, nil
}

// swapHead replaces chain.head in both copies. It compares salts and not versions, which damage and repairs change too.
// REQUIRES: manifestChain.mu held.
func (s *store) swapHead(ctx context.Context, put *conditionalPut) (won bool, err error) {
	for range maxLostPuts {
		now, p, err := twin.Read(ctx, s.remote.Store, keyHead, s.remote.headFormat())
		if p == nil {
			return false, err
		}
		if now.salt != s.chain.head.salt && now.salt != put.head.salt {
			return false, nil
		}
		if err := p.Write(ctx, put.body); !errors.Is(err, fsapi.Precondition) {
			return err == nil, err
		}
	}
	return false, s.remote.errContended(keyHead)
}
