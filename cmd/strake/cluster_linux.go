//go:build !clientonly

package main

import (
	"os"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/daemon"
)

func (c *clusterJoinCmd) Run(g *globals) error {
	cfg, err := c.load(g)
	if err != nil {
		return err
	}
	if c.Name != "" {
		cfg.Cluster.Name = c.Name
	}
	text, err := c.invite(os.Stdin)
	if err != nil {
		return err
	}
	v, err := agent.Join(g.ctx, cfg, text)
	if err != nil {
		return err
	}
	g.noteAll(v.Notes)
	return g.out.done(v, "this machine is node %s now. Start its server with the same options: strake serve --data %s", v.Node, v.Data)
}

func (c *clusterRecoverCmd) Run(g *globals) error {
	cfg, err := c.load(g)
	if err != nil {
		return err
	}
	v, err := agent.Recover(g.ctx, cfg, c.Alone)
	if err != nil {
		return err
	}
	if v.Alone {
		return g.out.done(v, "node %s continues alone: start its server. Never start the lost nodes again with their old data directories", v.Node)
	}
	last := "older than its log"
	if !v.Last.IsZero() {
		last = "of " + v.Last.UTC().Format(time.RFC3339)
	}
	return g.out.done(v, "node %s has term %d, index %d; its newest change is %s.\nRun this on each remaining node, and choose the one with the highest term, and of these the highest index. There, add --alone", v.Node, v.Term, v.Index, last)
}

func (c *clusterGroupServeCmd) Run(g *globals) error {
	return daemon.ServeGroup(g.ctx, g.end.serving(), os.Stdin, os.Stdout)
}
