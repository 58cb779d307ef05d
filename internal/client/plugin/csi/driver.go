package csi

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Name is the default name of the driver.
const Name = "csi.strakefs.github.io"

// Locator resolves the addresses at which a node reaches the server.
type Locator struct {
	// Files sets t.Host, t.Port and t.Locks for the protocol t.Via.
	Files func(ctx context.Context, t *kernelmount.Target) error
	// NBD returns the NBD servers as HOST:PORT. Each serves every disk, and some may be unreachable.
	NBD func(ctx context.Context) ([]string, error)
}

// Mounter makes FUSE mounts, which are served by processes that outlive the driver. See package fusemount.
type Mounter interface {
	// Show mounts the directory name of a Strake volume on at. An empty volume selects the default one.
	Show(ctx context.Context, volume, name, at string) error
	// Sync makes durable what was written through the mount on at. It waits for a bounded time.
	Sync(ctx context.Context, at string) error
	// Repair replaces the mounts whose process has exited.
	Repair(ctx context.Context) error
	// Keeps reports whether at is one of the Mounter's internal mount points.
	Keeps(at string) bool
	// Tend monitors and repairs the mounts until ctx is done.
	Tend(ctx context.Context)
}

// Options configures Serve. Setting Controller enables the Controller service, and Node the Node service.
type Options struct {
	Name       string
	Version    string
	Endpoint   string // unix:///PATH, or a path
	Controller *client.Client
	Volume     string // Strake volume for storage classes that name none; created on demand
	// Protocol is one of Protocols, for storage classes that name none. If it is empty, the driver uses FUSE
	// for a cluster with failover and kernelmount.NFS otherwise.
	Protocol string

	Node   string // this node's ID
	Locate Locator
	// Mounter makes FUSE mounts, and Server resolves their paths. If Mounter is nil, FUSE is unavailable.
	Mounter Mounter
	Server  *client.Client
	// AlwaysFUSE mounts all filesystem volumes with FUSE, whichever protocol they were created for.
	AlwaysFUSE bool
	// ApplyGroup advertises VOLUME_MOUNT_GROUP: the driver applies a pod's fsGroup instead of kubelet,
	// regardless of the CSIDriver's fsGroupPolicy.
	ApplyGroup bool
	Log        *slog.Logger
}

// Serve serves CSI calls until ctx is done, and then gives running calls shutdownTimeout to finish. At least
// one of o.Controller and o.Node must be set. It calls ready once it is listening.
func Serve(ctx context.Context, o Options, ready func()) error {
	l, err := listen(o.Endpoint)
	if err != nil {
		return err
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(errorInterceptor(o.Log)))
	driverCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	t := newRunner(driverCtx)
	spec.RegisterIdentityServer(s, &identity{name: o.Name, version: o.Version, controller: o.Controller != nil})
	if o.Controller != nil {
		c := &controller{volumes: &volumes{server{o.Controller}, o.Volume}, runner: t, protocol: o.Protocol, now: time.Now, log: o.Log}
		spec.RegisterControllerServer(s, c)
		go c.sweepLoop(driverCtx)
	}
	if o.Node != "" {
		if err := registerNode(driverCtx, s, &o, t); err != nil {
			return errors.Join(err, l.Close())
		}
	}
	go func() {
		<-ctx.Done()
		stop := time.AfterFunc(shutdownTimeout, s.Stop)
		defer stop.Stop()
		s.GracefulStop()
	}()
	ready()
	return s.Serve(l)
}

// shutdownTimeout limits how long Serve waits for running calls when it stops.
const shutdownTimeout = 10 * time.Second

// listen listens on a Unix socket, replacing a stale one. It returns fsapi.Busy if the socket is in use.
func listen(endpoint string) (net.Listener, error) {
	path := strings.TrimPrefix(endpoint, "unix://")
	if path == "" || strings.Contains(path, "://") {
		return nil, fsapi.Errorf(fsapi.Invalid, "%q is not an endpoint: give the path of a socket, as in unix:///csi/csi.sock", endpoint)
	}
	if c, err := net.Dial("unix", path); err == nil {
		_ = c.Close()
		return nil, fsapi.Errorf(fsapi.Busy, "another driver listens at %s", path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, err
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSocket == 0 {
		return nil, fsapi.Errorf(fsapi.Exist, "%s exists and is not a socket", path)
	} else if err == nil {
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	return net.Listen("unix", path)
}
