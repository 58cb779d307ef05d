package relay

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Options of Serve. Pool, Dial and Silence must be set.
type Options struct {
	Pool *rpc.Pool
	// Dial connects to the leader.
	Dial func(ctx context.Context) (net.Conn, error)
	// Open gives what reads the extents of an answer from the drives; nil: the leader sends all bytes. So it does after an error,
	// also of reading.
	Open func(ctx context.Context, at *vfs.Layout) (Reader, error)
	// Ahead bounds the bytes that are loaded ahead of a sequential reader.
	Ahead int64
	// Staging keeps large writes until the leader has them stored; nil: all goes to the leader. Node is this
	// machine's number. From HoldLeast bytes on a write counts as large.
	Staging   *StagingBuffer
	Node      uint32
	HoldLeast int
	// Silence is after how long without a word the leader counts as gone: another may have taken its place.
	Silence time.Duration
}

// Reader reads from drives: blob.Store. Safe for concurrent use.
type Reader interface {
	Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int
	ReadExtent(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, off int64, p []byte) error
}

// Serve carries the connection of a mount, which it owns, until either end is gone. An error says why there is no
// connection to the leader.
func Serve(ctx context.Context, mount net.Conn, o Options) error {
	leader, err := o.Dial(ctx)
	if err != nil {
		_ = mount.Close()
		return err
	}
	r := &relay{o: o}
	begun := make(chan struct{}) // the mount has its welcome, which comes first
	srv, _, err := rpc.Accept(mount, rpc.Versions{Min: message.MinVersion, Max: message.Version}, o.Pool, func(s *rpc.Server, hello []byte) (rpc.Handler, []byte, error) {
		c, welcome, err := rpc.Connect(ctx, leader, rpc.Versions{Min: message.MinVersion, Max: message.Version}, hello, func(op uint16, head []byte) {
			<-begun
			_ = s.Notify(op, head) // an error ends the connection
		})
		var q message.Hello
		r.mount = s
		if r.leader = c; err == nil && message.Unmarshal(hello, &q) == nil && !q.Bulk {
			c.SetIdleTimeout(o.Silence)
		}
		if w := (message.Welcome{}); message.Unmarshal(welcome, &w) == nil && w.Forwarded {
			r.older.Store(true)
			r.sends.Store(true)
		}
		return r, welcome, err
	})
	close(begun)
	if err != nil {
		_ = leader.Close()
		return err
	}
	go func() {
		<-r.leader.Done()
		srv.Close()
	}()
	err = srv.Serve(r)
	r.leader.Close()
	return err
}

// relay answers the mount.
type relay struct {
	o       Options
	mount   *rpc.Server
	leader  *rpc.Client
	older   atomic.Bool // the leader does not say where bytes are
	sends   atomic.Bool // the leader wants all that is written
	readers readers
	writers writers
}

// maxHandles bounds the handles that are remembered: their files may be closed.
const maxHandles = 4096

var _ rpc.Handler = (*relay)(nil)

// Notice implements rpc.Handler.
func (r *relay) Notice(op uint16, head []byte) { _ = r.leader.Notify(op, head) }

// Call implements rpc.Handler. Where the leader is lost, the mount loses its connection: it is to ask again, and an error would be an
// answer.
func (r *relay) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	a, err := r.call(ctx, c)
	if errors.Is(err, rpc.ErrBroken) {
		r.mount.Close()
	}
	return a, err
}

func (r *relay) call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	if c.Op == message.OpRead && r.o.Open != nil && !r.older.Load() {
		return r.read(ctx, c)
	}
	if c.Op == message.OpOpen && r.o.Open != nil && !r.older.Load() {
		return r.open(ctx, c)
	}
	if c.Op == message.OpWrite && r.o.Staging != nil && !r.sends.Load() {
		return r.write(ctx, c)
	}
	if c.Op == message.OpBatches {
		return r.batches(ctx, c)
	}
	if c.Op == message.OpStageWrite { // it would name bytes that another mount wrote
		return rpc.Reply{Head: message.Marshal(&message.Written{NotStaged: true})}, nil
	}
	return r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
}
