package main

import (
	"fmt"
	"os"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/shell"
)

type driveMirrorCmd struct {
	Name   string `arg:"" optional:"" help:"Name of the drive that was added (default: any beside the first copy)."`
	Volume string `help:"Volume (default: the default one)." short:"V"`
}

func (c *driveMirrorCmd) Run(g *globals) error {
	req := api.MirrorReq{Volume: c.Volume}
	if c.Name != "" {
		d, err := client.Invoke(g.ctx, g.client(), apiv1.ShowDrive, api.Named{Name: c.Name})
		if err != nil {
			return err
		}
		req.Tier = d.Tier
	}
	m, err := client.Invoke(g.ctx, g.client(), apiv1.AddMirror, req)
	if err != nil {
		return err
	}
	return g.out.done(m, "%s", mirrorText(&m))
}

func mirrorText(m *api.Mirror) inert.Lines {
	then := " Existing files are copied in the background: 'strake flush --copies' waits for that."
	if m.Copies == m.Before {
		then = " That was so already."
	}
	return inert.Lines(m.Text+then) + noteText(m.Note)
}

// mirror gives the files a copy on a drive that was just added, if the flag or a person says so.
func (c *driveAddCmd) mirror(g *globals, d *api.Drive) error {
	req := api.MirrorReq{Tier: d.Tier}
	if c.Mirror == nil && interactive(g) {
		plan, err := client.Invoke(g.ctx, g.client(), apiv1.PlanMirror, req)
		if err == nil && plan.Recommended { // an earlier release has no such route
			inert.Fprintf(onTerminal(os.Stderr), "It can hold another copy of your files. %s\n", inert.Lines(plan.Text)+noteText(plan.Note))
			c.Mirror = new(askYesNo(g, "Keep them that way? Otherwise "+shell.Inline("strake drive mirror %s", d.Name)+" does it later."))
		}
	}
	if c.Mirror == nil || !*c.Mirror {
		return nil
	}
	m, err := client.Invoke(g.ctx, g.client(), apiv1.AddMirror, req)
	if err != nil {
		return fmt.Errorf("drive %s was added, but the copies are unchanged: %w", d.Name, err)
	}
	if g.JSON { // the JSON output is a single document, which Run has printed
		return nil
	}
	return g.out.done(m, "%s", mirrorText(&m))
}
