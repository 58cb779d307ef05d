package leader

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
)

// allVoters is a term in which every node has a vote.
type allVoters struct{ Term }

func (allVoters) RaftID(n member.NodeID) raft.NodeID { return raft.NodeID(n) }

// Of three clocks an hour apart only the middle one is right. If that voter's disk is full, the
// others must not defer to it.
func TestFullVoterDoesNotKeepOthersFromLeading(t *testing.T) {
	for _, full := range []bool{false, true} {
		ns := &Nodes{o: Options{Term: allVoters{}}, peers: map[member.NodeID]*Peer{}}
		for n := member.NodeID(1); n <= 3; n++ {
			status := peer.NodeStatus{Now: int64(n) * time.Hour.Milliseconds(), Full: full && n == 2}
			ns.peers[n] = &Peer{Number: n, since: time.Now(), status: status}
		}
		var read time.Time // when these statuses were read
		if skew := ns.clocks().cluster(read).skew(ns.peers[1].status.Clock(read)); (skew == 0) != full {
			t.Errorf("with a full disk: %v, the first clock is off by %v", full, skew)
		}
	}
}
