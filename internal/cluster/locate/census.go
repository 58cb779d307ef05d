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

// NewEra returns the first term of an era after that of term. The clock orders recoveries that do not know each other.
func NewEra(term uint64, now time.Time) uint64 {
	return uint64(max(int64(Era(term))+1, min(now.Unix(), 1<<32-1<<16))) << 32
}

// Holding is what a node has of one metadata group.
type Holding struct {
	Term   uint64   `json:"term,omitempty"`   // the fencing term of its log, or of a leader that it hears now
	Voters []string `json:"voters,omitempty"` // of its log; none if it has no log
	Commit uint64   `json:"commit,omitempty"` // the index up to which that is committed
}

// Holdings is a node's answer to a census.
type Holdings struct {
	Groups map[uint32]Holding `json:"groups"`        // nil: its release does not say
	Map    *peer.Map          `json:"map,omitempty"` // only a leader is told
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

// Census has the answers of the nodes that run, by name.
type Census map[string]Holdings

// TakeCensus asks nodes at once, each for up to timeout. It drops the terms and the map of a storage node without a vote,
// which must not be able to depose a leader or to add a node.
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
		i := slices.IndexFunc(nodes, func(o member.Member) bool { return o.NodeID == from.NodeID }) // a restored node has a new key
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

// Voters returns the voters of a group that have answered with their log, and the others. known are the voters if no
// answer names any.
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
