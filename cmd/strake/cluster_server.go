//go:build (linux || darwin) && !clientonly

package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
)

func (c *clusterJoinCmd) Run(g *globals) error {
	cfg, err := c.loadToCreate(g)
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

func (c *clusterSalvageCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	paths := absolute([]string{c.Dir, c.To})
	dir, to := datadir.Layout{Path: paths[0]}, paths[1]
	if cfg.Group != 0 {
		if to, err = agent.GroupPlace(to, cfg.Group); err != nil {
			return err
		}
	}
	last, err := recovery.BackUpRetired(g.ctx, cfg, dir, agent.RetiredLog{Dir: dir}, to)
	if err != nil {
		return err
	}
	return g.out.done(api.MetaBackedUp{Location: to, AsOf: last}, "the metadata as of %s is in %s, from where 'strake meta restore --from' restores it",
		last.Format(time.RFC3339), c.To)
}

// Run inspects each metadata group on a stopped voter. With --alone it makes this node the only voter of the
// groups that have lost their majority. A failure in one additional group does not stop the others.
func (c *clusterRecoverCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	survivors, err := agent.FindSurvivors(g.ctx, cfg)
	if err != nil {
		return err
	}
	v, err := c.recoverGroup(g, survivors, cfg)
	if err != nil {
		return err
	}
	others, failed := g.otherGroups(&cfg)
	if g.group == nil {
		others = survivors.Groups(others)
	}
	for _, number := range others {
		var part agent.Remains
		in, err := groupConfig(cfg, number)
		if err == nil {
			part, err = c.recoverGroup(g, survivors, in)
		}
		if err != nil {
			failed = errors.Join(failed,
				fmt.Errorf("group %d was left as it is: repeat the command with --group %[1]d, here or on another voter: %w", number, err))
			continue
		}
		v.Groups = append(v.Groups, part)
	}
	if v.Refused != "" && len(others) == 0 && v.Index == 0 && (g.group == nil || v.Node == "") {
		return fsapi.Errorf(fsapi.Invalid, "%s: run this command on a voter that has drives", v.Refused)
	}
	return errors.Join(failed, c.report(g, survivors, &v))
}

func (c *clusterRecoverCmd) recoverGroup(g *globals, survivors *agent.Survivors, cfg config.Config) (agent.Remains, error) {
	return survivors.Recover(cfg, c.Alone, func(v *agent.StoppedVoter) error {
		gone := c.ServerGone || g.askedCluster(survivors, cfg.Group)
		return recovery.RefuseLivingLeader(g.ctx, cfg, v, gone, func(text string) { fmt.Fprintln(os.Stderr, "strake:", text) })
	})
}

// report prints for each group what was done or what the user should do next. With --alone it fails if a group
// still has no majority, or if no group needed recovery.
func (c *clusterRecoverCmd) report(g *globals, survivors *agent.Survivors, v *agent.Remains) (failed error) {
	text, needed := "", false
	for i, r := range append([]agent.Remains{*v}, v.Groups...) {
		switch {
		case r.Alone && i == 0:
			text = fmt.Sprintf("node %s continues alone: start its server. Never start the lost nodes again with their old data directories", r.Node)
		case r.Alone:
			text = problem.Lines(text, fmt.Sprintf("group %d continues alone, from %s", r.Group, logPosition(&r)))
		case c.Alone || r.Index == 0:
		case i == 0:
			text = fmt.Sprintf("node %s has %s.", r.Node, logPosition(&r))
		default:
			text = problem.Lines(text, fmt.Sprintf("group %d has %s", r.Group, logPosition(&r)))
		}
		lost := fmt.Sprintf("group %d has no majority (no answer from %s)", r.Group, strings.Join(r.Missing, ", "))
		switch {
		case r.Healthy:
			text = problem.Lines(text, healthyText(r.Group, r.Quorum))
		case r.Refused != "" && c.Alone:
			failed = errors.Join(failed, fsapi.Errorf(fsapi.Invalid, "%s, but %s: %s", lost, r.Refused, recoverAdvice(survivors, r.Group)))
		case r.Refused != "":
			text = problem.Lines(text, fmt.Sprintf("%s, but %s: %s", lost, r.Refused, recoverAdvice(survivors, r.Group)))
		default:
			needed = true
			if !c.Alone && len(r.Missing) > 0 {
				text = problem.Lines(text, lost)
			}
		}
	}
	switch {
	case c.Alone && !needed:
		return errors.Join(failed, fsapi.Errorf(fsapi.Invalid, "%s", problem.Lines("nothing was changed: start this node's server again", text)))
	case !c.Alone && needed:
		text += "\nRun this on each remaining node, and choose the one with the highest term, and of these the highest index. There, add --alone"
		if len(v.Groups) > 0 {
			text += "\nKeep all other nodes running for that: a stopped one counts as lost. --group N recovers one group only"
		}
	}
	return errors.Join(failed, g.out.done(v, "%s", inert.Lines(text)))
}

func healthyText(number uint32, q agent.Quorum) string {
	return fmt.Sprintf("group %d has its majority (%s), and is left alone", number, strings.Join(q.Present, ", "))
}

// recoverAdvice tells the user on which node to recover a group that has lost its majority.
func recoverAdvice(survivors *agent.Survivors, number uint32) string {
	if node := survivors.Best(number, 0); node != "" {
		return fmt.Sprintf("stop the server of node %s, and run 'strake cluster recover --alone --group %d' there", node, number)
	}
	const other = "start its voters, or run this command on one that has drives. If none is left, "
	if number == 0 {
		return other + "see 'strake recover'"
	}
	return other + fmt.Sprintf("run 'strake fsck --rebuild --group %d' on a stopped full node", number)
}

// logPosition formats the position of a voter's last Raft log entry.
func logPosition(r *agent.Remains) string {
	last := "older than its log"
	if !r.Last.IsZero() {
		last = "of " + r.Last.UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("term %d, index %d; its newest change is %s", r.Term, r.Index, last)
}
