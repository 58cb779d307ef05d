package leader

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
)

// With a witness, a cluster can have a quorum while only one node with drives is left. Whether a write is then
// acknowledged with one copy is the administrator's choice (D14), and status says which holds (D16).

// kindOneCopy is the kind of the problems and findings about that.
const kindOneCopy = "one_copy_writes"

// setOneCopy implements 'strake cluster one-copy'.
func (a *Admin) setOneCopy(ctx context.Context, req api.ClusterOneCopy) (out api.ClusterChanged, err error) {
	if choice, _ := member.ParseOneCopy(req.Choice); choice == member.OneCopyAccept && a.ns.Table.Rules().OneCopy != choice {
		if err := rest.Confirm(ctx, "While only one node with drives is reachable, writes are acknowledged with one copy: "+
			"they are lost if that node's disk fails before the others return."); err != nil {
			return out, err
		}
	}
	if err := chooseOneCopy(ctx, a.ns, req.Choice); err != nil {
		return out, err
	}
	a.o.Groups.Wake()
	out.Note = "while only one node with drives is reachable, " + oneCopyEffect(a.ns.Table.Rules())
	return out, nil
}

func chooseOneCopy(ctx context.Context, ns *Nodes, text string) error {
	choice, err := member.ParseOneCopy(text)
	if err != nil {
		return err
	}
	return ns.Table.ChangeRules(ctx, func(r *member.Rules) { r.OneCopy = choice })
}

// Storing counts the nodes that a new segment of a tier is expected to be able to reach, which caps the nodes
// that a write must be on before it is acknowledged. It depends on the one-copy setting:
//   - accept: the nodes with a working, writable drive in the tier;
//   - refuse: all nodes with a drive meant for new data there, even unreachable or cordoned ones;
//   - unset: as for accept, plus reachable nodes whose drive has failed.
func Storing(ns *Nodes, tier string) int {
	choice, table := ns.Table.Rules().OneCopy, ns.o.Drives().Table
	if choice == member.OneCopyAccept {
		return ns.CountWritable(tier, "")
	}
	on := map[string]bool{}
	for _, d := range table.List() {
		if d.Tier != tier || !meantForData(d.DriveRecord) {
			continue
		}
		node := ns.Within(&d.DriveRecord)[redundancy.Machine]
		if choice == member.OneCopyRefuse || table.Wanted(d.DriveRecord).Writable() && (d.Readable || steadilyReachable(ns, node)) {
			on[node] = true
		}
	}
	return len(on)
}

// steadilyReachable reports whether a node has answered heartbeats for long enough to have its drives opened.
func steadilyReachable(ns *Nodes, name string) bool {
	p, _, _ := ns.peerByName(name)
	return reachableSince(p, ns.n.Clock.Now().Add(-heartbeatTimeout))
}

// meantForData reports whether a drive takes new data while its node is reachable and in service.
func meantForData(rec meta.DriveRecord) bool { return drives.WantedState(rec).Writable() }

// witnessVotes reports whether the cluster can have a quorum with one node that stores data.
func witnessVotes(ns *Nodes) bool {
	return ns.o.Term != nil && slices.ContainsFunc(ns.Table.Members(), func(m member.Member) bool { return m.Voter && m.Role == member.RoleWitness })
}

// witnessedPair returns the nodes with drives for new data, cordoned or not, if they are two and a witness votes.
func witnessedPair(ns *Nodes) []member.Member {
	pair := slices.DeleteFunc(ns.Table.Members(), func(m member.Member) bool { return !slices.ContainsFunc(ns.drivesOf(m), meantForData) })
	if len(pair) != 2 || !witnessVotes(ns) {
		return nil
	}
	return pair
}

// checkCordonOfPair decides whether a node of a witnessedPair may be cordoned or drained. A cordon affects writes
// like an outage of the node. A drain is always refused, since it would move both copies of all data to the other
// node.
func checkCordonOfPair(ns *Nodes, name string, d member.AdminState) error {
	const instead = "To service it, wait until 'strake cluster check' exits with 0, and stop its server"
	switch {
	case d == member.Draining:
		return fsapi.Errorf(fsapi.Busy, "%s is one of two nodes with drives, so its copies have nowhere to go. %s", name, instead)
	case ns.Table.Rules().OneCopy != member.OneCopyAccept:
		return fsapi.Errorf(fsapi.Busy, "without %s new data would have one copy only: first allow that with 'strake cluster one-copy accept'", name)
	}
	return nil
}

func oneCopyEffect(r member.Rules) string {
	if r.OneCopy == member.OneCopyRefuse {
		return "writes that need a drive wait, rather than have one copy only"
	}
	return "writes are acknowledged with one copy, and get the second later"
}

// oneCopyFinding says what the loss of a node means for writes, if the cluster has failover and only two nodes
// with drives. It is a warning while one of them is unreachable or cordoned.
func oneCopyFinding(ns *Nodes) (p problem.Problem, ok bool) {
	rules, storing := ns.Table.Rules(), witnessedPair(ns)
	if storing == nil && witnessVotes(ns) { // further nodes may be cordoned
		storing = slices.DeleteFunc(ns.Table.Members(), func(m member.Member) bool { return !ns.takesData(m) })
	}
	if len(storing) != 2 {
		return p, false
	}
	p = problem.New(kindOneCopy, problem.Info, "", "while %s or %s is unreachable, %s", storing[0].Name, storing[1].Name, oneCopyEffect(rules))
	for _, m := range storing {
		if m.AdminState != member.InService {
			p = problem.New(kindOneCopy, problem.Warning, "", "until node %s is uncordoned, %s", m.Name, oneCopyEffect(rules))
		} else if peer := ns.Peer(m.NodeID); peer != nil && peer.Unreachable() != nil {
			p = problem.New(kindOneCopy, problem.Warning, "", "until node %s is back, %s", m.Name, oneCopyEffect(rules))
		}
	}
	other := member.OneCopyRefuse
	if rules.OneCopy == member.OneCopyRefuse {
		other = member.OneCopyAccept
	}
	return p.WithAdvice("'strake cluster one-copy %s' changes that.", other), true
}
