package leader

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/store/drives"
)

// Prober runs the health checks of the S3 door, on a leader or a single server. Safe for concurrent use.
type Prober struct {
	Admin *Admin
	// Doors returns an error if a door of this node does not match its settings.
	Doors func() error
	// Unsaved returns an error if written data cannot be stored.
	Unsaved func() error
}

// Check returns why a probe fails, from the facts that status and cluster check show (D16).
func (p Prober) Check(ctx context.Context, probe httpdoor.Probe) error {
	if err := p.Admin.o.MayServe(ctx); err != nil {
		return err
	}
	if probe == httpdoor.ProbeReady {
		return p.Doors()
	}
	if err := p.readable(ctx); err != nil || probe == httpdoor.ProbeRead {
		return err
	}
	if err := p.writable(); err != nil || probe == httpdoor.ProbeWrite {
		return err
	}
	c, err := p.Admin.check(ctx, api.Empty{})
	if err == nil && c.Health != api.HealthOK {
		err = errors.New("not every node may fail now: 'strake cluster check' says why")
	}
	return err
}

func (p Prober) readable(ctx context.Context) error {
	sum, err := p.Admin.tally.Summary(ctx)
	if err != nil {
		return err
	}
	if !sum.Ready {
		return errors.New("the copies have not been counted yet")
	}
	// Only missing drives count: one damaged block must not take all nodes out of a load balancer.
	if _, groupLost := p.Admin.o.Groups.Check(ctx, nil); groupLost || sum.LostToMissingDrives.Segments > 0 {
		return errors.New("some data cannot be read now: 'strake status' says why")
	}
	return nil
}

func (p Prober) writable() error {
	t := p.Admin.drives
	if t.Guard.ReadOnly() {
		return errors.New("the store is read-only")
	}
	if !slices.ContainsFunc(t.List(), func(d drives.Entry) bool { return t.State(d.DriveRecord).Writable() }) {
		return errors.New("no drive takes new data")
	}
	return p.Unsaved()
}
