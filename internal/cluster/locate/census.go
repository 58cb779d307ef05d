package locate

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// Holding describes a node's local state in one metadata group.
type Holding struct {
	Term   uint64   `json:"term,omitempty"`   // the higher fencing term of its log and of its current leader
	Voters []string `json:"voters,omitempty"` // the voters of its log; empty if it has no log
	Commit uint64   `json:"commit,omitempty"` // the commit index of its log

	Lineage *member.Lineage     `json:"lineage,omitempty"`    // see Follows
	Led     bool                `json:"led,omitempty"`        // it has had a serving leader since it started
	Silence time.Duration       `json:"silence_ns,omitempty"` // since that leader's last heartbeat, or else since its start
	Revoked []member.Revocation `json:"revoked,omitempty"`
}

// Follows returns the history that the node follows, or nil if that is unknown.
func (h Holding) Follows() *member.Lineage {
	if h.Lineage == nil && h.Term != 0 { // a release up to 0.24.0
		return &member.Lineage{History: member.History{Era: member.EraOf(h.Term)}}
	}
	return h.Lineage
}

// Holdings is a node's answer to a census.
type Holdings struct {
	Groups map[uint32]Holding `json:"groups"`        // nil if the node's release has no census service
	Map    *peer.Map          `json:"map,omitempty"` // sent only to a leader

	node member.NodeID // that answered; set in a Census
}

// HasLog reports whether the node has the metadata of a group. One whose release cannot say is taken to have it.
func (h *Holdings) HasLog(group uint32) bool {
	return h.Groups == nil || len(h.Groups[group].Voters) > 0
}

const censusService = "census"

// CensusService answers a census. It also answers removed nodes, which must learn that their logs are void.
func CensusService(own func() Holdings) member.Service {
	return member.Stateless(censusService, member.Anybody, func(_ context.Context, from member.Caller, _ *rpc.Call) (rpc.Reply, error) {
		if from.NodeID == 0 {
			return rpc.Reply{}, fsapi.Errorf(fsapi.Unauthorized, "this machine is not a node of the cluster")
		}
		h := own()
		if !from.IsLeader {
			h.Map = nil
		}
		return peer.EncodeReply(h, nil)
	})
}

// Census holds the replies of the reachable nodes, by node name. Recoveries and new leaders use it to find out
// which voters and terms of each group still exist.
type Census map[string]Holdings

// Answer is the reply of whichever node runs at the address of a member.
type Answer struct {
	Asked member.Member
	From  member.Caller
	Holdings
}

// Trusted is false for a storage node without the keys, which must not be able to depose a leader or to add a node.
func (a *Answer) Trusted() bool {
	return a.Asked.Role != member.RoleStorage || a.Asked.Trusted() || a.From.IsLeader
}

// Ask queries the addresses of nodes in parallel, and omits those that do not reply within timeout.
func Ask(ctx context.Context, id *member.Identity, nodes []member.Member, timeout time.Duration) []Answer {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answers := peer.Gather(nodes, func(m member.Member) Answer {
		c, from, err := id.Node().DialAny(ctx, m.Address, censusService)
		a := Answer{Asked: m, From: from}
		if err == nil {
			err = call(ctx, c, 1, struct{}{}, &a.Holdings)
		}
		if err != nil && !errors.Is(err, fsapi.NotSupported) {
			return Answer{}
		}
		return a
	})
	return slices.DeleteFunc(answers, func(a Answer) bool { return a.From.NodeID == 0 })
}

// TakeCensus returns the Census of the nodes that reply within timeout.
func TakeCensus(ctx context.Context, id *member.Identity, nodes []member.Member, timeout time.Duration) Census {
	return CensusOf(nodes, Ask(ctx, id, nodes, timeout))
}

// CensusOf assigns answers to nodes. It discards the terms and the map of an answer that is not trusted.
func CensusOf(nodes []member.Member, answers []Answer) Census {
	census := Census{}
	for _, a := range answers {
		if !a.Trusted() {
			a.Groups, a.Map = maps.Clone(a.Groups), nil
			for number, g := range a.Groups {
				g.Term = 0
				a.Groups[number] = g
			}
		}
		// Match by number only, because a restored node has a new key.
		if m := member.Find(nodes, a.From.NodeID); m.NodeID != 0 && (a.From.IsLeader || m.NodeID == a.Asked.NodeID) {
			a.node = m.NodeID
			census[m.Name] = a.Holdings
		}
	}
	return census
}

// Nodes returns the nodes that replied, in order.
func (c Census) Nodes() (list []member.NodeID) {
	for _, h := range c {
		if h.node != 0 {
			list = append(list, h.node)
		}
	}
	slices.Sort(list)
	return list
}

// Term returns the highest term of a group.
func (c Census) Term(group uint32) (term uint64) {
	for _, h := range c {
		term = max(term, h.Groups[group].Term)
	}
	return term
}

// Map returns the newest cluster map; an empty one if no node has any.
func (c Census) Map() *peer.Map {
	newest := new(peer.Map)
	for _, h := range c {
		if h.Map != nil && newest.Version.Before(h.Map.Version) {
			newest = h.Map
		}
	}
	return newest
}

// Voters splits the voters of a group into those that replied and still have their log, and the rest. The list of
// voters comes from the reply with the highest term, or from known if no reply has one.
func (c Census) Voters(group uint32, known []string) (present, missing []string) {
	var term uint64
	for _, h := range c {
		if g := h.Groups[group]; len(g.Voters) > 0 && g.Term >= term {
			known, term = g.Voters, g.Term
		}
	}
	for _, name := range known {
		if h, ok := c[name]; ok && h.HasLog(group) {
			present = append(present, name)
		} else {
			missing = append(missing, name)
		}
	}
	return present, missing
}
