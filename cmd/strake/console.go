package main

import (
	"io"
	"os"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type consoleCmd struct{}

// Run prints only the link to standard output, so that it can be given to a browser's command.
func (c *consoleCmd) Run(g *globals) error {
	return report(g, apiv1.CreateConsoleLink, api.Empty{}, func(w io.Writer, v api.ConsoleLink) {
		inert.Fprintf(w, "%s\n", v.URL)
		for _, other := range v.OtherURLs {
			inert.Fprintf(os.Stderr, "or: %s\n", other)
		}
		inert.Fprintf(os.Stderr, "The link signs in once, until %s.\n", v.Expires.Local().Format("15:04"))
	})
}
