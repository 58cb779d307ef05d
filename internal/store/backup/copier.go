package backup

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/store/datadir"
)

// copier keeps copies of the metadata and the keyring where the loss of the machine does not reach them.
type copier interface {
	Run(ctx context.Context) error
	Flush(ctx context.Context) error
	ReplaceLog(ctx context.Context) error
	Status() checkpoint.Status
	// RequestNewEpoch starts a new history: a copy of the store has used a drive.
	RequestNewEpoch(why string)
	// Close releases what Run and Flush have left behind. Call it after both have returned.
	Close()
}

// noCopies is the copier of a read-only store: the existing copies stay as they are.
type noCopies struct{ status func() checkpoint.Status }

func (noCopies) Run(context.Context) error        { return nil }
func (noCopies) Flush(context.Context) error      { return nil }
func (noCopies) ReplaceLog(context.Context) error { return nil }
func (c noCopies) Status() checkpoint.Status      { return c.status() }
func (noCopies) RequestNewEpoch(string)           {}
func (noCopies) Close()                           {}

// sharedCopies is the copier of a store whose metadata is in a bucket or in TiKV. The engine does the
// work, has only one history, and is closed with the store.
type sharedCopies struct{ engine datadir.SharedEngine }

func (sharedCopies) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (s sharedCopies) Flush(ctx context.Context) error      { return s.engine.Sync(ctx) }
func (s sharedCopies) ReplaceLog(ctx context.Context) error { return s.engine.Checkpoint(ctx) }
func (sharedCopies) RequestNewEpoch(string)                 {}
func (sharedCopies) Close()                                 {}

func (s sharedCopies) Status() checkpoint.Status {
	return checkpoint.Status{Seq: s.engine.DurableSeq(), HasBase: true, Err: s.engine.Outage()}
}

// bucketAndPlaces is the copier of a shared engine that has backup places as well.
type bucketAndPlaces struct {
	bucket sharedCopies
	places *checkpoint.Shipper
}

func (b *bucketAndPlaces) Run(ctx context.Context) error {
	var both sync.WaitGroup
	var errs [2]error
	both.Go(func() { errs[0] = b.bucket.Run(ctx) })
	both.Go(func() { errs[1] = b.places.Run(ctx) })
	both.Wait()
	return errors.Join(errs[:]...)
}

func (b *bucketAndPlaces) Flush(ctx context.Context) error {
	return errors.Join(b.bucket.Flush(ctx), b.places.Flush(ctx))
}

func (b *bucketAndPlaces) ReplaceLog(ctx context.Context) error {
	return errors.Join(b.bucket.ReplaceLog(ctx), b.places.ReplaceLog(ctx))
}

func (b *bucketAndPlaces) RequestNewEpoch(why string) { b.places.RequestNewEpoch(why) }

func (b *bucketAndPlaces) Close() { b.places.Close() }

// Status is that of the places, with the bucket's error.
func (b *bucketAndPlaces) Status() checkpoint.Status {
	st := b.places.Status()
	st.Err = errors.Join(b.bucket.Status().Err, st.Err)
	return st
}
