package bucket

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// statConcurrency limits the concurrent Stat requests of DeleteMany.
const statConcurrency = 16

// mayDelete checks that the bucket still belongs to this store, and still is this drive. A bucket
// that was emptied and made a drive again has the same owner, and its blobs have the same names.
func (d *Drive) mayDelete(ctx context.Context, verb, name string) error {
	if err := d.claimToDelete(ctx); err != nil {
		return d.fail(err, verb, name)
	}
	if err := d.verifyOwner(ctx, 0, verb, name); err != nil || d.claimed == nil {
		return err
	}
	found, err := ReadIdentity(ctx, d.store)
	switch {
	case errors.Is(err, fsapi.NotExist): // callers would take that kind for a blob that is gone
		err = fsapi.Errorf(fsapi.NoDevice, "%s no longer holds a drive", d.info.Where)
	case err == nil && found.ID != d.info.ID:
		err = fsapi.Errorf(fsapi.NoDevice, "%s holds drive %s now, not %s: 'strake drive remove' forgets the old one", d.info.Where, found.ID, d.info.ID)
	}
	return d.fail(err, verb, name)
}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	if err := d.checkWrite(ctx, "delete", name); err != nil {
		return err
	}
	if err := d.mayDelete(ctx, "delete", name); err != nil {
		return err
	}
	o, err := d.store.Stat(ctx, name)
	if err == nil || fsapi.IsDamage(err) && !errors.Is(err, fsapi.NotExist) { // a damaged object may have no size
		err = d.usage.invalidateSaved(ctx)
	}
	if err == nil {
		err = d.store.Delete(ctx, name)
	}
	if err != nil {
		return d.fail(err, "delete", name)
	}
	d.usage.Add(name, -o.Size)
	d.cap.forget()
	return nil
}

// DeleteMany implements drive.BatchDeleter. It deletes in batches, after fetching each blob's size for the
// usage count. Those requests cost very little.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := d.checkWrite(ctx, "delete", name); err != nil {
			return err
		}
	}
	if err := d.checkOpen(ctx, "delete", ""); err != nil || len(names) == 0 {
		return err
	}
	if err := d.mayDelete(ctx, "delete many, of which the first is", names[0]); err != nil {
		return err
	}
	distinct := unique(names)
	sizes, err := d.sizes(ctx, distinct)
	if err == nil {
		err = d.usage.invalidateSaved(ctx)
	}
	if err == nil {
		err = d.store.Delete(ctx, names...)
	}
	if err != nil {
		d.usage.Forget()
		return d.fail(err, "delete many, of which the first is", names[0])
	}
	for i, name := range distinct {
		d.usage.Add(name, -sizes[i])
	}
	d.cap.forget()
	return nil
}

func unique(names []string) (distinct []string) {
	seen := map[string]bool{}
	for _, name := range names {
		if !seen[name] {
			seen[name] = true
			distinct = append(distinct, name)
		}
	}
	return distinct
}

// sizes returns the size of each blob, or 0 if it is missing.
func (d *Drive) sizes(ctx context.Context, names []string) ([]int64, error) {
	var next atomic.Int64
	sizes := make([]int64, len(names))
	errs := make([]error, statConcurrency)
	var wg sync.WaitGroup
	for i := range statConcurrency {
		wg.Go(func() {
			for n := next.Add(1); n <= int64(len(names)); n = next.Add(1) {
				o, err := d.store.Stat(ctx, names[n-1])
				if err != nil && !fsapi.IsDamage(err) {
					errs[i] = err
					return
				}
				sizes[n-1] = o.Size
			}
		})
	}
	wg.Wait()
	return sizes, errors.Join(errs...)
}
