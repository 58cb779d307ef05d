package agent

import (
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/vfs"
)

func TestSmallReadsSpareTheLeader(t *testing.T) {
	ds := newNodeDrives(&directIO{roster: &roster{members: []member.Member{{NodeID: 1, Leader: true}, {NodeID: 2}}}})
	ds.learn([]vfs.DriveLocation{{ID: 1, Node: 1}, {ID: 2, Node: 2}})
	for pending, atLeader := range map[int64]bool{0: false, 16 * 4096: false, 1 << 20: true} {
		ds.get(2).pending.Store(pending)
		if got := ds.pending(1) <= ds.pending(2); got != atLeader {
			t.Errorf("with %d bytes pending at the other replica, the leader's may be read: %v", pending, got)
		}
	}
}
