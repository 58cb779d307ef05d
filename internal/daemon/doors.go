package daemon

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/banner"
)

// door serves the volumes by some protocol, from when it is opened until Shutdown.
type door interface {
	// Shutdown takes no more requests, and waits for those under way until ctx ends.
	Shutdown(ctx context.Context) error
	// Announce prints where people find the door, a line each.
	Announce(p *banner.Printer)
}

// opener opens a door as the configuration wants it; nil where that wants none. What it
// returns is shut down also where there is an error.
type opener func(ctx context.Context, s *server) (door, error)

// openers are the doors there are, in the order of opening.
func openers() []opener {
	return []opener{openTLS, openRest, openSessionDoor, openS3, openWebDAV, openNBD, openNFS, openNineP, openContainerd, openCatalog, openClusterDoor, openMounts}
}

func (s *server) openDoors(ctx context.Context) error {
	for _, open := range s.opens {
		d, err := open(ctx, s)
		if d != nil {
			s.doors = append(s.doors, d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// shutDoors shuts down the doors, the last first. All of them have the time grace for requests
// under way, and each has at least least: one with files that stay open must not use up the time
// of the others, whose clients would be cut off.
func (s *server) shutDoors(grace, least time.Duration) (errs []error) {
	end := time.Now().Add(grace)
	for _, d := range slices.Backward(s.doors) {
		ctx, cancel := context.WithTimeout(context.Background(), max(time.Until(end), least))
		errs = append(errs, d.Shutdown(ctx))
		cancel()
	}
	return errs
}
