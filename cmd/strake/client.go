package main

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type clientCmd struct {
	List   clientListCmd   `cmd:"" default:"1" help:"List the computers and apps that have access."`
	Remove clientRemoveCmd `cmd:"" help:"End the access of a computer or app at once, with the clients, folder shares and links that were created with it."`
	Mounts clientMountsCmd `cmd:"" help:"List the connected mounts, on this machine and others."`
}

type clientListCmd struct {
	User string `help:"List only the clients of this user." placeholder:"NAME"`
}

func (c *clientListCmd) Run(g *globals) error {
	return report(g, apiv1.ListPaired, api.PairedDevicesReq{User: c.User}, func(w io.Writer, l api.PairedDevices) {
		if len(l.Devices) == 0 {
			fmt.Fprintln(w, "no device is paired: 'strake pair' adds a computer, and 'strake app-password' a phone")
			return
		}
		var t [][]any
		for _, d := range l.Devices {
			now := disabledText(d.Disabled)
			if d.Mounted {
				now = "mounted"
			}
			t = append(t, []any{d.User, d.Name, d.Kind, when(d.Created), d.ID, now})
		}
		rows(w, []any{"USER", "DEVICE", "KIND", "ADDED", "ID", "NOW"}, t)
	})
}

type clientRemoveCmd struct {
	Device string `arg:"" name:"client" help:"Name or id, as strake client list shows it."`
	User   string `help:"Owner of the client, if several have its name." placeholder:"NAME"`
	keepFlag
}

func (c *clientRemoveCmd) Run(g *globals) error {
	return report(g, apiv1.RevokePaired, api.PairedRevoke{Name: c.Device, User: c.User, Keep: c.Keep}, func(w io.Writer, d api.PairedDevice) {
		inert.Fprintf(w, "revoked %s of %s\n", d.Name, d.User)
		printGrants(w, alsoEnded, d.Ended)
		inert.Fprintf(w, "an administrator sees what it has changed with: strake audit --user %s\n", d.ID)
	})
}

type clientMountsCmd struct{}

func (c *clientMountsCmd) Run(g *globals) error {
	return report(g, apiv1.ListClients, api.Empty{}, func(w io.Writer, l api.Clients) {
		if len(l.Clients) == 0 {
			fmt.Fprintln(w, "no mounts are connected")
			return
		}
		var t [][]any
		for _, d := range l.Clients {
			who, what := d.Host, d.Volume
			switch {
			case who == "" && d.Address == "":
				who = "(this server)"
			case who == "":
				who = d.Address
			case d.Address != "":
				who += " (" + d.Address + ")"
			}
			if d.Path != "" {
				what = d.Path
			}
			if d.ReadOnly {
				what += ", read-only"
			}
			t = append(t, []any{who, d.Door, what, cmp.Or(d.Dir, "-"), seenText(&d)})
		}
		rows(w, []any{"WHO", "BY", "WHAT", "MOUNTED AT", "SEEN"}, t)
	})
}

// seenText formats the time since the server last heard from a client.
func seenText(d *api.Client) string {
	if d.SilentSeconds == 0 {
		return "now"
	}
	return (time.Duration(d.SilentSeconds) * time.Second).String() + " ago"
}
