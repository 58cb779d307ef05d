package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type warmupCmd struct {
	target
	Tier string `help:"Tier to bring it to: hot, warm or cold (default: the hottest that the policy names)." enum:",hot,warm,cold" default:""`
}

func (c *warmupCmd) Run(g *globals) error {
	at := c.req()
	var last api.WarmupEvent
	p := newProgress(g)
	err := client.Stream(g.ctx, g.client(), apiv1.Warmup, api.Warmup{Volume: at.Volume, Path: at.Path, Tier: c.Tier}, func(ev api.WarmupEvent) error {
		last = ev
		p.show(fmt.Sprintf("%d files, %d segments", ev.Files, ev.Segments), ev.PromotedBytes+ev.CachedBytes, 0, size)
		if ev.Problem != "" {
			p.clear()
			inert.Fprintf(os.Stderr, "%s\n", ev.Problem)
		}
		if ev.Error != "" {
			return errors.New(ev.Error)
		}
		return nil
	})
	p.clear()
	if err == nil && !last.End {
		err = errors.New("the server stopped before the warmup finished: run it again to resume")
	}
	if err != nil {
		return err
	}
	if err := g.out.value(last, func(w io.Writer) {
		fmt.Fprintf(w, "%s in %s: %s promoted, %s cached\n",
			number(last.Files, "file"), number(last.Segments, "segment"), size(last.PromotedBytes), size(last.CachedBytes))
	}); err != nil {
		return err
	}
	if last.Failed > 0 {
		return fmt.Errorf("%d segments stay where they are", last.Failed)
	}
	return nil
}

type evictCmd struct {
	Path   string `arg:"" optional:"" in:"volume" help:"Path in the volume (default, with --tier: everything)."`
	Volume string `help:"Volume (default: the default one)." short:"V"`
	Tier   string `help:"Tier to take copies from: hot, warm or cold (default: any tier whose data also has a pinned copy in a colder one)." enum:",hot,warm,cold" default:""`
}

func (c *evictCmd) Run(g *globals) error {
	if c.Path == "" && c.Tier == "" {
		return fsapi.Errorf(fsapi.Invalid, "give a path, or --tier for everything on that tier")
	}
	return report(g, apiv1.Evict, api.Evict{Volume: c.Volume, Path: c.Path, Tier: c.Tier}, func(w io.Writer, r api.EvictReport) {
		fmt.Fprintf(w, "evicted %s (%s)\n", number(r.Copies, "copy"), size(r.Bytes))
		switch {
		case r.Copies > 0 || len(r.SkipReasons) > 0:
		case r.Evictable:
			fmt.Fprintln(w, "nothing is left to evict: the data was evicted before, or is so small or so new that it is kept with the metadata")
		default:
			fmt.Fprintln(w, "nothing there has an evictable copy: a policy marks it, as in copies=hot:1:evictable,cold:1")
		}
		for _, k := range countDuplicates(r.SkipReasons) {
			inert.Fprintf(w, "kept: %s\n", k)
		}
	})
}

// countDuplicates merges equal lines, and appends their count.
func countDuplicates(lines []string) (list []string) {
	times := map[string]int{}
	for _, l := range lines {
		if times[l]++; times[l] == 1 {
			list = append(list, l)
		}
	}
	for i, l := range list {
		if times[l] > 1 {
			list[i] = fmt.Sprintf("%s (%d times)", l, times[l])
		}
	}
	return list
}
