package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/topscreen"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type topCmd struct {
	inGroup
	Once   bool          `help:"Print once and exit. This is the default without a terminal."`
	Every  time.Duration `help:"Refresh interval, from 1s to 30s. Rates are averages over it." default:"2s"`
	Sort   string        `help:"Sort by calls, bytes, latency or errors." enum:"calls,bytes,latency,errors" default:"calls"`
	Filter string        `help:"Only lines that contain this text."`
}

// Help is shown below the flags.
func (*topCmd) Help() string {
	return `Press ? for the keys and q to leave.

Examples:

    strake top
    strake top --sort latency --filter photos
    strake top --json --every 10s`
}

func (c *topCmd) Run(g *globals) error {
	if c.Every < time.Second || c.Every > 30*time.Second {
		return fsapi.Errorf(fsapi.Invalid, "--every %v: want 1s to 30s", c.Every)
	}
	fetch := func(every time.Duration) (api.Activity, error) {
		seconds := int((every + time.Second - 1) / time.Second)
		return client.Invoke(g.ctx, g.client(), apiv1.Activity, api.ActivityReq{Seconds: seconds})
	}
	v := &topscreen.View{Order: c.Sort, Filter: c.Filter}
	if !c.Once && !g.JSON && term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stdout.Fd())) {
		return (&topscreen.Screen{View: v, Every: c.Every, Fetch: fetch, Out: os.Stdout, In: os.Stdin}).Run(g.ctx)
	}
	a, err := fetch(c.Every)
	if err != nil {
		return err
	}
	// The first reply covers only one second. For a longer interval, wait and fetch again.
	if wait := c.Every - a.To.Sub(a.From); wait > time.Second/2 && c.Every > 2*time.Second {
		if err := clock.Sleep(g.ctx, clock.Real, wait); err != nil {
			return err
		}
		if a, err = fetch(c.Every); err != nil {
			return err
		}
	}
	return g.out.value(a, func(w io.Writer) {
		for _, l := range v.Lines(&a, 0, 0) {
			fmt.Fprintln(w, l.Text)
		}
	})
}
