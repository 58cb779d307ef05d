package daemon

import (
	"cmp"
	"context"
	"os"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// announcement is the multicast DNS announcement of the REST door. Calling it withdraws the announcement.
type announcement context.CancelFunc

// openDiscovery announces the REST door if that is configured and other machines can reach it.
func openDiscovery(ctx context.Context, s *server, cfg *config.Config) (door, error) {
	c := &cfg.Discovery
	scheme, listen := s.restAddress()
	if c.Announce && !discovery.IsNonLoopback(listen) {
		s.log.Warn("discovery.announce is set, but the REST door is not reached from other machines: nothing is announced", "listen", listen)
	}
	if !c.Announce || !discovery.IsNonLoopback(listen) {
		return nil, nil // the door is off
	}
	host, _ := os.Hostname() // "" on an error
	svc := discovery.Service{Name: cmp.Or(c.Name, host, "strake"), Address: listen, Version: api.Version(), TLS: scheme == "https"}
	ctx, withdraw := context.WithCancel(context.WithoutCancel(ctx))
	s.store.Run(ctx, "discovery", func(ctx context.Context) error { return discovery.Announce(ctx, svc) })
	return announcement(withdraw), nil
}

// Shutdown implements door.
func (withdraw announcement) Shutdown(context.Context) error {
	withdraw()
	return nil
}

func (announcement) Announce(*banner.Printer) {}
