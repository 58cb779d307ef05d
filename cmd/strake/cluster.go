package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/textfile"
)

type clusterCmd struct {
	Init     clusterInitCmd     `cmd:"" help:"Create a cluster, with the running server and its data as the first node."`
	Invite   clusterInviteCmd   `cmd:"" help:"Create an invite that lets one machine join."`
	Join     clusterJoinCmd     `cmd:"" help:"Join this machine to a cluster. Start its server afterwards."`
	Status   clusterStatusCmd   `cmd:"" help:"List the nodes and their state."`
	Check    clusterCheckCmd    `cmd:"" help:"Show what would not survive the next failure, and what to do. Exits with 0 if any one node may fail, 1 if something should be fixed first, 2 if data cannot be read or the server does not answer."`
	Auto     clusterAutoCmd     `cmd:"" help:"Have Strake keep three voters and two copies, as in a new cluster. The nodes get the keys."`
	Voters   clusterVotersCmd   `cmd:"" help:"Name the voters, the nodes that replicate the metadata, instead of having Strake choose them. With three, files stay available when one fails."`
	Learners clusterLearnersCmd `cmd:"" help:"Name the learners: further nodes that keep a copy of the metadata, and so answer reads without the leader. They do not vote."`
	OneCopy  clusterOneCopyCmd  `cmd:"" help:"Choose whether writes are acknowledged while only one node with drives is reachable."`
	Move     clusterMoveCmd     `cmd:"" help:"Transfer leadership to another node, for example before maintenance."`
	Cordon   clusterCordonCmd   `cmd:"" help:"Stop placing new data on a node."`
	Drain    clusterDrainCmd    `cmd:"" help:"Move all data off a node before maintenance or removal, and report when it can be switched off."`
	Uncordon clusterUncordonCmd `cmd:"" help:"Use a node again after cordon or drain."`
	Find     clusterFindCmd     `cmd:"" help:"On any node, after addresses have changed: tell the nodes where they run now, if they do not find each other. Exits with 1 if no node answers at an address."`
	Recover  clusterRecoverCmd  `cmd:"" help:"On a voter, after a majority of the voters is lost permanently: show its state, or continue with it alone."`
	Adopt    clusterAdoptCmd    `cmd:"" help:"On a node, when status reports two histories of the metadata: follow the other one. A voter keeps its own metadata in before/."`
	Salvage  clusterSalvageCmd  `cmd:"" help:"Make a backup of the metadata that a former voter has kept in before/, for 'meta restore'."`
	Group    clusterGroupCmd    `cmd:"" help:"Manage metadata groups, which are sets of volumes with a leader of their own."`
	Leave    clusterLeaveCmd    `cmd:"" help:"On a node: move the data on its drives to other nodes, then leave the cluster."`
	Remove   clusterRemoveCmd   `cmd:"" help:"Remove a node that is dead or no longer trusted."`
}

type clusterInitCmd struct {
	Manual bool `help:"Do not make three voters and two copies when the third node joins, and invite storage nodes by default."`
}

func (c *clusterInitCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.InitCluster, api.ClusterInit{Manual: c.Manual})
	if err != nil {
		return err
	}
	g.noteAll(v.Settings)
	text := "this server is the leader of a new cluster, as %s. 'strake cluster invite' lets other machines join"
	if v.Automatic {
		text += "\nWith the third node, Strake makes three voters, and two copies of every volume without an explicit policy"
	}
	return g.out.done(v, text, v.Self)
}

type clusterInviteCmd struct {
	For     time.Duration `help:"How long the invite is valid, such as 30m." default:"1h" placeholder:"TIME"`
	Address []string      `help:"HOST:PORT where the new node reaches this server (default: this server's own addresses)." placeholder:"ADDRESS"`
	Role    string        `help:"What the new node is: full (drives and keys; may vote), storage (drives; never gets the keys), gateway (keys; serves clients only) or witness (a vote; no drives, no keys). Default: full, unless the cluster is manual." placeholder:"ROLE"`
	Replace string        `help:"Let the machine take the name, role and vote of this dead or reinstalled node, and those of its drives that survived." placeholder:"NAME"`
	OneCopy string        `help:"With --role witness: accept or refuse writes while only one node with drives is reachable." placeholder:"CHOICE"`
}

func (c *clusterInviteCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.InviteNode, api.ClusterInvite{
		Lifetime: c.For, Addresses: c.Address, Role: c.Role, Replace: c.Replace, OneCopy: c.OneCopy,
	})
	if err != nil {
		return err
	}
	if !g.JSON {
		if v.Note != "" {
			fmt.Fprintln(os.Stderr, inert.Lines(v.Note))
		}
		fmt.Fprintf(os.Stderr, "Run this on the machine that is to join. It works once, until %s. Anyone who has the text can join:\n", when(v.Expires))
	}
	return g.out.done(v, "strake cluster join %s", v.Invite)
}

