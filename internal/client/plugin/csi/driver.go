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

// Name is that of the driver unless it is given another.
const Name = "csi.strakefs.github.io"

// Locator finds the doors of the server from a node.
type Locator struct {
	// Files sets where the server of t.Via is: Host, Port and Locks.
	Files func(ctx context.Context, t *kernelmount.Target) error
	// NBD are the servers of disks, as HOST:PORT. Each has all disks, and any may be away.
	NBD func(ctx context.Context) ([]string, error)
}

// Mounter mounts directories of Strake volumes by processes that outlive the driver: see package fusemount.
type Mounter interface {
	// Show mounts a directory of a Strake volume at a place. The volume "" is the default one.
	Show(ctx context.Context, volume, name, at string) error
	// Repair replaces the mounts whose process has exited.
	Repair(ctx context.Context) error
	// Keeps reports whether a mount point is the Mounter's own.
	Keeps(at string) bool
	// Tend looks after the mounts until ctx ends.
	Tend(ctx context.Context)
}

// Options are those of a driver.
type Options struct {
	Name       string
	Version    string
	Endpoint   string // unix:///PATH, or a path
	Controller *client.Client
	Volume     string // of Strake, for storage classes that name none; made if missing
	// Protocol is one of Protocols, for storage classes that name none; "": FUSE if the home of the server's cluster can
	// move, else kernelmount.NFS.
	Protocol string

	Node   string // name of this one; "": it is none
	Locate Locator
	// Mounter is for FUSE; nil: the node cannot mount by it. Then Server is not asked either.
	Mounter Mounter
	Server  *client.Client
	// AlwaysFUSE mounts volumes by FUSE that were made for another protocol, too.
	AlwaysFUSE bool
	// ApplyGroup has the node give volumes to the fsGroup of pods, in kubelet's place and whatever the CSIDriver's
	// fsGroupPolicy is.
	ApplyGroup bool
	Log        *slog.Logger
}

// Serve answers calls until ctx ends, and then finishes those there are. Who calls gives at
// least one role: Controller or Node. ready is called once it listens.
func Serve(ctx context.Context, o Options, ready func()) error {
	l, err := listen(o.Endpoint)
	if err != nil {
		return err
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(answer(o.Log)))
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	t := newRunner(life)
	spec.RegisterIdentityServer(s, &identity{name: o.Name, version: o.Version, controller: o.Controller != nil})
	if o.Controller != nil {
		c := &controller{volumes: &volumes{server{o.Controller}, o.Volume}, runner: t, protocol: o.Protocol, now: time.Now, log: o.Log}
		spec.RegisterControllerServer(s, c)
		go c.keepClean(life)
	}
	if o.Node != "" {
		if err := registerNode(life, s, &o, t); err != nil {
			return errors.Join(err, l.Close())
		}
	}
	go func() {
		<-ctx.Done()
		stop := time.AfterFunc(endTime, s.Stop)
		defer stop.Stop()
		s.GracefulStop()
	}()
	ready()
	return s.Serve(l)
}

// endTime is how long calls may take that go on when the driver is to end.
const endTime = 10 * time.Second

// listen takes the place of a driver that was killed, and not of one that runs.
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
