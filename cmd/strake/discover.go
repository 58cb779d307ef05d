package main

import (
	"fmt"
	"io"
	"time"

	"github.com/strakefs/strake/internal/transport/discovery"
)

type discoverCmd struct {
	Wait time.Duration `help:"How long to wait for answers." default:"2s"`
}

func (c *discoverCmd) Run(g *globals) error {
	list, err := discovery.Find(g.ctx, c.Wait)
	if err != nil {
		return err
	}
	return g.out.value(list, func(w io.Writer) {
		if len(list) == 0 {
			fmt.Fprintln(w, "no server found on the local network: a server is announced only if discovery.announce is set and it "+
				"listens on an address that other machines can reach")
			return
		}
		var t [][]any
		for _, s := range list {
			t = append(t, []any{s.Name, s.URL(), s.Version, s.TLS})
		}
		rows(w, []any{"SERVER", "ADDRESS", "VERSION", "TLS"}, t)
	})
}
