package remote

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

var (
	_ vfs.Combiner   = (*FS)(nil)
	_ vfs.Arriver    = (*FS)(nil)
	_ vfs.LinkLister = (*FS)(nil)
)

// Arrive implements vfs.Arriver. From then on the server calls Options.Yield when a client arrives at another node.
func (fs *FS) Arrive(ctx context.Context, a vfs.Arrival) (vfs.Admission, error) {
	if fs.o.Yield == nil {
		return vfs.Admission{}, nil
	}
	fs.hasRoamingClients.Store(true)
	var m message.Admitted
	err := fs.call(ctx, message.OpArrive, &message.Arrive{Arrival: a}, &m)
	if errors.Is(err, fsapi.NotSupported) { // a metadata group that is not upgraded yet
		return vfs.Admission{}, nil
	}
	return m.Admission, err
}

// onArrivalNotice finishes this node's changes for a client that has switched to another node, and then acknowledges
// the notice.
func onArrivalNotice(fs *FS, head []byte) {
	var m message.Arrive
	if fs.o.Yield == nil || message.Unmarshal(head, &m) != nil {
		return
	}
	fs.running.Go(func() {
		shared, err := fs.o.Yield(fs.ctx, m.Arrival)
		if err != nil {
			return // the FS is closed
		}
		acknowledgeNotice(fs, &message.Ack{NoticeID: m.NoticeID, MultiConnElsewhere: shared})
	})
}

func acknowledgeNotice(fs *FS, m *message.Ack) {
	if l, err := fs.awaitLink(fs.ctx, nil, nil); err == nil { // the notice may come before the link is published
		_ = l.control.Notify(message.NoticeAck, message.Marshal(m)) // else the server asks again
	}
}

// HardLinks implements vfs.LinkLister.
func (fs *FS) HardLinks(ctx context.Context, ino fsapi.Ino) ([]vfs.HardLink, error) {
	var m message.HardLinks
	err := fs.call(ctx, message.OpHardLinks, &message.Inode{Ino: ino}, &m)
	return m.List, err
}

// CachedResult implements vfs.FS.
func (fs *FS) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	if r.ID == "" {
		return fsapi.Attr{}, vfs.ErrNotExecuted
	}
	var a message.Attr
	err := fs.call(ctx, message.OpCachedResult, &message.CachedResult{Request: message.EncodeRequestID(r)}, &a)
	if k := fsapi.KindOf(err); k == fsapi.Precondition || k == fsapi.NotSupported {
		err = vfs.ErrNotExecuted
	}
	return a.Attr, err
}