type clusterJoinCmd struct {
	configFlags
	Invite string `arg:"" help:"The invite that 'strake cluster invite' printed; - reads it from standard input."`
	Name   string `help:"Name of this node (default: cluster.name of the configuration, or the host's name)." placeholder:"NAME"`
}

// invite returns the invite from the argument or, for "-", from in.
func (c *clusterJoinCmd) invite(in io.Reader) (string, error) {
	if c.Invite != "-" {
		return c.Invite, nil
	}
	b, err := textfile.ReadAll(in, "standard input")
	return strings.TrimPrefix(textfile.Value(b), "strake cluster join "), fsapi.Wrap(fsapi.IO, err, "read the invite")
}

type clusterStatusCmd struct{ inGroup }

func (c *clusterStatusCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.ShowCluster, api.Empty{})
	if err == nil {
		err = g.out.value(v, func(w io.Writer) { printCluster(w, &v) })
	}
	if err == nil && v.Outage != nil {
		return fsapi.Errorf(fsapi.NoDevice, "%s\n%s", v.Outage.Text, v.Outage.Remedy)
	}
	return err
}

type clusterFindCmd struct {
	Addresses []string `arg:"" name:"address" help:"HOST or HOST:PORT of each node. By naming a voter's new address, you confirm that it no longer runs at its old one."`
}

func (c *clusterFindCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.FindNodes, api.ClusterFind{Addresses: c.Addresses})
	if err != nil {
		return err
	}
	err = g.out.value(v, func(w io.Writer) {
		for _, n := range v.Nodes {
			inert.Fprintf(w, "%s: %s\n", n.Address, cmp.Or(n.Error, "node "+n.Name))
		}
	})
	if err == nil && slices.ContainsFunc(v.Nodes, func(n api.FoundNode) bool { return n.Error != "" }) {
		return fsapi.Errorf(fsapi.NoDevice, "not every address has a node: 'strake cluster status' shows whether the others are enough")
	}
	return err
}

type clusterAdoptCmd struct {
	inGroup
	History string `arg:"" help:"The history to follow, as 'strake status' names it."`
	Anyway  bool   `help:"Also on a voter whose group has a majority. The changes that the other history lacks are given up."`
}

func (c *clusterAdoptCmd) Run(g *globals) error {
	if g.Server != "" { // the request could be forwarded to another node
		return fsapi.Errorf(fsapi.Invalid, "this command changes one node: run it on that node, without --server")
	}
	v, err := client.Invoke(g.ctx, g.client(), apiv1.AdoptHistory, api.ClusterAdopt{History: c.History, Force: c.Anyway})
	if err != nil {
		return err
	}
	return g.out.done(v, "%s", v.Note)
}

func printCluster(w io.Writer, v *api.Cluster) {
	var t [][]any
	for i := range v.Nodes {
		n := &v.Nodes[i]
		role := cmp.Or(n.Role, "storage")
		switch {
		case n.Leader:
			role = "leader"
		case n.Role == "witness":
		case n.Voter:
			role = "voter"
		case n.Learner:
			role = "learner"
		}
		state := n.State
		if n.AdminState != "" {
			state += ", " + n.AdminState
		}
		if n.Slow != "" {
			state += ", slow"
		}
		since := ""
		if n.Since != nil {
			since = when(*n.Since)
		}
		var drives any = n.Drives
		if v.Outage != nil { // only the leader knows
			drives = ""
		}
		t = append(t, []any{n.Name, role, state, since, drives, n.Address, strings.Trim(n.Site+"/"+n.Rack, "/"), n.Version})
	}
	rows(w, []any{"NODE", "ROLE", "STATE", "SINCE", "DRIVES", "ADDRESS", "PLACE", "VERSION"}, t)
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.Error != "" && !n.Drained && (v.Outage == nil || !strings.Contains(v.Outage.Text, n.Error)) {
			fmt.Fprintf(w, "%s: %s\n", n.Name, n.Error)
		}
		if n.ClockAhead.Abs() >= time.Minute {
			fmt.Fprintf(w, "%s: its clock is off by %v\n", n.Name, n.ClockAhead.Abs())
		}
		if n.Slow != "" {
			fmt.Fprintf(w, "%s: %s\n", n.Name, n.Slow)
		}
		if n.Strain != "" {
			fmt.Fprintf(w, "%s: %s\n", n.Name, n.Strain)
		}
		if n.Note != "" {
			fmt.Fprintf(w, "%s: %s\n", n.Name, n.Note)
		}
		for _, p := range n.Problems {
			fmt.Fprintf(w, "%s: %s\n", n.Name, p)
		}
	}
	for _, note := range v.Notes {
		fmt.Fprintln(w, inert.Lines(note))
	}
}

type clusterAutoCmd struct {
	Names  []string `arg:"" optional:"" name:"name" help:"Storage nodes that get the keys (default: all that were not invited with --role storage)."`
	DryRun bool     `help:"Only say which nodes would get the keys."`
}

