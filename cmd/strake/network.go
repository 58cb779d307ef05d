package main

import (
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type networkCmd struct {
	Show  networkShowCmd  `cmd:"" default:"1" help:"Show whether other machines reach the server, and at which addresses."`
	Open  networkOpenCmd  `cmd:"" help:"Let other machines reach the console, REST, WebDAV and S3 with HTTPS, and announce the server. NFS, 9P and NBD stay as they are."`
	Close networkCloseCmd `cmd:"" help:"Let only this machine reach the console, REST, WebDAV and S3. HTTPS stays on."`
}

type networkShowCmd struct{}

func (c *networkShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowNetwork, api.Empty{}, printNetwork)
}

type networkOpenCmd struct{ yesFlag }

func (c *networkOpenCmd) Run(g *globals) error {
	return reportConfirmed(g, c.yesFlag, apiv1.SetNetwork, api.NetworkChange{Open: true}, printNetwork)
}

type networkCloseCmd struct{}

func (c *networkCloseCmd) Run(g *globals) error {
	return report(g, apiv1.SetNetwork, api.NetworkChange{}, printNetwork)
}

func printNetwork(w io.Writer, v api.Network) {
	if v.Open {
		fmt.Fprintln(w, "open to the network, with HTTPS")
	} else if len(v.Obstacles) == 0 {
		fmt.Fprintln(w, "not open to the network with HTTPS: 'strake network open' opens it")
	} else {
		fmt.Fprintln(w, "not open to the network with HTTPS")
	}
	for _, url := range v.Console {
		inert.Fprintf(w, "console     %s/\n", url)
	}
	if v.Fingerprint != "" {
		inert.Fprintf(w, "authority   SHA-256 %s\n", v.Fingerprint)
	}
	if v.Certificate != "" {
		inert.Fprintf(w, "certificate SHA-256 %s\n", v.Certificate)
	}
	if v.Fingerprint != "" {
		at := apiv1.CACertificate.Path
		if len(v.Console) > 0 {
			at = v.Console[0] + at
		}
		inert.Fprintf(w, "a browser warns about this certificate: compare its fingerprint and go on, or install the authority from %s\n", at)
	}
	for _, note := range append(v.Obstacles, v.Notes...) {
		inert.Fprintf(w, "note: %s\n", note)
	}
}
