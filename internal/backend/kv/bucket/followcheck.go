package bucket

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// HasTwins reports whether the bucket has second copies at all. Releases before format 14 wrote none.
func (f *Follower) HasTwins(ctx context.Context) (found bool, err error) {
	err = f.s.remote.List(ctx, twin.Prefix, "", func(object.Object) error { found = true; return io.EOF })
	return found, err
}

// CheckObjects is like Engine.CheckObjects. It does not report a copy that a running writer may be about to write, or that a crash has
// kept it from writing. With repair it rewrites the copies that Open would, and does not disturb a writer: all objects but the head are
// immutable, and the head is written conditionally, or with a lease not at all. It returns fsapi.Busy if checkpoints keep replacing the
// objects.
func (f *Follower) CheckObjects(ctx context.Context, deep, repair bool) ([]twin.Damage, error) {
	c := f.s.remote
	for range maxBuildAttempts {
		h, pair, err := c.loadHead(ctx)
		if err != nil {
			return nil, err
		}
		found, err := f.damageAt(ctx, h, deep, repair)
		if err != nil || len(found) > 0 {
			now, _, headErr := c.loadHead(ctx)
			if headErr == nil && now.manifest != h.manifest { // the writer may have collected its garbage
				continue
			}
		}
		return append(f.checkPair(ctx, pair, repair && f.s.opts.Lease == nil), found...), err
	}
	return nil, fsapi.Errorf(fsapi.Busy, "kv: %s: checkpoints come faster than they can be checked", c.Info().URL)
}

// checkPair is twin.Pair.Check, except that an outdated copy counts as being written. p may be nil.
func (f *Follower) checkPair(ctx context.Context, p *twin.Pair, repair bool) []twin.Damage {
	if p == nil || errors.Is(errors.Join(p.Faults[:]...), fsapi.Stale) {
		return nil
	}
	p.Unconditional = f.s.opts.Lease != nil
	return p.Check(ctx, repair)
}

// damageAt checks the manifest, the tables and the journal of a head.
func (f *Follower) damageAt(ctx context.Context, h head, deep, repair bool) ([]twin.Damage, error) {
	c := f.s.remote
	m, pair, err := c.loadManifest(ctx, h)
	if err != nil {
		return nil, err
	}
	found := f.checkPair(ctx, pair, repair)
	listed, err := twin.List(ctx, c.Store, prefixTable, "")
	if err != nil {
		return found, err
	}
	err = f.s.verifyTables(ctx, m.tables, listed, deep, func(t *remoteTable, faults [2]error) {
		wrongSize := listed[t.ref.tableKey()] != [2]int64{sealedSize(t.size), sealedSize(t.size)}
		repaired := repair && wrongSize && t.repair(ctx, faults) == nil
		for _, err := range faults {
			if err != nil {
				found = append(found, twin.Damage{Err: err, Repaired: repaired})
			}
		}
	})
	if err != nil {
		return found, err
	}
	numbers, err := c.listJournal(ctx, h.replayFrom)
	if err != nil || len(numbers) == 0 {
		return found, err
	}
	err = c.scanJournal(ctx, &journalScan{next: h.replayFrom, read: c.readJournal, listedOnly: true, visit: func(rec journalRecord) error {
		faults := errors.Join(rec.faults[:]...)
		if faults == nil {
			return nil
		}
		if errors.Is(faults, fsapi.NotExist) {
			if stored, err := c.provesStored(ctx, numbers[len(numbers)-1], rec.number); err != nil || !stored {
				return err
			}
		}
		_, pair, err := c.readJournalPair(ctx, rec.number)
		found = append(found, f.checkPair(ctx, pair, repair)...)
		return err
	}})
	return found, err
}
