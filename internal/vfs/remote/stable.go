package remote

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// verifyStable follows each read. It fails with vfs.ErrChanged if a handle of vfs.OpenStable may have read other
// content than it opened. That takes a call only where the server does not see to it: one of an earlier release
// ignores the flag, and after a failover the handle is to whatever the file held then.
func (f *file) verifyStable(ctx context.Context) error {
	if f.flags&vfs.OpenStable == 0 || f.stableAtServer.Load() || f.i.ino >= fsapi.VirtualIno {
		return nil
	}
	var now message.Attr
	if err := f.fs.ask(ctx, message.OpFileAttr, &message.Range{Handle: f.handle}, &now); err != nil {
		return err
	}
	if !vfs.SameContent(&now.Attr, &f.first) {
		return vfs.ErrChanged
	}
	return nil
}
