package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

// target is a path of a volume on the command line.
type target struct {
	Path   string `arg:"" in:"volume" help:"Path in the volume."`
	Volume string `help:"Volume (default: the default one)." short:"V"`
}

func (t target) req() api.PathReq { return api.PathReq{Volume: t.Volume, Path: t.Path} }

type policyCmd struct {
	Set   policySetCmd   `cmd:"" help:"Change the storage policy of a path. Other keys are kept, and existing data is converted in the background."`
	Show  policyShowCmd  `cmd:"" help:"Show a path's own policy, its effective policy, and pending work."`
	Unset policyUnsetCmd `cmd:"" help:"Remove a path's own policy."`
}

type policySetCmd struct {
	target
	Policy []string `arg:"" help:"key=value pairs, such as copies=hot:2,cold:1 compression=zstd-9. copies lists all copies, not only additional ones. key=inherit removes one key, and all=inherit removes every key that you do not give."`
	yesFlag
}

func (c *policySetCmd) Run(g *globals) error {
	err := setPolicy(g, c.yesFlag, c.target, strings.Join(c.Policy, " "))
	if err == nil {
		warnOfExistingFiles(g, c.target, c.Policy)
	}
	return err
}

func setPolicy(g *globals, yes yesFlag, t target, text string) error {
	return reportConfirmed(g, yes, apiv1.SetPolicy, api.PolicySet{Volume: t.Volume, Path: t.Path, Policy: text}, printPolicy)
}

func printPolicy(w io.Writer, p api.Policy) {
	inert.Fprintf(w, "path     %s\nown      %s\nholds    %s\n", p.Path, cmp.Or(p.Explicit, "(none)"), p.Effective)
	if p.Note != "" {
		fmt.Fprintf(w, "note     %s\n", p.Note)
	}
	for _, j := range p.Relayouts {
		note := strings.TrimSpace(j.Error + " " + j.Note)
		if note != "" {
			note = ": " + note
		}
		state := j.State
		if progress := jobProgress(j); progress != "0" {
			state += ", " + progress
		}
		inert.Fprintf(w, "to come  relayout of %s, %s (job %d)%s\n", j.Args[1], state, j.ID, note)
	}
	switch {
	case p.Backlog.Segments > 0 || p.Backlog.Paths > 0 && len(p.Relayouts) == 0:
		fmt.Fprintf(w, "to come  of the whole store %s (strake pending)\n", backlogLine(p.Backlog))
	case len(p.Relayouts) == 0:
		fmt.Fprintln(w, "to come  nothing: no relayout is left to do, and no copies are pending")
	}
}

type policyShowCmd struct{ target }

func (c *policyShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowPolicy, c.req(), printPolicy)
}

type policyUnsetCmd struct {
	target
	yesFlag
}

func (c *policyUnsetCmd) Run(g *globals) error { return setPolicy(g, c.yesFlag, c.target, "") }
