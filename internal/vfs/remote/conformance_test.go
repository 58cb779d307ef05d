package remote_test

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/relay"
	"github.com/strakefs/strake/internal/vfs/relay/relaytest"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/vfstest"
	"github.com/strakefs/strake/test/harness"
)

func TestConformance(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) vfs.FS { return newRig(t).client(nil) }, vfstest.Caps{})
}

// TestRelayed runs the same by way of a machine that has the drives, reads from them, and keeps what is written until it is stored. It loses
// some of that, and its connections to the server break all
// the time.
func TestRelayed(t *testing.T) {
	harness.Slow(t)
	var here, direct atomic.Int64 // reads, and writes
	pool := rpc.NewPool(64 << 20)
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		r := newRigWith(t, relaytest.NewNode())
		t.Cleanup(func() { direct.Add(r.node.Stored.Load()) })
		o := relay.Options{
			Staging: r.node.StagingBuffer, MinStagedWrite: 1,
			Pool: pool, Dial: r.dial, IdleTimeout: rpc.IdleTimeout, Ahead: 1 << 20,
			Open: func(context.Context, *vfs.Layout) (relay.Reader, error) {
				if here.Add(1)%5 == 0 {
					return nil, fsapi.Errorf(fsapi.IO, "the drive fails")
				}
				return r.blob, nil
			},
		}
		fs := r.client(by(o))
		r.disturb(t)
		return fs
	}, vfstest.Caps{})
	if here.Load() == 0 {
		t.Error("nothing was read from the drives")
	}
	if direct.Load() == 0 {
		t.Error("nothing was stored from where it was written")
	}
}

// by has a client come by way of a machine.
func by(o relay.Options) func(*remote.Options) {
	return func(c *remote.Options) {
		c.Dial = func(context.Context) (net.Conn, error) {
			near, far := net.Pipe()
			go func() { _ = relay.Serve(context.Background(), far, o) }()
			return near, nil
		}
	}
}

// TestBrokenConnections runs the same while connections break all the time: nobody notices, and
// nothing happens twice.
func TestBrokenConnections(t *testing.T) {
	harness.Slow(t)
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		r := newRig(t)
		fs := r.client(nil)
		r.disturb(t)
		return fs
	}, vfstest.Caps{})
}

// disturb breaks connections until the test ends. After a hundred times the pauses grow: on a busy machine, a large call may
// never get through in a short one.
func (r *rig) disturb(t *testing.T) {
	stop := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for cuts := 0; ; cuts++ {
			longest := time.Duration(20+2*max(0, cuts-100)) * time.Millisecond
			select {
			case <-stop:
				return
			case <-time.After(rand.N(longest)):
				r.cut()
			}
		}
	}()
	t.Cleanup(func() { close(stop); <-ended })
}
