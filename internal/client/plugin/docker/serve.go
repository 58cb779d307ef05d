package docker

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/docker/go-plugins-helpers/volume"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Serve serves the plugin protocol on a Unix socket until ctx is done, and leaves all mounts in place. It
// replaces a stale socket, and returns fsapi.Busy if another plugin is listening.
func (d *Driver) Serve(ctx context.Context, socket string) error {
	l, err := listen(socket)
	if err != nil {
		return err
	}
	d.o.Log.Info("volumes for Docker", "socket", socket, "mounts", d.o.Mounts, "via", d.o.Via)
	ctx, cancel := context.WithCancel(ctx)
	var monitors sync.WaitGroup
	monitors.Go(func() { d.Monitor(ctx) })
	monitors.Go(func() { d.remote.Tend(ctx) })
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	err = volume.NewHandler(d).Serve(l)
	if ctx.Err() != nil && errors.Is(err, net.ErrClosed) {
		err = nil
	}
	stop()
	cancel()
	monitors.Wait()
	return err
}

func listen(socket string) (net.Listener, error) {
	if c, err := net.Dial("unix", socket); err == nil {
		return nil, errors.Join(fsapi.Errorf(fsapi.Busy, "a plugin answers at %s already: stop it, or choose another --name",
			socket), c.Close())
	}
	if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		return nil, err
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.IO, "listen on %s: %w", socket, err)
	}
	return l, os.Chmod(socket, 0o600) // any client of the socket can mount as root
}
