//go:build !clientonly

package main

import (
	"errors"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/store/recovery"
)

// here checks a data directory that no server has open.
func (c *fsckCmd) here(g *globals, cfg config.Config, v *verdict) error {
	from, err := g.places(c.Drive)
	if err != nil {
		return err
	}
	defer g.noteOtherGroups(&cfg, from...)
	if c.Rebuild {
		return v.end(recovery.Rebuild(g.ctx, daemon.OpenOffline, cfg, recovery.RebuildRequest{From: from, Deep: c.Deep, Ask: password()}, v.event))
	}
	err = recovery.Fsck(g.ctx, daemon.OpenOffline, cfg, c.request(), v.event)
	if errors.Is(err, fsapi.Busy) {
		err = fsapi.Errorf(fsapi.Busy, "%s is in use by a server: 'strake fsck --online' checks it without stopping the server", cfg.Data.Dir)
	}
	return v.end(err)
}
