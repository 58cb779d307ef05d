package locate

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// Era is the upper half of a fencing term. Each recovery of a group begins a new one, so that the voters from before it
// never reach its terms, however many elections they hold.
func Era(term uint64) uint64 { return term >> 32 }

// NewEra returns the first term of an era later than that of term. Eras follow the Unix time, which orders
// recoveries that are unaware of each other.
func NewEra(term uint64, now time.Time) uint64 {
	return uint64(max(int64(Era(term))+1, min(now.Unix(), 1<<32-1<<16))) << 32
}

// Holding describes a node's local state in one metadata group.
type Holding struct {
	Term   uint64   `json:"term,omitempty"`   // the higher fencing term of its log and of its current leader
	Voters []string `json:"voters,omitempty"` // the voters of its log; empty if it has no log
	Commit uint64   `json:"commit,omitempty"` // the commit index of its log
}

// Holdings is a node's answer to a census.
type Holdings struct {
	Groups map[uint32]Holding `json:"groups"`        // nil if the node's release has no census service
	Map    *peer.Map          `json:"map,omitempty"` // sent only to a leader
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

// TakeCensus queries nodes in parallel, and omits those that do not reply within timeout. It discards the terms
// and the map reported by an untrusted storage node, which must not be able to depose a leader or to add a node.
func TakeCensus(ctx context.Context, id *member.Identity, nodes []member.Member, timeout time.Duration) Census {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	census := Census{}
	var mu sync.Mutex
	peer.Each(nodes, func(m member.Member) {
		var h Holdings
		c, from, err := id.Node().DialAny(ctx, m.Address, censusService)
		if err == nil {
			err = call(ctx, c, 1, struct{}{}, &h)
		}
		if m.Role == member.RoleStorage && !m.Trusted() && !from.IsLeader {
			for number, g := range h.Groups {
				h.Groups[number] = Holding{Voters: g.Voters, Commit: g.Commit}
			}
			h.Map = nil
		}
		// Match by number only, because a restored node has a new key.
		i := slices.IndexFunc(nodes, func(o member.Member) bool { return o.NodeID == from.NodeID })
		if i >= 0 && (from.IsLeader || from.NodeID == m.NodeID) && (err == nil || errors.Is(err, fsapi.NotSupported)) {
			mu.Lock()
			defer mu.Unlock()
			census[nodes[i].Name] = h
		}
	})
	return census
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
		if h, ok := c[name]; ok && (h.Groups == nil || len(h.Groups[group].Voters) > 0) {
			present = append(present, name)
		} else {
			missing = append(missing, name)
		}
	}
	return present, missing
}
