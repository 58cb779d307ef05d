package remote

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// verifyStable follows each read. It returns vfs.ErrChanged if a vfs.OpenStable handle may have read other content than
// it opened (D23). That costs a call only if the server does not check it: an earlier release ignores the flag, and a
// handle reopened after a failover refers to the content at that time.
func (f *file) verifyStable(ctx context.Context) error {
	if f.flags&vfs.OpenStable == 0 || f.stableAtServer.Load() || f.inode.ino >= fsapi.FirstVirtualIno {
		return nil
	}
	var now message.Attr
	if err := f.fs.call(ctx, message.OpFileAttr, &message.Range{Handle: f.handle}, &now); err != nil {
		return err
	}
	if !vfs.SameContent(&now.Attr, &f.openAttr) {
		return vfs.ErrChanged
	}
	return nil
}
