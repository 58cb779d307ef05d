//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/store/recovery"
)

// runOffline checks or rebuilds a data directory that no server has open.
func (c *fsckCmd) runOffline(g *globals, v *checkPrinter) error {
	note := func(text string) { g.noteAll([]string{text}) }
	if c.Rebuild {
		r := restorer{g: g}
		return r.run(c.configFlags, origins{drives: c.Drive}, func(cfg config.Config, from origins) error {
			req := recovery.RebuildRequest{From: from.drives, Deep: c.Deep, AcceptLoss: c.AcceptLoss, Ask: passwordPrompt(), Notify: note, Vet: r.vet()}
			req.ServerGone = c.ServerGone || g.askedCluster(&r.survivors, cfg.Group)
			req.Undoable = func() { note(c.undoAdvice(g, cfg.Group)) }
			return v.end(recovery.Rebuild(g.ctx, daemon.OpenOffline, cfg, req, v.event))
		})
	}
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	if (c.Repair || c.AcceptLoss) && !c.DryRun {
		if err := refuseTakeover(g, cfg, "run 'strake fsck --online --repair' there, or stop it first"); err != nil {
			return err
		}
	}
	if c.AcceptLoss {
		err = c.acceptLoss(g, cfg, v, note)
	} else {
		err = recovery.Fsck(g.ctx, c.opener(), cfg, c.request(), v.event)
	}
	if errors.Is(err, fsapi.Busy) {
		err = fsapi.Errorf(fsapi.Busy, "%s is in use by a server: 'strake fsck --online' checks it without stopping the server", cfg.Data.Dir)
	}
	if c.DryRun {
		return err
	}
	if err = v.end(err); err != nil && !errors.Is(err, errProblems) {
		return err
	}
	return cmp.Or(g.eachOtherGroup(&cfg, nil, func(cfg config.Config) error {
		noteGroup(cfg.Group)
		return v.end(recovery.Fsck(g.ctx, c.opener(), cfg, c.request(), v.event))
	}), err)
}

// acceptLoss closes the gap of a store in a bucket, and prints the plan.
func (c *fsckCmd) acceptLoss(g *globals, cfg config.Config, v *checkPrinter, note func(string)) error {
	req := recovery.AcceptLossRequest{Check: c.request(), DryRun: c.DryRun, Notify: note}
	r, err := recovery.AcceptLoss(g.ctx, daemon.OpenOffline, cfg, req, v.event)
	v.bar.clear()
	switch {
	case err != nil, g.JSON && !c.DryRun: // the verdict stays the last line
		return err
	case r.Gap != "" || g.JSON:
		return c.printRestored(g, &r, c.DryRun)
	case c.DryRun:
		fmt.Fprintln(g.out.w, "the metadata journal lacks no changes: nothing would be lost")
	}
	return nil
}

// opener takes a store in a bucket over from its server only for a repair.
func (c *fsckCmd) opener() recovery.Opener {
	if c.request().Repair {
		return daemon.OpenOffline
	}
	return daemon.OpenToRead
}
