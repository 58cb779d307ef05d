package daemon

import (
	"context"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/containerd"
	"github.com/strakefs/strake/internal/transport/stream"
)

// containerdDoor is the content store for containerd, on its socket in the data directory.
type containerdDoor struct {
	*containerd.Door
	socket string
}

// openContainerd opens the content store for containerd.
func openContainerd(_ context.Context, s *server, _ *config.Config) (door, error) {
	c := &s.cfg.Containerd
	if !c.Socket {
		return nil, nil // the door is off
	}
	if _, _, err := s.store.Volumes.Volume(c.Volume); err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err), "containerd.volume: %w", err)
	}
	sock := filepath.Join(filepath.Dir(s.store.Dir.Socket()), "containerd.sock")
	l, err := stream.ListenSocket(sock)
	if err != nil {
		return nil, err
	}
	d := &containerdDoor{containerd.New(containerd.Options{Volumes: s.store.Volumes, Volume: c.Volume, Path: c.Path, Clock: s.store.Clock, Log: s.log}), sock}
	d.Serve(l)
	return d, nil
}

func (d *containerdDoor) Announce(p *banner.Printer) {
	p.Line("images  %s (content store for containerd)", d.socket)
}
