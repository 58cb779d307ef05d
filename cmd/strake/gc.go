package main

import (
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type gcCmd struct {
	inGroup
	Now        bool `help:"Do not wait for gc.delay before deleting, and defragment files first."`
	Unreadable bool `help:"Also delete dead or unrecorded segments that are too damaged to list their contents, after checking that no metadata refers to them. What can still be read of an unrecorded one goes to lost+found."`
	Surplus    bool `help:"End the grace period of the copies that a changed policy no longer asks for. They are removed in the background."`
	TakeOver   bool `help:"With --now, on a store whose bucket was full when this server started: confirm that no other server of the store runs."`
	yesFlag
}

func (c *gcCmd) Run(g *globals) error {
	return reportConfirmed(g, c.yesFlag, apiv1.GC, api.GC{
		SkipDelay: c.Now, Unreadable: c.Unreadable, Surplus: c.Surplus, TakeOver: c.TakeOver,
	}, func(w io.Writer, r api.GCReport) {
		fmt.Fprintf(w, "freed %s\n", size(r.FreedBytes))
		if c.Surplus {
			fmt.Fprintln(w, "surplus copies are removed in the background: 'strake flush --copies' waits for that")
		}
		if r.Condemned > 0 && !c.Now {
			fmt.Fprintln(w, "more will be freed after gc.delay; --now does not wait, but is refused in a cluster with failover")
		}
		fmt.Fprintf(w, "packed %d frames, swept %d chunks, compacted %d segments, condemned %d, deleted %d, %d orphan files\n",
			r.Packed, r.Swept, r.Compacted, r.Condemned, r.Deleted, r.Orphans)
		if r.Unreadable > 0 {
			fmt.Fprintf(w, "%d of them could not be read\n", r.Unreadable)
		}
		if r.QuarantinedBytes > 0 {
			fmt.Fprintln(w, quarantineSummary(&api.Quarantine{Bytes: r.QuarantinedBytes}))
		}
		for _, k := range r.SkipReasons {
			inert.Fprintf(w, "kept: %s\n", k)
		}
	})
}
