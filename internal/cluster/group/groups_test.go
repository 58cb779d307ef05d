package group

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	kvmem "github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// newGroups returns the groups of a leader that has its metadata, and reaches no node.
func newGroups(t *testing.T) *Groups {
	t.Helper()
	e, err := kvmem.Open(kvmem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	m, err := meta.Open(t.Context(), e, meta.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return New(Options{
		Meta: m, Nodes: &leader.Nodes{}, Clock: clock.Real, Log: slog.New(slog.DiscardHandler),
		Host: oneClient{c: client.Refused(fsapi.NoDevice)},
	})
}

// TestGroupStays: removeGroup marks a group, finds a new volume in it, and clears the mark.
// A reconciliation that saw the mark meanwhile removes nothing.
func TestGroupStays(t *testing.T) {
	gs := newGroups(t)
	r := Record{Number: 1, Settled: true}
	if err := gs.put(t.Context(), &r); err != nil {
		t.Fatal(err)
	}
	r.Removed = true // as it was read before
	if err := gs.discard(t.Context(), &r, nil); err == nil {
		t.Error("the group was removed")
	}
	if left, err := gs.records(t.Context()); len(left) != 1 || err != nil {
		t.Errorf("there are %v, %v", left, err)
	}
}

// TestGroupNumbers: a group that nodes have, and the metadata of the first group does not know after that was brought back
// from a backup, keeps its number for itself.
func TestGroupNumbers(t *testing.T) {
	nodes := []peer.NodeStatus{{Groups: map[uint32]peer.GroupPartState{2: {Ready: true}}}}
	if got := highestNumber([]Record{{Number: 1}}, nodes); got != 2 {
		t.Errorf("the highest number is %d: the next group would be made of one that has files", got)
	}
}

// TestSilentGroupKeepsNodes: while a group does not say which nodes it needs, none leaves the cluster or is switched off.
func TestSilentGroupKeepsNodes(t *testing.T) {
	gs := newGroups(t)
	if err := gs.put(t.Context(), &Record{Number: 1, Settled: true}); err != nil {
		t.Fatal(err)
	}
	if gs.RemovalBlocker(t.Context(), "n1") == "" || gs.DrainBlocker(t.Context(), "n1") == "" {
		t.Error("a node may leave that the group may need")
	}
	if err := gs.ReleaseNode(t.Context(), api.ClusterRemove{Name: "n1"}); !errors.Is(err, fsapi.Busy) {
		t.Errorf("a node is removed that the group may need: %v", err)
	}
	gs.seen[1] = State{nodes: []api.ClusterNode{{Name: "n2"}}}
	if why := gs.RemovalBlocker(t.Context(), "n1") + gs.DrainBlocker(t.Context(), "n1"); why != "" {
		t.Error(why)
	}
	if err := gs.ReleaseNode(t.Context(), api.ClusterRemove{Name: "n1", AcceptLoss: true}); err != nil {
		t.Errorf("a silent group keeps a stolen node in the cluster: %v", err)
	}
}

// TestLive: a restore covers a group that only a record names, and one that is newer than the records, but none that was removed.
func TestLive(t *testing.T) {
	records := []Record{{Number: 1, Settled: true}, {Number: 2, Settled: true, Removed: true, Ended: true}, {Number: 3}, {Number: 4, Settled: true}}
	if got := Live([]uint32{2, 4, 5}, records); !slices.Equal(got, []uint32{1, 4, 5}) {
		t.Errorf("the groups are %v", got)
	}
}

// oneClient is a node without a cluster map, which reaches all groups through c.
type oneClient struct {
	Host
	c *client.Client
}

func (h oneClient) Client(uint32) *client.Client { return h.c }

func (oneClient) Map() (*peer.Map, <-chan struct{}) { return nil, nil }

func TestUnreadableRecordsAreAProblem(t *testing.T) {
	gs := newGroups(t)
	if err := gs.o.Meta.PutSettingJSON(t.Context(), recordSetting+"1", "no record"); err != nil {
		t.Fatal(err)
	}
	if list := leader.FoldGroups(gs.Problems(t.Context())); len(list) != 1 {
		t.Errorf("got the problems %v, want one", list)
	}
}
