package bucket

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// HasTwins reports whether the bucket has second copies at all. Releases before format 14 wrote none.
func (f *Follower) HasTwins(ctx context.Context) (found bool, err error) {
	err = f.s.remote.List(ctx, twin.Prefix, "", func(object.Object) error { found = true; return io.EOF })
	return found, err
}

// CheckObjects is like Engine.CheckObjects, but repairs nothing. It does not report a copy that a running writer may be about
// to write, or that a crash has kept it from writing. It returns fsapi.Busy if checkpoints keep replacing the objects.
func (f *Follower) CheckObjects(ctx context.Context, deep bool) ([]twin.Damage, error) {
	c := f.s.remote
	for range maxBuildAttempts {
		h, pair, err := c.loadHead(ctx)
		if err != nil {
			return nil, err
		}
		faults, err := f.faultsAt(ctx, h, deep)
		if err != nil || errors.Join(faults...) != nil {
			now, _, headErr := c.loadHead(ctx)
			if headErr == nil && now.manifest != h.manifest { // the writer may have collected its garbage
				continue
			}
		}
		var found []twin.Damage
		for _, fault := range slices.Concat(pair.Faults[:], faults) {
			if fault != nil && !errors.Is(fault, fsapi.Stale) {
				found = append(found, twin.Damage{Err: fault})
			}
		}
		return found, err
	}
	return nil, fsapi.Errorf(fsapi.Busy, "kv: %s: checkpoints come faster than they can be checked", c.Info().URL)
}

// faultsAt returns the faults of the manifest, the tables and the journal of a head. Some may be nil.
func (f *Follower) faultsAt(ctx context.Context, h head, deep bool) (faults []error, err error) {
	c := f.s.remote
	m, pair, err := c.loadManifest(ctx, h)
	if err != nil {
		return nil, err
	}
	if pair != nil {
		faults = append(faults, pair.Faults[:]...)
	}
	listed, err := twin.List(ctx, c.Store, prefixTable, "")
	if err != nil {
		return faults, err
	}
	err = f.s.verifyTables(ctx, m.tables, listed, deep, func(_ *remoteTable, of [2]error) { faults = append(faults, of[:]...) })
	if err != nil {
		return faults, err
	}
	numbers, err := c.listJournal(ctx, h.replayFrom)
	if err != nil || len(numbers) == 0 {
		return faults, err
	}
	err = c.scanJournal(ctx, &journalScan{next: h.replayFrom, read: c.readJournal, listedOnly: true, visit: func(rec journalRecord) error {
		if errors.Is(errors.Join(rec.faults[:]...), fsapi.NotExist) {
			if stored, err := c.provesStored(ctx, numbers[len(numbers)-1], rec.number); err != nil || !stored {
				return err
			}
		}
		faults = append(faults, rec.faults[:]...)
		return nil
	}})
	return faults, err
}
