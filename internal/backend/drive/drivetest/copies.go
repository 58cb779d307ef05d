package drivetest

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// OpenAs opens the drive under test, always for the same store, even if other instances have it open.
//
// incarnation identifies this opening of the store; it is zero for a release that has no incarnations. Before
// the drive writes it to its owner record, it calls beforeClaim with the incarnation that it found there. An
// error from beforeClaim makes the open fail.
type OpenAs func(incarnation [16]byte, takeOver bool, beforeClaim func(ctx context.Context, found [16]byte) error) (drive.Drive, error)

// Copies tests a drive that is opened by two copies of one store, such as a cloned machine and its original.
// Only a copy that knows the drive's latest incarnation may open it, and a copy that still has it open must
// stop changing it once the other has claimed it.
//
// The drive must be unclaimed. advanceClock moves its clock forward by ten minutes.
func Copies(t *testing.T, open OpenAs, advanceClock func()) {
	t.Helper()
	ctx := t.Context()
	counter := byte(0)
	original := &storeCopy{t: t, open: open, counter: &counter}

	// Start with a drive that was written by a release without incarnations.
	d, err := open([16]byte{}, false, func(context.Context, [16]byte) error { return nil })
	must(t, err)
	must(t, Put(ctx, d, "old", nil, 0, 1))
	must(t, d.Close())

	// The store records a new incarnation in its metadata, then on the drive. It must still own the drive after a
	// crash between these steps, or after both.
	original.crash = true
	if _, err := original.tryOpen(false); !errors.Is(err, errCrash) {
		t.Fatalf("opened in spite of a crash: %v", err)
	}
	original.crash = false
	for range 3 {
		must(t, original.mustOpen(false).Close())
	}

	// A copy becomes stale as soon as the original opens the drive again.
	clone := *original
	d = original.mustOpen(false)
	if _, err := clone.tryOpen(false); !errors.Is(err, errCopy) {
		t.Fatalf("a stale copy was not refused: %v", err)
	}
	must(t, Put(ctx, d, "beside", nil, 0, 1)) // the refused open has not disturbed the original
	advanceClock()
	must(t, d.Replace(ctx, "first", nil))
	clone = *original // a fresh copy, taken while the original is running
	cloneDrive := clone.mustOpen(false)
	err = d.Delete(ctx, "old")
	if !errors.Is(err, fsapi.NoDevice) || !errors.Is(err, fsapi.CodeTakenByClone) {
		t.Errorf("delete where a copy has opened the drive: %v", err)
	}
	must(t, d.Close())
	for range 2 {
		if _, err := original.tryOpen(false); !errors.Is(err, errCopy) {
			t.Errorf("opened again: %v", err)
		}
	}
	must(t, cloneDrive.Replace(ctx, "second", nil)) // the refused opens have not disturbed the copy
	must(t, cloneDrive.Close())

	// With an explicit takeover, either copy can take the drive from the other.
	must(t, original.mustOpen(true).Close())
	if _, err := clone.tryOpen(false); !errors.Is(err, errCopy) {
		t.Errorf("the copy opened it again: %v", err)
	}
	TakenOver(t, fsapi.CodeTakenByClone,
		func() drive.Drive { return original.mustOpen(true) },
		func() { must(t, clone.mustOpen(true).Close()) },
		advanceClock)
}

var (
	errCrash = errors.New("crash")
	errCopy  = fsapi.Errorf(fsapi.Busy, "another copy of this store")
)

// storeCopy simulates one copy of a store. Its metadata holds the previous and the current incarnation of the
// drive, and it accepts either, because a crash may have kept the current one from reaching the drive.
type storeCopy struct {
	t                 *testing.T
	open              OpenAs
	counter           *byte // the last incarnation issued; shared by all copies
	previous, current [16]byte
	crash             bool // fail after updating the metadata, before the drive is claimed
}

func (c *storeCopy) tryOpen(takeOver bool) (drive.Drive, error) {
	*c.counter++
	incarnation := [16]byte{*c.counter}
	return c.open(incarnation, takeOver, func(_ context.Context, found [16]byte) error {
		if !takeOver && found != c.previous && found != c.current {
			return errCopy
		}
		c.previous, c.current = found, incarnation
		if c.crash {
			return errCrash
		}
		return nil
	})
}

func (c *storeCopy) mustOpen(takeOver bool) drive.Drive {
	c.t.Helper()
	d, err := c.tryOpen(takeOver)
	must(c.t, err)
	return d
}
