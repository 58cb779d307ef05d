package leader

import (
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/drives"
)

// speeds returns the tracker of slow drives, or nil before the drives are open.
func speeds(ns *Nodes) *drives.Speeds {
	if m := ns.o.Drives(); m != nil {
		return m.Table.Speeds
	}
	return nil
}

// slowNodes returns the nodes that are reported as slow, by name.
func slowNodes(ns *Nodes) (nodes map[string]drives.Slowness) {
	if s := speeds(ns); s != nil {
		_, nodes = s.Reported()
	}
	return nodes
}

// slowProblems reports the slow nodes. A slow leader is reported separately, because I/O cannot avoid it.
func slowProblems(ns *Nodes) (out []problem.Problem) {
	nodes := slowNodes(ns)
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		why := nodes[name]
		if !why.LeaderLink {
			out = append(out, problem.New("node_slow", problem.Warning, name, "node %s is slow: %s", name, why.Text).
				WithAdvice("Strake uses other nodes where it can, until this one is quick again. Check its network link with 'ethtool', "+
					"and its disks with 'dmesg'."))
			continue
		}
		todo := "Check its network link with 'ethtool'."
		if to := ns.handoverTarget(); to.NodeID != 0 {
			todo = "Move the lead with " + shell.Inline("strake cluster move %s", to.Name) + ", and check the network link of " + name + " with 'ethtool'."
		}
		out = append(out, problem.New("leader_slow", problem.Warning, name, "the leader %s is slow: %s. %s", name, why.Text, todo).
			WithText("The leader %s is slow, and all changes wait for it: %s.", name, why.Text).WithAdvice("%s", todo))
	}
	return out
}

// noteFullVoters refuses writes while there is no majority without the voters whose metadata disks are nearly
// full. Their remaining space is reserved for deletions, which also need a majority of logs. The leader's own
// disk is checked elsewhere.
func noteFullVoters(ns *Nodes) {
	if ns.o.Term == nil {
		return
	}
	var full []string
	withSpace := 1
	for _, p := range ns.Peers() {
		switch _, status, _, err := p.Status(); {
		case err != nil || p.Number == ns.o.Term.Number() || !ns.isVoter(p.Number):
		case status.Full:
			full = append(full, ns.Member(p.Number).Name)
		case status.Trouble == "":
			withSpace++
		}
	}
	if len(full) == 0 || withSpace > len(ns.o.Term.RaftNode().Status().Members.Voters)/2 {
		ns.o.Space.SetVotersFull(nil)
		return
	}
	slices.Sort(full)
	ns.o.Space.SetVotersFull(fsapi.Errorf(fsapi.NoSpace,
		"too few voters have room for more metadata: free some space on the disk of the data directory of %s", strings.Join(full, " or ")))
}

// fullVoterProblem reports a voter other than the leader whose metadata disk is nearly full.
func fullVoterProblem(ns *Nodes, name string) problem.Problem {
	level, effect := problem.Warning, "it cannot take over as the leader"
	if ns.o.Space.VotersFull() != nil {
		level, effect = problem.Critical, "writes are refused, because too few voters have room"
	}
	return problem.New("voter_disk_full", level, name, "the disk of the data directory of voter %s is nearly full: %s", name, effect).
		WithAdvice("Delete something else on that disk, or make it larger: 'df' on %s shows it.", name)
}
