//go:build (linux || darwin) && !clientonly

package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/problem"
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
	return g.out.done(v, "this machine is node %s now. Start its server with: %s", v.Node, c.startCommand(&cfg))
}

func (c *clusterRecoverCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	v, err := agent.Recover(g.ctx, cfg, c.Alone)
	if err != nil {
		return err
	}
	var groups string
	others, failed := g.otherGroups(&cfg)
	for _, number := range others {
		var part agent.Remains
		in, err := groupConfig(cfg, number)
		if err == nil {
			part, err = agent.Recover(g.ctx, in, c.Alone)
		}
		switch {
		case err != nil:
			failed = errors.Join(failed, fmt.Errorf("group %d was left as it is: repeat the command with --group %[1]d, here or on another voter: %w", number, err))
			continue
		case c.Alone:
			groups = problem.Lines(groups, fmt.Sprintf("group %d continues alone, too, from %s", number, logPosition(&part)))
		default:
			groups = problem.Lines(groups, fmt.Sprintf("group %d has %s", number, logPosition(&part)))
		}
		v.Groups = append(v.Groups, part)
	}
	if v.Alone {
		return errors.Join(failed, g.out.done(v, "node %s continues alone: start its server. Never start the lost nodes again with their old data directories%s", v.Node, noteText(groups)))
	}
	if groups != "" {
		groups += "\nIf another node has more of a group, recover each group where it has the most, with --alone --group N: --alone by itself takes all groups from this node, and asks no other"
	}
	return errors.Join(failed, g.out.done(v, "node %s has %s.\nRun this on each remaining node, and choose the one with the highest term, and of these the highest index. There, add --alone%s",
		v.Node, logPosition(&v), noteText(groups)))
}

// logPosition says how much of a group's log a voter has.
func logPosition(r *agent.Remains) string {
	last := "older than its log"
	if !r.Last.IsZero() {
		last = "of " + r.Last.UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("term %d, index %d; its newest change is %s", r.Term, r.Index, last)
}
