package leader

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// The leader does not search for nodes. It answers greetings and announces itself, so that nodes that have moved
// can find it and register. See package locate.

func greetingOf(ns *Nodes) locate.Greeting {
	self, _ := ns.Table.Leader()
	return locate.Greeting{Name: self.Name, Version: api.Version(), Address: locate.OwnAddress(&ns.n.Config.Cluster), Leads: true}
}

// locateService answers greetings where no agent does: in a cluster without voters.
func locateService(ns *Nodes) member.Service {
	return locate.Service(&ns.n.Config.Cluster, func(member.Caller, *locate.Greeting) (locate.Greeting, error) { return greetingOf(ns), nil })
}

// recordMoves records the new addresses of the voters that have elected this leader. If it waited for them to register,
// it would begin without their drives, and so with fewer copies of new data.
func recordMoves(ctx context.Context, ns *Nodes) error {
	for _, m := range ns.Table.Members() {
		to := ns.o.Term.Moved(m.NodeID)
		if to == "" || to == m.Address {
			continue
		}
		if err := ns.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.Address = to }); err != nil {
			return err
		}
		ns.n.Log.Info("a node has a new address", "node", m.Name, "was", m.Address, "address", to)
	}
	return nil
}

// announceAfter is how long a node is unreachable before the leader announces itself in the local network.
const announceAfter = 3 * time.Second

// newBeacon returns the leader's beacon. Further groups are found through the first.
func newBeacon(n *datadir.Node) *locate.Beacon {
	conf := n.Config.Cluster
	conf.Multicast = conf.Multicast && n.Config.Group == 0
	return locate.NewBeacon(&conf, n.Clock, n.Log)
}

// find implements 'strake cluster find'.
func (a *Admin) find(ctx context.Context, req api.ClusterFind) (api.ClusterFound, error) {
	id := a.ns.Table.Identity()
	if id == nil {
		return api.ClusterFound{}, fsapi.Errorf(fsapi.NotExist, "this server is in no cluster: 'strake cluster init' makes one")
	}
	return locate.Introduce(ctx, id, greetingOf(a.ns), req)
}
