package upkeep

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A copy of the metadata from before a swap refers to the old chunks, and cannot restore the file
// once they are deleted. Options.Delay gives the copies time to follow. Whatever leaves out the delay
// brings them up to date instead.

// ship brings all copies of the metadata up to date.
func (u *defragmenter) ship(ctx context.Context) error {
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

// swapped notes a swap that may have been committed.
func (u *defragmenter) swapped() {
	now := u.o.Clock.Now()
	u.unshipped.Store(&now)
}

// mayDeleteNow is nil if no copy of the metadata lacks a swap that is younger than the delay.
func (u *defragmenter) mayDeleteNow(ctx context.Context) error {
	if last := u.unshipped.Load(); last == nil || u.o.Clock.Now().Sub(*last) >= u.o.Delay {
		return nil
	}
	err := u.ship(ctx)
	return fsapi.Wrap(fsapi.KindOf(err), err, "files were just defragmented, and their old data stays for gc.delay")
}

// mayRewrite is nil unless somebody asked for the pass, and the copies of the metadata do not
// follow: the space could not be given back at once. It asks once.
func (p *defragPass) mayRewrite(ctx context.Context) error {
	if p.now && !p.shipped {
		p.shipped, p.shipErr = true, p.ship(ctx)
	}
	return p.shipErr
}
