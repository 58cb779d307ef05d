//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
)

// metaBackupOffline backs up all metadata groups of a data directory that no server has open. The events of later
// groups carry the first group's result, which lists the others.

func metaBackupOffline(g *globals, cfg config.Config, req api.MetaBackup, emit func(api.MetaBackupEvent) error) error {
	var first *api.MetaBackedUp
	relay := func(e api.MetaBackupEvent) error {
		first = cmp.Or(first, e.Backup)
		e.Backup = first
		return emit(e)
	}
	if err := recovery.MetaBackup(g.ctx, daemon.OpenToRead, cfg, req, relay); err != nil {
		return err
	}
	return g.eachOtherGroup(&cfg, nil, func(cfg config.Config) error {
		to, err := groupPlace(req.To, cfg.Group)
		if err != nil {
			return err
		}
		first.Groups = append(first.Groups, cfg.Group)
		return recovery.MetaBackup(g.ctx, daemon.OpenToRead, cfg, api.MetaBackup{To: to}, relay)
	})
}

func metaDumpOffline(ctx context.Context, cfg config.Config, req api.MetaDump, w io.Writer) error {
	return recovery.MetaDump(ctx, daemon.OpenToRead, cfg, req, w)
}

// passwordPrompt returns a function that prompts for the store's password, or nil without a terminal.
func passwordPrompt() func() ([]byte, error) { return datadir.AskPassword(os.Stdin, os.Stderr) }

func (c *metaLoadCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	survivors, err := agent.FindSurvivors(g.ctx, cfg)
	if err != nil {
		return err
	}
	by := restorer{survivors: *survivors, dryRun: c.DryRun}
	if err := by.refuseHealthy(cfg.Group); err != nil {
		return err
	}
	in := &progressStream{bar: newProgress(g), what: "read the dump", r: os.Stdin}
	defer in.bar.clear()
	var ask func() ([]byte, error)
	if c.File != "-" {
		f, err := os.Open(c.File)
		if err != nil {
			return err
		}
		defer f.Close()
		if st, err := f.Stat(); err == nil && st.Mode().IsRegular() {
			in.total = st.Size()
		}
		in.r, ask = f, in.bar.clearBefore(passwordPrompt())
	}
	if in.total == 0 { // a pipe or terminal may block
		in.r = untilInterrupted(g.ctx, in.r)
	}
	loaded, err := recovery.MetaLoad(g.ctx, cfg, in, recovery.LoadRequest{DryRun: c.DryRun, ServerGone: c.ServerGone, Ask: ask, Vet: by.vet()})
	if err != nil {
		return err
	}
	in.bar.clear()
	if c.DryRun {
		return c.printRestored(g, &loaded, true)
	}
	g.noteAll(loaded.Lines(false))
	if loaded.Undoable {
		g.noteAll([]string{"the dump may lack later changes; " + c.undoAdvice(g, cfg.Group)})
	}
	node := cfg
	if cfg.Group != 0 {
		if node, err = c.load(g); err == nil {
			err = agent.RecordRestored(node, cfg.Group)
		}
		if err != nil {
			return err
		}
	}
	return g.out.done(map[string]string{"data": cfg.Data.Dir}, "loaded. Start the server with: %s", c.startCommand(&node))
}

// untilInterrupted wraps r so that a blocked Read fails when ctx ends. The goroutine that reads r may remain until
// the process exits.
func untilInterrupted(ctx context.Context, r io.Reader) io.Reader {
	out, in := io.Pipe()
	go func() {
		_, err := io.Copy(in, r)
		in.CloseWithError(err)
	}()
	context.AfterFunc(ctx, func() {
		in.CloseWithError(fsapi.Errorf(fsapi.Interrupted, "wait for the dump: %w", context.Cause(ctx)))
	})
	return out
}

func (c *metaHistoryCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	from, ferr := g.locations(c.From)
	drives, derr := g.locations(c.Drive)
	if err := errors.Join(ferr, derr); err != nil {
		return err
	}
	req := recovery.RestoreRequest{From: from, Drives: drives, Ask: passwordPrompt()}
	if len(from)+len(drives) == 0 { // only the metadata knows all drives
		if err := withVoter(cfg, &req); err != nil {
			g.noteAll([]string{"only the configured drives are listed: " + err.Error()})
		}
	}
	spans, err := recovery.MetaHistory(g.ctx, cfg, req)
	if err != nil {
		return err
	}
	failed := g.eachOtherGroup(&cfg, slices.Concat(from, drives), func(cfg config.Config) error {
		from, ferr := agent.GroupPlaces(from, cfg.Group)
		drives, derr := agent.GroupPlaces(drives, cfg.Group)
		more, err := recovery.MetaHistory(g.ctx, cfg, recovery.RestoreRequest{From: from, Drives: drives, Ask: passwordPrompt()})
		spans = append(spans, more...)
		return cmp.Or(ferr, derr, err)
	})
	stamp := func(t time.Time) string {
		if t.IsZero() {
			return "-"
		}
		return t.Format(time.RFC3339Nano)
	}
	return errors.Join(failed, g.out.value(spans, func(w io.Writer) {
		var t [][]any
		for _, s := range spans {
			t = append(t, []any{s.Drive, stamp(s.From), stamp(s.To), size(s.Bytes), stamp(s.ContentFrom), stamp(s.CompleteAt)})
		}
		rows(w, []any{"PLACE", "FROM", "TO", "SIZE", "CONTENT FROM", "COMPLETE AT"}, t)
	}))
}

