package agent

import (
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
)

// roster is the member table as of the last heartbeat. It is empty in a cluster without voters. Safe for
// concurrent use.
type roster struct {
	mu      sync.Mutex
	term    uint64          // guarded by mu
	members []member.Member // not changed in place; guarded by mu
	at      time.Time       // of the heartbeat; guarded by mu
}

// acceptHeartbeat records a heartbeat and returns true, unless heartbeats from a later term are still arriving.
func (r *roster) acceptHeartbeat(hb *peer.Heartbeat) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if hb.Term < r.term && time.Since(r.at) < heartbeatTimeout {
		return false
	}
	r.term, r.members, r.at = hb.Term, hb.Members, time.Now()
	return true
}

// clear forgets all members after this node was removed from the cluster.
func (r *roster) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.members = nil
}

// find returns the first member that matches, or the zero Member.
func (r *roster) find(match func(member.Member) bool) member.Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.members, match); i >= 0 {
		return r.members[i]
	}
	return member.Member{}
}

func (r *roster) member(n member.NodeID) member.Member {
	return r.find(func(m member.Member) bool { return m.NodeID == n })
}

func (r *roster) leader() member.Member {
	return r.find(func(m member.Member) bool { return m.Leader })
}

// leaderFirst returns the addresses with the leader's in front: each dead voter before it costs a timeout.
func (r *roster) leaderFirst(addresses []string) []string {
	i := slices.Index(addresses, r.leader().Address)
	if i <= 0 {
		return addresses
	}
	return slices.Concat(addresses[i:i+1], addresses[:i], addresses[i+1:])
}

// freshTerm returns the term of the heartbeats; 0 if none arrive any more.
func (r *roster) freshTerm() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) >= heartbeatTimeout {
		return 0
	}
	return r.term
}
