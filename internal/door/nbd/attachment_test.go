package nbd

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
	"github.com/strakefs/strake/internal/vfs/model"
)

// lossy is a volume that reports a loss to one Sync.
type lossy struct {
	gated
	lost atomic.Bool
}

type lossyFile struct {
	vfs.File
	fs *lossy
}

func (fs *lossy) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := fs.gated.Open(ctx, c, ino, flags)
	return lossyFile{f, fs}, err
}

func (f lossyFile) Sync(ctx context.Context, dataOnly bool) error {
	if f.fs.lost.Swap(false) {
		runtime.Gosched() // lets a concurrent Sync return first
		return fsapi.Lost
	}
	return f.File.Sync(ctx, dataOnly)
}

// A connection's record outlasts it unless the client has left, and knows of all losses.
func TestRecordAfterDisconnect(t *testing.T) {
	for name, c := range map[string]struct {
		lost          bool
		end           func(*peer)
		wantOp        disk.Op
		wantUnflushed bool
	}{
		"closed":                     {false, func(*peer) {}, disk.OpDetach, false},
		"broken within a request":    {false, func(p *peer) { p.say([]byte{0x25}) }, disk.OpSet, false},
		"closed after a loss":        {true, func(*peer) {}, disk.OpSet, true},
		"closed after a later flush": {true, func(p *peer) { p.do(nbd.CmdFlush, 0, 0, 0, nil) }, disk.OpSet, true},
		"disconnected after a loss":  {true, func(p *peer) { p.send(nbd.CmdDisc, 0, 0, 0, nil) }, disk.OpDetach, false},
	} {
		fs := &lossy{gated: gated{FS: model.New(model.Options{})}}
		r := newRigOf(t, nil, fs)
		p := r.attach("disk", false)
		p.do(nbd.CmdWrite, 0, 0, 1, []byte{1})
		fs.lost.Store(c.lost)
		if failed := p.do(nbd.CmdFlush, 0, 0, 0, nil).err != 0; failed != c.lost {
			t.Errorf("%s: the flush failed: %v", name, failed)
		}
		c.end(p)
		r.ok(p.Conn.(*net.UnixConn).CloseWrite())
		p.ended()

		_, a, err := find(t.Context(), fs, "disk")
		r.ok(err)
		value, err := fs.Getxattr(t.Context(), cred, a.Ino, disk.UpdateXattr) // the model stores it like any other
		r.ok(err)
		var last disk.Update
		r.ok(json.Unmarshal(value, &last))
		if last.Op != c.wantOp || last.Attachment.Unflushed != c.wantUnflushed {
			t.Errorf("%s: the last update is %+v", name, last)
		}
	}
}

// Of concurrent flushes after a loss, the first reply is the error: the connection may break before the second.
func TestNoFlushOvertakesTheError(t *testing.T) {
	const flushes = 8
	fs := &lossy{gated: gated{FS: model.New(model.Options{})}}
	p := newRigOf(t, nil, fs).attach("disk", false)
	flush := nbd.Request{Command: nbd.CmdFlush}
	for range 100 {
		p.do(nbd.CmdWrite, 0, 0, 1, []byte{1})
		fs.lost.Store(true)
		p.say(bytes.Repeat(flush.Append(nil), flushes))
		replies := p.read(flushes * nbd.SimpleSize)
		if _, e, err := nbd.ParseSimple(replies[:nbd.SimpleSize]); e != nbd.EIO || err != nil {
			t.Fatalf("the first reply is %d, %v", e, err)
		}
	}
}
