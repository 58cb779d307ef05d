package remote

import "github.com/strakefs/strake/internal/vfs/message"

// onWriteBackNotice runs Options.WriteBack in the background, and acknowledges the notice. The server itself collects
// the writes that this defers or stages.
func (fs *FS) onWriteBackNotice(head []byte) {
	var m message.WriteBack
	if fs.o.WriteBack == nil || message.Unmarshal(head, &m) != nil {
		return
	}
	fs.running.Go(func() {
		err := fs.o.WriteBack(fs.ctx)
		if err != nil && fs.ctx.Err() == nil {
			fs.o.Log.Warn("a snapshot may lack the latest changes of open files", "err", err)
		}
		acknowledgeNotice(fs, &message.Ack{NoticeID: m.NoticeID, Incomplete: err != nil})
	})
}
