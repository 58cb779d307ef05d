package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

type nbdCmd struct {
	Create nbdCreateCmd `cmd:"" help:"Create a disk. It takes space as it is written."`
	List   nbdListCmd   `cmd:"" help:"List disks."`
	Resize nbdResizeCmd `cmd:"" help:"Change the size of a disk. Clients see it when they attach it again."`
	Remove nbdRemoveCmd `cmd:"" help:"Remove a disk (to the trash)."`
}

// deviceArgs are the argument and flag that name a virtual disk.
type deviceArgs struct {
	Name   string `arg:"" help:"Name of the disk."`
	Volume string `help:"Volume." short:"V"`
}

type nbdCreateCmd struct {
	deviceArgs
	Size sizeFlag `arg:"" help:"Its size, such as 10GiB."`
}

func (c *nbdCreateCmd) Run(g *globals) error {
	d, err := client.Invoke(g.ctx, g.client(), apiv1.CreateDevice, api.DeviceChange{Volume: c.Volume, Name: c.Name, Size: int64(c.Size)})
	if err != nil {
		return err
	}
	return g.out.done(d, "made disk %s of %s", d.Export, size(d.Size))
}

type nbdListCmd struct {
	Volume string `help:"Only those of this volume." short:"V"`
}

func (c *nbdListCmd) Run(g *globals) error {
	return report(g, apiv1.ListDevices, api.Named{Name: c.Volume}, func(w io.Writer, l api.Devices) {
		var t [][]any
		for _, d := range l.Devices {
			t = append(t, []any{d.Export, size(d.Size), size(d.UsedBytes), cmp.Or(d.OpenMode, "-")})
		}
		rows(w, []any{"DISK", "SIZE", "USED", "IN USE"}, t)
		if l.Socket != "" && len(l.Devices) > 0 {
			fmt.Fprintf(w, "attach one with: nbd-client -unix %s -N %s /dev/nbd0\n", l.Socket, l.Devices[0].Export)
		}
	})
}

type nbdResizeCmd struct {
	deviceArgs
	Size  sizeFlag `arg:"" help:"Its new size, such as 20GiB."`
	Force bool     `help:"Allow shrinking, even if the disk is in use. Data beyond the new end is lost."`
}

func (c *nbdResizeCmd) Run(g *globals) error {
	d, err := client.Invoke(g.ctx, g.client(), apiv1.ResizeDevice, api.DeviceChange{Volume: c.Volume, Name: c.Name, Size: int64(c.Size), Force: c.Force})
	if err != nil {
		return err
	}
	return g.out.done(d, "disk %s has %s now", d.Export, size(d.Size))
}

type nbdRemoveCmd struct {
	deviceArgs
	Force bool `help:"Remove it even if it is in use."`
}

func (c *nbdRemoveCmd) Run(g *globals) error {
	d, err := client.Invoke(g.ctx, g.client(), apiv1.RemoveDevice, api.DeviceChange{Volume: c.Volume, Name: c.Name, Force: c.Force})
	if err != nil {
		return err
	}
	return g.out.done(d, "removed disk %s", d.Export)
}
