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

// A cluster can have a quorum while only one node can store data, as with a witness or a drained voter. A write then
// waits, unless the administrator has accepted single copies (D14). Status says which holds (D16).

// KindOneCopy is the kind of the problems and findings about that.
const KindOneCopy = "one_copy_writes"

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
	_ = a.o.Groups.Publish(ctx) // a node that has missed it gets it later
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

// Storing counts the nodes that are meant to store a tier, which caps the nodes that a write must be on before it is
// acknowledged. Unreachable, cordoned and draining nodes count, so that no outage lowers the write quorum. Only if the
// administrator has accepted single copies, it counts the nodes that can take a copy now.
func Storing(ns *Nodes, tier string) int {
	accept, table := ns.Table.Rules().OneCopy == member.OneCopyAccept, ns.o.Drives().Table
	if accept && witnessedPair(ns) != nil { // a cordon of one of the two asks for single copies
		return ns.CountWritable(tier, "")
	}
	on := map[string]bool{}
	for _, d := range table.List() {
		if d.Tier == tier && meantForData(d.DriveRecord) && (!accept || d.Readable && table.MayTakeCopy(d.DriveRecord)) {
			on[ns.Within(&d.DriveRecord)[redundancy.Machine]] = true
		}
	}
	return len(on)
}

// meantForData reports whether a drive takes new data while its node is reachable and in service.
func meantForData(rec meta.DriveRecord) bool { return drives.WantedState(rec).Writable() }

// witnessedPair returns the nodes with drives for new data, cordoned or not, if they are two and a witness votes.
func witnessedPair(ns *Nodes) []member.Member {
	members := ns.Table.Members()
	if ns.o.Term == nil || !slices.ContainsFunc(members, func(m member.Member) bool { return m.Voter && m.Role == member.RoleWitness }) {
		return nil
	}
	if pair := member.Where(members, func(m member.Member) bool { return slices.ContainsFunc(ns.drivesOf(m), meantForData) }); len(pair) == 2 {
		return pair
	}
	return nil
}

// storingPair returns the nodes that can take a copy on the fastest tier, if they are just two although the cluster has failover.
func storingPair(ns *Nodes) []member.Member {
	if pair := witnessedPair(ns); pair != nil || ns.o.Term == nil || len(ns.o.Term.RaftNode().Status().Members.Voters) < minVoters {
		return pair
	}
	for _, tier := range fsapi.Tiers() {
		takes := func(rec meta.DriveRecord) bool { return rec.Tier == tier && ns.o.Drives().Table.MayTakeCopy(rec) }
		switch on := member.Where(ns.Table.Members(), func(m member.Member) bool { return slices.ContainsFunc(ns.drivesOf(m), takes) }); len(on) {
		case 0:
		case 2:
			return on
		default:
			return nil
		}
	}
	return nil
}

// checkCordonOfPair decides whether a node of a witnessedPair may be cordoned or drained. A cordon has an effect only
// if single copies are accepted. A drain is always refused, since it would move both copies of all data to the other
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
	if r.OneCopy != member.OneCopyAccept {
		return "writes that need a drive wait, rather than have one copy only"
	}
	return "writes are acknowledged with one copy, and get the second later"
}

// oneCopyFinding says what the loss of a node means for writes, if the cluster has a storingPair. It is a warning while
// writes wait, or get one copy.
func oneCopyFinding(ns *Nodes) (p problem.Problem, ok bool) {
	rules, storing := ns.Table.Rules(), storingPair(ns)
	if storing == nil {
		return p, false
	}
	accept := rules.OneCopy == member.OneCopyAccept
	p = problem.New(KindOneCopy, problem.Info, "", "while %s or %s is unreachable, %s", storing[0].Name, storing[1].Name, oneCopyEffect(rules))
	for _, m := range storing {
		if m.AdminState == member.Draining || m.AdminState == member.Cordoned && accept && witnessedPair(ns) != nil {
			p = problem.New(KindOneCopy, problem.Warning, "", "until node %s is uncordoned, %s", m.Name, oneCopyEffect(rules))
		} else if peer := ns.Peer(m.NodeID); peer != nil && peer.Unreachable() != nil {
			p = problem.New(KindOneCopy, problem.Warning, "", "until node %s is back, %s", m.Name, oneCopyEffect(rules))
		}
	}
	other := member.OneCopyAccept
	if accept {
		other = member.OneCopyRefuse
	}
	return p.WithAdvice("'strake cluster one-copy %s' changes that.", other), true
}
