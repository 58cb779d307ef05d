package upkeep

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A metadata backup from before an extent swap refers to the old chunks, and cannot restore the file once they are deleted.
// Options.DeleteDelay normally gives the backups time to catch up. An operation that skips the delay must update them first.

// backUpMetadata brings all copies of the metadata up to date.
func (d *defragmenter) backUpMetadata(ctx context.Context) error {
	if d.o.Defrag.BackUpMetadata == nil {
		return nil
	}
	last := d.swapAwaitingBackup.Load()
	if err := d.o.Defrag.BackUpMetadata(ctx); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "a copy of the metadata cannot be brought up to date ('strake status' names it)")
	}
	d.swapAwaitingBackup.CompareAndSwap(last, nil)
	return nil
}

// noteSwap notes a swap that may have been committed.
func (d *defragmenter) noteSwap() {
	now := d.o.Clock.Now()
	d.swapAwaitingBackup.Store(&now)
}

// backUpRecentSwaps ensures that every metadata copy has the swaps that are younger than Options.DeleteDelay.
func (d *defragmenter) backUpRecentSwaps(ctx context.Context) error {
	if last := d.swapAwaitingBackup.Load(); last == nil || d.o.Clock.Now().Sub(*last) >= d.o.DeleteDelay {
		return nil
	}
	err := d.backUpMetadata(ctx)
	return fsapi.Wrap(fsapi.KindOf(err), err, "files were just defragmented, and their old data stays for gc.delay")
}

// checkBackups fails a manual pass if the metadata copies cannot be updated, because the space could not be freed at
// once. It tries once per pass.
func (p *defragPass) checkBackups(ctx context.Context) error {
	if p.manual && !p.backupTried {
		p.backupTried, p.backupErr = true, p.backUpMetadata(ctx)
	}
	return p.backupErr
}
