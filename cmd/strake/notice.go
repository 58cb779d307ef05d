package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type noticeCmd struct {
	List noticeListCmd `cmd:"" help:"List notices, newest first."`
	Test noticeTestCmd `cmd:"" help:"Send a test message to all recipients of notices."`
}

type noticeListCmd struct {
	Open  bool     `help:"Only open notices."`
	Since timeFlag `help:"Only what began or ended after this moment." placeholder:"MOMENT"`
	Limit int      `help:"Maximum notices, up to 1000." default:"30"`
}

// Help implements kong.HelpProvider.
func (*noticeListCmd) Help() string {
	return `Examples:
  strake notice list --open              what needs attention now
  strake notice list --since 2027-01-31  what happened since that day`
}

func (c *noticeListCmd) Run(g *globals) error {
	since := ""
	if !c.Since.IsZero() {
		since = c.Since.Format(time.RFC3339Nano)
	}
	return report(g, apiv1.ListNotices, api.NoticesReq{Since: since, Limit: c.Limit, OnlyActive: c.Open},
		func(w io.Writer, l api.Notices) { printNotices(w, l.Notices, c.Open) })
}

func printNotices(w io.Writer, list []api.Notice, open bool) {
	if len(list) == 0 && open {
		fmt.Fprintln(w, "nothing needs attention")
	} else if len(list) == 0 {
		fmt.Fprintln(w, "no notices")
	}
	for i := range list {
		n := &list[i]
		state := ""
		switch {
		case n.Ended != nil:
			state = " (over since " + when(*n.Ended) + ")"
		case n.IsCondition:
			state = " (now)"
		}
		inert.Fprintf(w, "%s  %-8s  %s%s\n", when(n.Time), n.Level, n.Text, state)
		if n.Remedy != "" && n.Ended == nil {
			inert.Fprintf(w, "%31s%s\n", "", n.Remedy)
		}
	}
}

type noticeTestCmd struct{}

// Help implements kong.HelpProvider.
func (*noticeTestCmd) Help() string {
	return `Examples:
  strake notice test

[notify] in the configuration lists the recipients: see docs/guides/monitoring.md. The exit code is 1 if a message could not be delivered.`
}

func (*noticeTestCmd) Run(g *globals) error {
	t, err := client.Invoke(g.ctx, g.client(), apiv1.TestNotices, api.Empty{})
	if err != nil {
		return err
	}
	if err := g.out.value(t, func(w io.Writer) {
		for _, r := range t.Receivers {
			if r.Error != "" {
				fmt.Fprintf(w, "%s: failed: %s\n", r.Name, r.Error)
				continue
			}
			fmt.Fprintf(w, "%s: sent\n", r.Name)
		}
	}); err != nil {
		return err
	}
	if slices.ContainsFunc(t.Receivers, func(r api.NoticeReceiver) bool { return r.Error != "" }) {
		return exitError{1, nil}
	}
	return nil
}