func (c *metaRestoreCmd) Run(g *globals) error {
	if c.At.IsZero() && len(c.From) == 0 && len(c.Drive) == 0 && !c.Undo {
		return fsapi.Errorf(fsapi.Invalid, "give a time with --at, or a backup or drive with --from or --drive; --undo reverts the last restore")
	}
	r := restorer{g: g, dryRun: c.DryRun, inPlace: c.goesBack()}
	return r.run(c.configFlags, origins{c.From, c.Drive}, func(cfg config.Config, from origins) error {
		return c.restore(g, &r, cfg, from)
	})
}

func (c *metaRestoreCmd) goesBack() bool { return c.Undo || !c.At.IsZero() }

// withVoter sets req.Voter if the data directory of cfg is that of a voter.
func withVoter(cfg config.Config, req *recovery.RestoreRequest) error {
	dir := datadir.Layout{Path: cfg.Data.Dir}
	if err := dir.FinishCommit(dir.FS()); err != nil {
		return err
	}
	voter, ok, err := agent.OpenStoppedVoter(cfg)
	if ok && err == nil {
		req.Voter = voter
	}
	return err
}

// namesInQuestion is how many files a question names.
const namesInQuestion = 20

// restore restores one group, and prints the result.
func (c *metaRestoreCmd) restore(g *globals, by *restorer, cfg config.Config, from origins) error {
	if c.Undo && !c.DryRun {
		if err := refuseTakeover(g, cfg, "stop it first"); err != nil {
			return err
		}
	}
	v := &checkPrinter{g: g, bar: newProgress(g), restored: true}
	defer v.bar.clear()
	req := recovery.RestoreRequest{
		At: c.At.Time, Undo: c.Undo, From: from.backups, Drives: from.drives, DryRun: c.DryRun,
		LoseRetained: c.LoseRetained, AcceptLoss: c.AcceptLoss, WithMoved: c.WithMoved, Ask: passwordPrompt(), Vet: by.vet(),
		ServerGone: c.ServerGone || g.askedCluster(&by.survivors, cfg.Group),
	}
	if interactive(g) && !c.AcceptLoss {
		req.Confirm = func(p *recovery.Plan) error {
			v.bar.clear()
			g.noteAll(p.ContentLines(namesInQuestion))
			question, advice := "Restore all the same?", "'strake meta history' shows from when on all content is kept"
			if p.Gap != "" {
				question, advice = "Go back to the state before the gap?", "another drive may have the missing part: name all drives with --drive"
			}
			if !askYesNo(g, question) {
				return errors.New("nothing was changed: " + advice)
			}
			return nil
		}
	}
	if c.goesBack() {
		if err := withVoter(cfg, &req); err != nil && c.DryRun && len(from.backups) > 0 {
			g.noteAll([]string{"only the backup is tried, since the restore itself would fail on this node: " + err.Error()})
		} else if err != nil {
			return err
		}
	}
	r, err := recovery.MetaRestore(g.ctx, daemon.OpenOffline, cfg, req, v.event)
	if err != nil {
		return err
	}
	v.bar.clear()
	if err := c.printRestored(g, &r, c.DryRun); err != nil || c.DryRun {
		return err
	}
	return v.end(nil)
}

// printRestored prints what a restore has done, or would do.
func (f configFlags) printRestored(g *globals, r *recovery.RestoreResult, dryRun bool) error {
	switch {
	case g.JSON: // one line, as the events are
		return json.NewEncoder(g.out.w).Encode(r)
	case dryRun && r.As.IsZero():
		fmt.Fprintln(g.out.w, "would load the metadata")
	case dryRun:
		fmt.Fprintf(g.out.w, "would restore the metadata as of %s\n", r.As.Format(time.RFC3339Nano))
	default:
		fmt.Fprintf(g.out.w, "restored the metadata as of %s\n", r.As.Format(time.RFC3339Nano))
		if r.Kept != "" {
			fmt.Fprintf(g.out.w, "the previous metadata is in %s\n", r.Kept)
		}
	}
	for _, line := range r.Lines(dryRun) {
		fmt.Fprintln(g.out.w, line)
	}
	if r.Undoable && !dryRun {
		fmt.Fprintln(g.out.w, f.undoAdvice(g, r.Group))
	}
	return nil
}

// undoAdvice names the command that undoes the restore of a group.
func (f configFlags) undoAdvice(g *globals, group uint32) string {
	command := "strake meta restore --undo"
	if g.Data != defaultData() {
		command += " --data " + shell.Quote(g.Data)
	}
	for _, flag := range [][2]string{{"config", f.Config}, {"password-file", f.PasswordFile}, {"bucket", f.Bucket}} {
		if flag[1] != "" {
			command += " --" + flag[0] + " " + shell.Quote(flag[1])
		}
	}
	if f.Lease {
		command += " --single-writer-lease"
	}
	if group != 0 {
		command += fmt.Sprint(" --group ", group)
	}
	return "to undo this within 30 days, stop the server and run: " + command
}
