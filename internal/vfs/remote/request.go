package remote

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// requestOf is the context's vfs.Request, for a message.
func requestOf(ctx context.Context) message.Request { return message.RequestOf(vfs.RequestOf(ctx)) }

// replay answers a call with vfs.Request.Replay. The call itself is not sent, as a server of an earlier release would carry it out.
func replay(ctx context.Context, fs *FS) (fsapi.Attr, error) {
	var a message.Attr
	err := fs.call(ctx, message.OpReplay, &message.Replay{Request: requestOf(ctx)}, &a)
	if k := fsapi.KindOf(err); k == fsapi.Precondition || k == fsapi.NotSupported {
		err = vfs.ErrNotExecuted
	}
	return a.Attr, err
}

// replayOnly is replay for a call without a result.
func replayOnly(ctx context.Context, fs *FS) error {
	_, err := replay(ctx, fs)
	return err
}
