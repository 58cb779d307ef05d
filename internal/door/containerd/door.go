package containerd

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"

	content "github.com/containerd/containerd/api/services/content/v1"
	"google.golang.org/grpc"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/vfs"
)

// Volumes looks up a volume by name, where "" is the default volume. It returns fsapi.NotExist if there is
// none.
type Volumes interface {
	Volume(name string) (fs vfs.FS, resolved string, err error)
}

// Options configures New. All fields except Volume are required.
type Options struct {
	Volumes Volumes
	Volume  string // holds the content store; "" is the default volume
	Path    string // directory in that volume, created on demand
	Clock   clock.Clock
	Log     *slog.Logger
}

// Door is the gRPC server of the content store. It does no authentication: any client that can connect has full
// access to all blobs.
type Door struct {
	log  *slog.Logger
	rpc  *grpc.Server
	wait sync.WaitGroup
}

// Limits on the memory that one connection can use.
const (
	maxMessage = 16 << 20 // bytes per gRPC message, as in containerd's clients
	maxStreams = 64       // concurrent calls per connection; further calls wait
)

// New returns a door. Call Serve to accept connections.
func New(o Options) *Door {
	root := "/" + strings.Trim(o.Path, "/")
	if root == "/" {
		root = ""
	}
	d := &Door{log: o.Log}
	d.rpc = grpc.NewServer(grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(maxMessage), grpc.MaxConcurrentStreams(maxStreams))
	s := &store{volumes: o.Volumes, volume: o.Volume, root: root, clock: o.Clock, busy: map[string]bool{}}
	content.RegisterContentServer(d.rpc, &service{s: s})
	return d
}

// Serve serves l in the background until Shutdown, which closes it.
func (d *Door) Serve(l net.Listener) {
	d.wait.Go(func() {
		if err := d.rpc.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			d.log.Error("the content store for containerd has stopped serving", "err", err)
		}
	})
}

// Shutdown stops accepting calls and waits for running ones, which it cancels when ctx is done. Interrupted
// ingests can be resumed later.
func (d *Door) Shutdown(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		d.rpc.GracefulStop()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		d.rpc.Stop()
		<-done
	}
	d.wait.Wait()
	return nil
}
