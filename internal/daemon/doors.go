package daemon

import (
	"context"

	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
)

// door serves the volumes by some protocol, from when it is opened until Shutdown.
type door interface {
	// Shutdown takes no more requests, and waits for those under way until ctx ends.
	Shutdown(ctx context.Context) error
	// Announce prints where people find the door, a line each.
	Announce(p *banner.Printer)
}

// opener opens a door as the configuration c wants it; nil where that wants none. What it
// returns is shut down also where there is an error.
type opener func(ctx context.Context, s *server, c *config.Config) (door, error)

// addDoor adds a door after all others. section is as for doorSet.add.
func (s *server) addDoor(section string, open opener) {
	s.doors.add(section, func(ctx context.Context, c *config.Config) (door, error) { return open(ctx, s, c) })
}

// addDoors adds the doors there are, in the order of opening.
func (s *server) addDoors() {
	s.addDoor("tls", openTLS)
	s.addDoor("", openRestSocket)
	s.addDoor("rest", openRest)
	s.addDoor("", openSessionDoor)
	s.addDoor("s3", openS3)
	s.addDoor("webdav", openWebDAV)
	s.addDoor("nbd", openNBD)
	s.addDoor("nfs", openNFS)
	s.addDoor("ninep", openNineP)
	s.addDoor("", openContainerd)
	s.addDoor("", openCatalog)
	s.addDoor("", openClusterDoor)
	s.addDoor("", openMounts)
	s.addDoor("discovery", openDiscovery)
}
