package main

import (
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

type clockCmd struct {
	Accept clockAcceptCmd `cmd:"" help:"Declare the server's date right. The time for which it was off then counts for the trash, retention and other expiry."`
}

type clockAcceptCmd struct {
	inGroup
	yesFlag
}

func (c *clockAcceptCmd) Run(g *globals) error {
	return reportConfirmed(g, c.yesFlag, apiv1.AcceptClock, api.Empty{}, func(w io.Writer, _ api.Warned) {
		fmt.Fprintln(w, "the store trusts the server's date")
	})
}
