//go:build (linux || darwin) && !clientonly

package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
)

// runServer finishes an interrupted 'strake recover', if there is one, and then serves.
func runServer(g *globals, cfg config.Config) error {
	if err := resumeRecovery(g, cfg); err != nil {
		return err
	}
	return daemon.Serve(g.signals.withStop(g.ctx), g.signals.holdExit(), cfg, os.Stdout)
}

func resumeRecovery(g *globals, node config.Config) (err error) {
	r := &restorer{g: g}
	note := func(text string) { inert.Fprintf(os.Stderr, "strake: %s\n", text) }
	rest, found, err := recovery.Resume(node, r.vet(), note)
	if err != nil || !found {
		return err
	}
	defer func() { err = errors.Join(err, rest.Close()) }()
	note("finishing an interrupted recovery. To check the store afterwards, run 'strake fsck --online --repair'")
	if err := r.resume(node, rest, note); err != nil {
		return fmt.Errorf("the recovery into %s has not finished: %w. Correct that and start again, or repeat 'strake recover' with the kit", node.Data.Dir, err)
	}
	return rest.End()
}

func (r *restorer) resume(node config.Config, rest *recovery.Resumed, note func(string)) error {
	ctx := r.g.ctx
	survivors, err := agent.FindSurvivors(ctx, node)
	if err != nil {
		return err
	}
	r.survivors = *survivors
	if err := rest.First(ctx, daemon.OpenOffline); err != nil || rest.FirstOnly() {
		return err
	}
	found, err := agent.GroupsIn(node.Data.Dir, rest.Places())
	if err != nil {
		return err
	}
	for _, number := range r.survivors.Groups(found) {
		dir := datadir.Layout{Path: node.Data.Dir}.Group(number)
		if err := dir.FinishCommit(dir.FS()); err != nil {
			return err
		}
		if agent.HasGroup(node.Data.Dir, number) { // its own start does the rest
			if err := agent.RecordRestored(node, number); err != nil {
				return err
			}
			continue
		}
		if r.skips(number) {
			continue
		}
		if err := r.refuseNewerVoter(number); err != nil {
			note(err.Error())
			continue
		}
		if err := rest.FindDrives(ctx); err != nil {
			return err
		}
		noteGroup(number)
		err := r.group(node, number, origins{drives: rest.Places()}, func(cfg config.Config, from origins) error {
			return rest.Group(ctx, daemon.OpenOffline, cfg, from.drives)
		})
		if err != nil { // as after the command itself, the other groups are served
			note(fmt.Sprintf("group %d was not restored ('strake recover KIT --group %[1]d' tries it again): %v", number, err))
		}
	}
	return ctx.Err()
}
