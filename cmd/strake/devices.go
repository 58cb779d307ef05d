package main

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

type devicesCmd struct{}

func (c *devicesCmd) Run(g *globals) error {
	return report(g, "GET", "/v1/devices", api.Empty{}, func(w io.Writer, l api.Clients) {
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

// seenText is when a client was there last.
func seenText(d *api.Client) string {
	if d.SilentSeconds == 0 {
		return "now"
	}
	return (time.Duration(d.SilentSeconds) * time.Second).String() + " ago"
}
