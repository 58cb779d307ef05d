package upkeep

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A metadata backup from before an extent swap refers to the old chunks, and cannot restore the file once they are deleted.
// Options.Delay normally gives the backups time to catch up. An operation that skips the delay must update them first.

// shipMetadata brings all copies of the metadata up to date.
func (u *defragmenter) shipMetadata(ctx context.Context) error {
	if u.o.Defrag.Ship == nil {
		return nil
	}
	last := u.unshipped.Load()
	if err := u.o.Defrag.Ship(ctx); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "a copy of the metadata cannot be brought up to date ('strake status' names it)")
	}
	u.unshipped.CompareAndSwap(last, nil)
	return nil
}

// noteSwap notes a swap that may have been committed.
func (u *defragmenter) noteSwap() {
	now := u.o.Clock.Now()
	u.unshipped.Store(&now)
}

// shipRecentSwaps ensures that every metadata copy has the swaps that are younger than Options.Delay.
func (u *defragmenter) shipRecentSwaps(ctx context.Context) error {
	if last := u.unshipped.Load(); last == nil || u.o.Clock.Now().Sub(*last) >= u.o.Delay {
		return nil
	}
	err := u.shipMetadata(ctx)
	return fsapi.Wrap(fsapi.KindOf(err), err, "files were just defragmented, and their old data stays for gc.delay")
}

// checkShippable fails a manual pass if the metadata copies cannot be updated, because the space could not be freed at
// once. It tries once per pass.
func (p *defragPass) checkShippable(ctx context.Context) error {
	if p.manual && !p.shipped {
		p.shipped, p.shipErr = true, p.shipMetadata(ctx)
	}
	return p.shipErr
}
