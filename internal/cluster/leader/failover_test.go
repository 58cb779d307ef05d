package leader

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/member/membertest"
	"github.com/strakefs/strake/internal/core/clock"
)

// Raft lists the old incarnation of a node until the new one has copied the metadata. The node cannot vote meanwhile.
func TestOldIncarnationIsNoVoter(t *testing.T) {
	ctx := t.Context()
	table, err := member.OpenTable(ctx, &membertest.Records{}, make([]byte, 32), clock.Real)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(
		table.Create(ctx, member.Member{Name: "n1", Address: "127.0.0.1:1"}),
		table.Update(ctx, 1, func(m *member.Member) { m.Leader = false }))
	if err != nil {
		t.Fatal(err)
	}
	ns := &Nodes{o: Options{Term: allVoters{}}, Table: table}
	if !ns.isVoter(1) {
		t.Error("the incarnation that Raft lists has no vote")
	}
	if err := table.NewIncarnation(ctx, 1, 0); err != nil {
		t.Fatal(err)
	}
	if ns.isVoter(1) {
		t.Error("the new incarnation has the vote of the old one")
	}
}
