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

// Options configure Serve. Pool, Dial and IdleTimeout must be set.
type Options struct {
	Pool *rpc.Pool
	// Dial connects to the leader.
	Dial func(ctx context.Context) (net.Conn, error)
	// Open returns a Reader for the drives in a layout. If Open is nil or fails, or if the Reader fails, the
	// data is read from the leader instead.
	Open func(ctx context.Context, at *vfs.Layout) (Reader, error)
	// Ahead bounds the bytes that are loaded ahead of a sequential reader.
	Ahead int64
	// Staging holds large writes until they are stored. If it is nil, all data is sent to the leader. Node is
	// this node's number, and MinStagedWrite is the size in bytes from which a write counts as large.
	Staging        *StagingBuffer
	Node           uint32
	MinStagedWrite int
	// IdleTimeout is how long the leader may send nothing before the control connection is closed, since another
	// node may have become the leader.
	IdleTimeout time.Duration
}

// Reader reads extents from drives. blob.Store implements it. It must be safe for concurrent use.
type Reader interface {
	Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int
	ReadExtent(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, off int64, p []byte) error
}

// Serve proxies a mount's connection to the leader until either side disconnects, and closes the connection. It
// returns an error if the leader cannot be reached.
func Serve(ctx context.Context, mount net.Conn, o Options) error {
	leader, err := o.Dial(ctx)
	if err != nil {
		_ = mount.Close()
		return err
	}
	r := &relay{o: o}
	begun := make(chan struct{}) // closed after the handshake: no notice may overtake the welcome
	versions := rpc.Versions{Min: message.MinVersion, Max: message.Version}
	srv, _, err := rpc.Accept(mount, versions, o.Pool, func(s *rpc.Server, hello []byte) (rpc.Handler, []byte, error) {
		c, welcome, err := rpc.Connect(ctx, leader, versions, hello, func(op uint16, head []byte) {
			<-begun
			_ = s.Notify(op, head) // an error ends the connection
		})
		var q message.Hello
		r.mount = s
		r.leader = c
		if err == nil && message.Unmarshal(hello, &q) == nil && !q.Bulk {
			c.SetIdleTimeout(o.IdleTimeout)
		}
		if w := (message.Welcome{}); message.Unmarshal(welcome, &w) == nil && w.Forwarded {
			r.noLocate.Store(true)
			r.noStaging.Store(true)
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

// relay handles the calls of one connection of a mount.
type relay struct {
	o         Options
	mount     *rpc.Server
	leader    *rpc.Client
	noLocate  atomic.Bool // the leader does not serve layouts on this connection
	noStaging atomic.Bool // the leader does not accept staged writes on this connection
	readers   readers
	writers   writers
}

// maxHandles bounds the maps of readers and writers. The relay does not track the closing of handles, so it
// empties a map that is full.
const maxHandles = 4096

var _ rpc.Handler = (*relay)(nil)

// Notice implements rpc.Handler.
func (r *relay) Notice(op uint16, head []byte) { _ = r.leader.Notify(op, head) }

// Call implements rpc.Handler. If the connection to the leader breaks, Call closes the mount's connection too.
// The mount then retransmits the call, whereas it would take an error reply as the final result.
func (r *relay) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	a, err := r.call(ctx, c)
	if errors.Is(err, rpc.ErrBroken) {
		r.mount.Close()
	}
	return a, err
}

func (r *relay) call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	if c.Op == message.OpRead && r.o.Open != nil && !r.noLocate.Load() {
		return r.read(ctx, c)
	}
	if c.Op == message.OpOpen && r.o.Open != nil && !r.noLocate.Load() {
		return r.open(ctx, c)
	}
	if c.Op == message.OpWrite && r.o.Staging != nil && !r.noStaging.Load() {
		return r.write(ctx, c)
	}
	if c.Op == message.OpBatches {
		return r.batches(ctx, c)
	}
	if c.Op == message.OpStageWrite { // a client must not refer to data that another mount has staged
		return rpc.Reply{Head: message.Marshal(&message.Written{NotStaged: true})}, nil
	}
	return r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
}
