package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
)

type clusterCordonCmd struct {
	Name string `arg:"" help:"Name of the node."`
	yesFlag
}

func (c *clusterCordonCmd) Run(g *globals) error {
	v, err := postConfirmed(g, c.yesFlag, apiv1.CordonNode, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	return g.out.done(v, "node %s is cordoned: %s", c.Name, v.Note)
}

type clusterUncordonCmd struct {
	Name string `arg:"" help:"Name of the node."`
}

func (c *clusterUncordonCmd) Run(g *globals) error {
	v, err := postConfirmed(g, yesFlag{}, apiv1.UncordonNode, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	return g.out.done(v, "node %s is in use again%s", c.Name, noteText(v.Note))
}

type clusterDrainCmd struct {
	Name string `arg:"" help:"Name of the node."`
	Wait bool   `help:"Show progress until the node can be switched off. Otherwise the drain continues in the background, as it does after Ctrl-C or a restart."`
	yesFlag
}

func (c *clusterDrainCmd) Run(g *globals) error {
	v, err := postConfirmed(g, c.yesFlag, apiv1.DrainNode, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	if c.Wait {
		g.leaveGroup()
		return c.follow(g)
	}
	return g.out.done(v, "node %s is draining: %s", c.Name, v.Note)
}

// failoverTimeout is how long requests may fail while leadership moves.
const failoverTimeout = 30 * time.Second

// follow shows the progress of the drain until the node can be switched off.
func (c *clusterDrainCmd) follow(g *globals) error {
	bar := newProgress(g)
	defer bar.clear()
	var total int64
	answered := time.Now()
	for {
		n, err := c.drainingNode(g)
		if err == nil {
			answered = time.Now()
		}
		switch {
		case err != nil && time.Since(answered) > failoverTimeout:
			return err
		case err != nil: // leadership may be moving to another node
		case n.Drained:
			bar.clear()
			return g.out.done(n, "node %s: %s", c.Name, n.Note)
		case !n.Leader:
			total = max(total, n.StoredBytes)
			bar.show("move", total-n.StoredBytes, total, size)
		}
		if clock.Sleep(g.ctx, clock.Real, jobPoll) != nil {
			bar.clear()
			return errors.New("the drain continues in the background: 'strake cluster status' shows its progress")
		}
	}
}

// drainingNode returns the leader's view of the node, or an error if the drain was cancelled.
func (c *clusterDrainCmd) drainingNode(g *globals) (n api.ClusterNode, err error) {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.ShowCluster, api.Empty{})
	if err != nil {
		return n, err
	}
	for _, n := range v.Nodes {
		if n.Name == c.Name && n.AdminState != "" {
			return n, nil
		}
	}
	return n, fmt.Errorf("node %s is no longer being drained", c.Name)
}
