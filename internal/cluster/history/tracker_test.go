package history

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
)

// TestRivalOutlastsRestart: a node that has seen its own leader beside a copy refuses the copy after a restart, too,
// when nothing else speaks against it. Only its administrator changes that.
func TestRivalOutlastsRestart(t *testing.T) {
	c := config.Default()
	c.Data.Dir = t.TempDir()
	left := false
	o := Options{
		Node: new(datadir.New(c, slog.New(slog.DiscardHandler))), Identity: &member.Identity{NodeID: 2},
		Peers: func([]member.Member) []member.Member { return nil }, HasLog: func() bool { return true },
		Leave: func() error { left = true; return nil },
	}
	own := member.Caller{Claim: new(member.Claim)}
	trial := member.Caller{Claim: &member.Claim{Lineage: Begin(NewID(), 0, 1, nil)}}
	node := Open(o)
	if err := node.Admit(t.Context(), own, false); err != nil {
		t.Fatal(err)
	}
	if err := node.Admit(t.Context(), trial, false); err == nil {
		t.Fatal("the copy is admitted")
	}
	if r, err := node.Heartbeat(own, &peer.Heartbeat{Term: 1}); err != nil || len(r.Refused) != 1 {
		t.Fatalf("the leader is told %+v: %v", r, err)
	}

	node = Open(o)
	trial.Claim.Consulted = []member.NodeID{2}
	if err := node.Admit(t.Context(), trial, false); err == nil || left {
		t.Fatal("the copy is admitted after a restart")
	}
	if text := strings.Join(node.Problems(), ""); !strings.Contains(text, "strake cluster adopt "+trial.Claim.ID) {
		t.Errorf("status says %q", text)
	}
	if _, err := node.Adopt(t.Context(), api.ClusterAdopt{History: "other"}, nil); err == nil || left {
		t.Fatal("an unknown history is adopted")
	}
	if _, err := node.Adopt(t.Context(), api.ClusterAdopt{History: trial.Claim.ID}, nil); err != nil || !left {
		t.Fatalf("adopt: %v", err)
	}

	node = Open(o)
	if err := node.Admit(t.Context(), trial, false); err != nil {
		t.Error(err)
	}
	if err := node.Admit(t.Context(), own, false); err == nil {
		t.Error("the former leader is admitted")
	}
}
