package raft

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestNewVoterIsJoiningUntilJointConsensusEnds(t *testing.T) {
	during := membersOf(&pb.ConfState{Voters: []uint64{1, 3, 4}, VotersOutgoing: []uint64{1, 2, 3}})
	after := membersOf(&pb.ConfState{Voters: []uint64{1, 3, 4}})
	for id := NodeID(1); id <= 5; id++ {
		if got := during.Joining(id); got != (id == 4) {
			t.Errorf("while node 4 replaces node 2, Joining(%d) = %v", id, got)
		}
		if after.Joining(id) {
			t.Errorf("after the change, node %d is still joining", id)
		}
	}
}