func (c *clusterAutoCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.AutomateCluster, api.ClusterAuto{Names: c.Names, DryRun: c.DryRun})
	if err != nil {
		return err
	}
	if c.DryRun {
		return g.out.done(v, "nothing was changed. Without --dry-run: %s", inert.Lines(v.Note))
	}
	return g.out.done(v, "the cluster is automatic now: %s\n'strake cluster check' exits with 0 when any one node may fail", inert.Lines(v.Note))
}

type clusterOneCopyCmd struct {
	Choice string `arg:"" enum:"accept,refuse" help:"accept: acknowledge them with one copy; refuse: let them wait until another node is back."`
	yesFlag
}

func (c *clusterOneCopyCmd) Run(g *globals) error {
	v, err := postConfirmed(g, c.yesFlag, apiv1.SetOneCopy, api.ClusterOneCopy{Choice: c.Choice})
	if err != nil {
		return err
	}
	return g.out.done(v, "%s", inert.Lines(v.Note))
}

type clusterVotersCmd struct {
	Names []string `arg:"" name:"name" help:"Names of three or five nodes."`
	yesFlag
}

func (c *clusterVotersCmd) Run(g *globals) error {
	v, err := postConfirmed(g, c.yesFlag, apiv1.SetVoters, api.ClusterVoters{Names: c.Names})
	if err != nil {
		return err
	}
	return g.out.done(v, "the voters will be %s: %s", strings.Join(c.Names, ", "), inert.Lines(v.Note))
}

type clusterLearnersCmd struct {
	Names []string `arg:"" optional:"" name:"name" help:"Names of all nodes that are to be learners."`
	None  bool     `help:"Have no learners."`
}

func (c *clusterLearnersCmd) Run(g *globals) error {
	if c.None == (len(c.Names) > 0) {
		return fsapi.Errorf(fsapi.Invalid, "name all nodes that are to be learners, or give --none")
	}
	v, err := client.Invoke(g.ctx, g.client(), apiv1.SetLearners, api.ClusterVoters{Names: c.Names})
	if err != nil {
		return err
	}
	return g.out.done(v, "the learners will be %s: %s", cmp.Or(strings.Join(c.Names, ", "), "none"), inert.Lines(v.Note))
}

type clusterRecoverCmd struct {
	inGroup
	configFlags
	Alone      bool `help:"Continue with this node alone, in each metadata group that has lost its majority. Changes that only the lost nodes had are lost. If those nodes return, start this one first: see docs/cluster/recover.md."`
	ServerGone bool `help:"The other voters are destroyed or switched off: wait 25 seconds for a sign of them in a bucket, instead of up to 6 minutes."`
}

type clusterSalvageCmd struct {
	inGroup
	configFlags
	Dir string `arg:"" type:"path" help:"The directory before/ or before-TIME/, in the data directory or below its groups/N/."`
	To  string `required:"" help:"Where to write the backup: an empty directory, or the URL of a bucket." placeholder:"DIR|URL"`
}

type clusterMoveCmd struct {
	inGroup
	Name string `arg:"" help:"Name of the node."`
}

func (c *clusterMoveCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.MoveLeader, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	return g.out.done(v, "%s", inert.Lines(v.Note))
}

type clusterLeaveCmd struct {
	Wait bool `help:"Wait until this node has left, however long its data and its vote take to move. Otherwise the command waits 15 seconds, and must then be repeated."`
	yesFlag
}

func (c *clusterLeaveCmd) Run(g *globals) error {
	v, err := postConfirmed(g, c.yesFlag, apiv1.LeaveCluster, api.Empty{})
	if err == nil && c.Wait && !v.HasLeft {
		err = repeatUntilDone(g.ctx, onTerminal(os.Stderr), func() (left string, err error) {
			if v, err = client.Invoke(g.ctx, g.client(), apiv1.LeaveCluster, api.Empty{}); err != nil || v.HasLeft {
				return "", err
			}
			return cmp.Or(v.Note, "the node has not left yet"), nil
		})
	}
	if err != nil {
		return err
	}
	return printLeft(g, &v, "has left the cluster")
}

type clusterRemoveCmd struct {
	Name string `arg:"" help:"Name of the node."`
	Lose bool   `help:"Even if data is lost with it."`
	yesFlag
}

func (c *clusterRemoveCmd) Run(g *globals) error {
	v, err := postConfirmed(g, c.yesFlag, apiv1.RemoveNode, api.ClusterRemove{Name: c.Name, AcceptLoss: c.Lose})
	if err != nil {
		return err
	}
	return printLeft(g, &v, "was removed, and is refused from now on")
}

func printLeft(g *globals, v *api.ClusterLeft, done string) error {
	if !v.HasLeft {
		return g.out.done(v, "node %s has not left yet: %s", v.Name, inert.Lines(v.Note))
	}
	return g.out.done(v, "node %s %s%s", v.Name, done, noteText(v.Note))
}
