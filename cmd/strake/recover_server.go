//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/store/recovery"
)

// recoverEvent is a line of 'strake recover --json'. These lines are mixed with the events of the consistency check.
type recoverEvent struct {
	Note  string     `json:"note,omitempty"`
	Risks []string   `json:"risks,omitempty"`
	AsOf  *time.Time `json:"as_of,omitempty"`
	Opens bool       `json:"opens,omitempty"` // the last line of a dry run
	Start string     `json:"start,omitempty"` // the 'strake serve' that starts the server; the last line otherwise
}

func (c *recoverCmd) Run(g *globals) error {
	cfg, err := c.load(g)
	if err != nil {
		return err
	}
	v := &checkPrinter{g: g, bar: newProgress(g), restored: true}
	defer v.bar.clear()
	r := &restorer{g: g, dryRun: c.DryRun, fresh: c.DryRun}
	k, err := c.begin(g, cfg, v, r.vet())
	if err != nil {
		return err
	}
	if c.DryRun {
		return c.tryKit(r, k, v)
	}
	groups, err := agent.GroupsIn(cfg.Data.Dir, nil)
	if err != nil {
		return err
	}
	done, err := k.ResetPassword(g.ctx, groups)
	if !done && err == nil {
		err = r.run(c.configFlags, origins{drives: k.Places()}, func(cfg config.Config, from origins) error {
			return v.end(k.Restore(g.ctx, daemon.OpenOffline, cfg, from.drives, v.event))
		})
	}
	ready, ferr := k.Finish(g.ctx)
	if ready && !done {
		const theft = "the old machine's tokens and keys still work: if it was stolen, see docs/guides/recovery.md#6-after-a-theft"
		v.emit(recoverEvent{Note: theft}, theft)
	}
	if ready {
		c.printStartCommand(&cfg, k.Mount(), v)
	}
	return cmp.Or(ferr, err)
}

// printStartCommand prints the command that starts the recovered server, with the mount that the lost server had.
func (c *recoverCmd) printStartCommand(cfg *config.Config, mount recovery.Mount, v *checkPrinter) {
	serve, service := c.serveCommand(cfg), c.serviceCommand(cfg)
	note := ""
	switch {
	case cfg.Fuse.Mount != "": // the configuration mounts it
	case mount.Dir != "":
		if serve += serveMountFlags(mount); service != "" {
			note = "the files were mounted at " + mount.Dir + ": for the service, set fuse.mount in " + packagedConfig
		}
	case service != "":
		note = "to see the files in a folder, set fuse.mount in " + packagedConfig
	default:
		note = "to see the files in a folder, start the server with --mount DIR"
	}
	if note != "" {
		v.emit(recoverEvent{Note: note}, note)
	}
	v.emit(recoverEvent{Start: serve}, "the store is recovered. Start the server with: "+cmp.Or(service, serve))
}

// emit prints e with --json, and otherwise the lines.
func (v *checkPrinter) emit(e recoverEvent, lines ...string) {
	v.bar.clear()
	if v.g.JSON {
		_ = json.NewEncoder(v.g.out.w).Encode(e) // a reader that has gone must not stop a recovery
		return
	}
	for _, line := range lines {
		inert.Fprintf(v.g.out.w, "%s\n", line)
	}
}

func (c *recoverCmd) begin(g *globals, cfg config.Config, v *checkPrinter, vet recovery.Vet) (*recovery.KitRecovery, error) {
	if g.Server != "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "a recovery works on the machine that is to be the server: run it there, without --server and STRAKE_SERVER")
	}
	keys, err := c.keys()
	if err != nil {
		return nil, err
	}
	req := recovery.KitRequest{
		Drives: absolute(c.Drive), Keys: keys, Vet: vet, AcceptLoss: c.AcceptLoss, ServerGone: c.ServerGone, FirstOnly: g.group != nil,
		FromDrives: c.FromDrives, Notify: func(text string) { v.emit(recoverEvent{Note: text}, text) },
	}
	req.Undoable = func(group uint32) { req.Notify(c.undoAdvice(g, group)) }
	req.Confirm = func(risks []string) error {
		v.emit(recoverEvent{Risks: risks}, risks...)
		if c.Yes || c.AcceptLoss || askYesNo(g, "Go on?") {
			return nil
		}
		return errors.New("nothing was changed. Connect what is missing and run this command again, or add --yes to go on")
	}
	if c.Kit == "-" {
		req.Kit = untilInterrupted(g.ctx, os.Stdin)
		return recovery.NewKitRecovery(g.ctx, cfg, req)
	}
	f, err := os.Open(c.Kit)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	req.Kit = f
	return recovery.NewKitRecovery(g.ctx, cfg, req)
}

func (c *recoverCmd) tryKit(r *restorer, k *recovery.KitRecovery, v *checkPrinter) error {
	var asOf time.Time
	err := r.run(c.configFlags, origins{drives: k.Places()}, func(cfg config.Config, from origins) (err error) {
		if cfg.Group == 0 {
			asOf, err = k.Try(r.g.ctx)
			return err
		}
		at, err := k.TryGroup(r.g.ctx, cfg, from.drives)
		if text := fmt.Sprintf("the kit opens group %d, as of %s", cfg.Group, at.Format(time.RFC3339)); err == nil {
			v.emit(recoverEvent{Note: text}, text)
		}
		return err
	})
	switch {
	case err != nil:
	case asOf.IsZero():
		v.emit(recoverEvent{Opens: true}, "the kit opens the store")
	default:
		v.emit(recoverEvent{Opens: true, AsOf: &asOf}, "the kit opens the store; the drives have the metadata as of "+asOf.Format(time.RFC3339))
	}
	return err
}

// serveMountFlags returns the flags of 'strake serve' that make a mount, each after a blank.
func serveMountFlags(m recovery.Mount) string {
	flags := " --mount " + shell.Quote(m.Dir)
	if m.Volume != "" {
		flags += " --volume " + shell.Quote(m.Volume)
	}
	if m.Options != "" {
		flags += " --options " + shell.Quote(m.Options)
	}
	if !m.AllowOther {
		flags += " --no-allow-other"
	}
	return flags
}

// readKit returns the text of a recovery kit, which it has checked.
func readKit(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	_, text, err := recovery.ReadKit(f)
	return text, err
}
