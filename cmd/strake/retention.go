package main

import (
	"cmp"
	"io"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type retentionCmd struct {
	Show    retentionShowCmd    `cmd:"" help:"Show the retention and legal hold of a file."`
	Set     retentionSetCmd     `cmd:"" help:"Protect a file from change and deletion until a given time."`
	Hold    retentionHoldCmd    `cmd:"" help:"Put a legal hold on a file: it cannot be changed or deleted until the hold is released."`
	Release retentionReleaseCmd `cmd:"" help:"Release a legal hold; retention until a time stays."`
}

type retentionShowCmd struct{ target }

func (c *retentionShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowRetention, c.req(), printRetention)
}

func printRetention(w io.Writer, r api.Retention) {
	state := "free: it can be changed"
	if r.Active {
		state = "held: it cannot be changed, moved or deleted"
	}
	hold := "no"
	if r.Hold {
		hold = "yes"
	}
	inert.Fprintf(w, "path        %s\nmode        %s\nuntil       %s\nlegal hold  %s\n%s\n", r.Path, cmp.Or(r.Mode, "none"), when(r.Until), hold, state)
}

type retentionSetCmd struct {
	target
	Mode     string   `help:"governance: the superuser can override it; compliance: nobody can; none: no retention until a time." enum:"governance,compliance,none" required:""`
	For      spanFlag `help:"How long from now, as in 365d." placeholder:"TIME" xor:"end"`
	Until    timeFlag `help:"Until when, as in 2027-01-31T00:00:00Z." placeholder:"TIME" xor:"end"`
	Override bool     `help:"End governance retention sooner."`
	yesFlag
}

func (c *retentionSetCmd) Run(g *globals) error {
	end := c.Until.Time
	if end.IsZero() {
		end = c.For.fromNow().Truncate(time.Second)
	}
	return c.For.sendPeriod(func(period time.Duration) error {
		return setRetention(g, c.yesFlag, api.RetentionSet{Volume: c.Volume, Path: c.Path, Mode: c.Mode, Until: end, For: period, Override: c.Override})
	})
}

func setRetention(g *globals, yes yesFlag, req api.RetentionSet) error {
	return reportConfirmed(g, yes, apiv1.SetRetention, req, printRetention)
}

type retentionHoldCmd struct{ target }

func (c *retentionHoldCmd) Run(g *globals) error { return setHold(g, yesFlag{}, c.target, true) }

type retentionReleaseCmd struct {
	target
	yesFlag
}

func (c *retentionReleaseCmd) Run(g *globals) error { return setHold(g, c.yesFlag, c.target, false) }

func setHold(g *globals, yes yesFlag, t target, on bool) error {
	return setRetention(g, yes, api.RetentionSet{Volume: t.Volume, Path: t.Path, Hold: &on})
}
