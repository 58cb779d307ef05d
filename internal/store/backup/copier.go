package backup

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/core/clock"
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

// sharedCopies is the copier of a store whose metadata is in a bucket or in TiKV. The engine keeps the first copy, and is closed
// with the store. The shipper is used only while there is a drive or backup place for a further one, so a store that has only its
// bucket pays nothing for it.
type sharedCopies struct {
	engine    datadir.SharedEngine
	shipper   *checkpoint.Shipper
	hasPlaces func() bool
	clock     clock.Clock
}

// placesPoll is how often sharedCopies looks whether the first place has come, or the last has gone.
const placesPoll = 2 * time.Second

func (s *sharedCopies) Run(ctx context.Context) error {
	for s.awaitPlaces(ctx, true) {
		shipping, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- s.shipper.Run(shipping) }()
		s.awaitPlaces(ctx, false)
		stop()
		if err := <-ended; err != nil {
			return err
		}
	}
	return nil
}

// awaitPlaces waits until hasPlaces returns want. It returns false if ctx has ended.
func (s *sharedCopies) awaitPlaces(ctx context.Context, want bool) bool {
	for ctx.Err() == nil && s.hasPlaces() != want {
		_ = clock.Sleep(ctx, clock.Aligned(s.clock), placesPoll)
	}
	return ctx.Err() == nil
}

// Flush leaves the places alone if the engine fails: another server may have taken over, and they take only durable batches.
func (s *sharedCopies) Flush(ctx context.Context) error {
	if err := s.engine.Sync(ctx); err != nil || !s.hasPlaces() {
		return err
	}
	return s.shipper.Flush(ctx)
}

func (s *sharedCopies) ReplaceLog(ctx context.Context) error {
	if err := s.engine.Checkpoint(ctx); err != nil || !s.hasPlaces() {
		return err
	}
	return s.shipper.ReplaceLog(ctx)
}

func (s *sharedCopies) RequestNewEpoch(why string) { s.shipper.RequestNewEpoch(why) }

func (s *sharedCopies) Close() { s.shipper.Close() }

// Status is that of the places, or of the engine if there are none. It includes the engine's error.
func (s *sharedCopies) Status() checkpoint.Status {
	if !s.hasPlaces() {
		return checkpoint.Status{Seq: s.engine.DurableSeq(), HasBase: true, Err: s.engine.Outage()}
	}
	st := s.shipper.Status()
	st.Err = errors.Join(s.engine.Outage(), st.Err)
	return st
}
