package main

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/shell"
)

type nbdCmd struct {
	Create  nbdCreateCmd  `cmd:"" help:"Create a disk. It takes space as it is written."`
	List    nbdListCmd    `cmd:"" help:"List disks."`
	Resize  nbdResizeCmd  `cmd:"" help:"Change the size of a disk. Clients see it when they attach it again."`
	Set     nbdSetCmd     `cmd:"" help:"Make a disk exclusive or shared."`
	Release nbdReleaseCmd `cmd:"" help:"Forget the clients that a disk had when its server stopped. Use it only if they will not reconnect."`
	Remove  nbdRemoveCmd  `cmd:"" help:"Remove a disk (to the trash)."`
}

// deviceArgs are the argument and flag that name a virtual disk.
type deviceArgs struct {
	Name   string `arg:"" help:"Name of the disk."`
	Volume string `help:"Volume." short:"V"`
}

type nbdCreateCmd struct {
	deviceArgs
	Size      sizeFlag `arg:"" help:"Its size, such as 10GiB."`
	Exclusive bool     `help:"Admit one client at a time, as a file system such as ext4 needs."`
	Listen    string   `help:"Also serve all disks over TCP at this address, such as 0.0.0.0:10809. This sets nbd.listen. Without nbd.client_ca, anyone who reaches it can change every disk." placeholder:"HOST:PORT"`
	yesFlag
}

func (c *nbdCreateCmd) Run(g *globals) error {
	d, err := client.Invoke(g.ctx, g.client(), apiv1.CreateDevice, api.DeviceChange{Volume: c.Volume, Name: c.Name, Size: int64(c.Size), Exclusive: c.Exclusive})
	if err != nil {
		return err
	}
	if !d.Exclusive {
		printWarning("two machines can attach this disk at once, which corrupts a file system such as ext4: " +
			shell.Inline("strake nbd set %s --exclusive --volume %s", d.Name, d.Volume) + " prevents that")
	}
	if c.Listen == "" {
		return g.out.done(d, "made disk %s of %s", d.Export, size(d.Size))
	}
	changed, err := postConfirmed(g, c.yesFlag, apiv1.SetConfig, api.SettingsChange{Set: config.Shared{"nbd.listen": c.Listen}})
	if err != nil {
		return fmt.Errorf("made disk %s, but it is not served over TCP: %w. To try again, run 'strake config set nbd.listen=HOST:PORT'", d.Export, err)
	}
	g.noteAll(changed.Notes)
	host, port, _ := net.SplitHostPort(c.Listen) // Validate has checked it
	if ip := net.ParseIP(host); host == "" || ip.IsUnspecified() {
		host = "SERVER"
	}
	return g.out.done(d, "made disk %s of %s\nattach it with: nbd-client %s %s -N %s /dev/nbd0", d.Export, size(d.Size), host, port, shell.Quote(d.Export))
}

// Validate refuses a malformed address before the disk is made.
func (c *nbdCreateCmd) Validate() error {
	_, port, _ := net.SplitHostPort(c.Listen) // an error leaves no port
	if n, err := strconv.ParseUint(port, 10, 16); c.Listen != "" && (err != nil || n == 0) {
		return fmt.Errorf("--listen %q: want HOST:PORT, such as 127.0.0.1:10809, or 0.0.0.0:10809 for other machines", c.Listen)
	}
	return nil
}

type nbdSetCmd struct {
	deviceArgs
	Exclusive bool `help:"Admit one client at a time, from the next attachment on." xor:"sharing" required:""`
	Shared    bool `help:"Admit several clients, as live migration needs." xor:"sharing" required:""`
}

func (c *nbdSetCmd) Run(g *globals) error {
	d, err := client.Invoke(g.ctx, g.client(), apiv1.SetDevice, api.DeviceChange{Volume: c.Volume, Name: c.Name, Exclusive: c.Exclusive})
	if err != nil {
		return err
	}
	if d.Exclusive {
		return g.out.done(d, "disk %s admits one client at a time", d.Export)
	}
	return g.out.done(d, "disk %s admits several clients", d.Export)
}

type nbdReleaseCmd struct{ deviceArgs }

func (c *nbdReleaseCmd) Run(g *globals) error {
	d, err := client.Invoke(g.ctx, g.client(), apiv1.ReleaseDevice, api.DeviceChange{Volume: c.Volume, Name: c.Name})
	if err != nil {
		return err
	}
	return g.out.done(d, "disk %s no longer waits for disconnected clients", d.Export)
}

type nbdListCmd struct {
	Volume string `help:"Only those of this volume." short:"V"`
}

func (c *nbdListCmd) Run(g *globals) error {
	return report(g, apiv1.ListDevices, api.Named{Name: c.Volume}, func(w io.Writer, l api.Devices) {
		var t [][]any
		var exclusive []string
		for _, d := range l.Devices {
			t = append(t, []any{d.Export, size(d.Size), size(d.UsedBytes), cmp.Or(d.OpenMode, "-")})
			if d.Exclusive {
				exclusive = append(exclusive, d.Export)
			}
		}
		rows(w, []any{"DISK", "SIZE", "USED", "IN USE"}, t)
		if exclusive != nil {
			fmt.Fprintf(w, "one client at a time: %s\n", strings.Join(exclusive, ", "))
		}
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
