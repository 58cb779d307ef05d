package daemon

import (
	"context"

	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
)

// door is a protocol frontend, or another service that opens and closes with the frontends.
type door interface {
	// Shutdown refuses new requests, and waits for running ones until ctx ends.
	Shutdown(ctx context.Context) error
	// Announce adds the door's addresses to the start-up banner.
	Announce(p *banner.Printer)
}

// opener opens a door with the configuration c, or returns nil if c turns it off. A door that is returned together
// with an error is still shut down.
type opener func(ctx context.Context, s *server, c *config.Config) (door, error)

// addDoor adds a door after all others. section is as for doorSet.add.
func (s *server) addDoor(section string, open opener) {
	s.doors.add(section, func(ctx context.Context, c *config.Config) (door, error) { return open(ctx, s, c) })
}

// addDoors registers all doors in the order in which they open. They close in reverse.
func (s *server) addDoors() {
	s.addDoor("tls", openTLS)
	s.addDoor("", openRestSocket)
	s.addDoor("rest", openRest)
	s.addDoor("", openSessionDoor)
	s.addDoor("", openParking)
	s.addDoor("s3", openS3)
	s.addDoor("webdav", openWebDAV)
	s.addDoor("nbd", openNBD)
	s.addDoor("nfs", openNFS)
	s.addDoor("ninep", openNineP)
	s.addDoor("containerd", openContainerd)
	s.addDoor("", openCatalog)
	s.addDoor("", openClusterDoor)
	s.addDoor("", openMounts)
	s.addDoor("discovery", openDiscovery)
}
