package member

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func (h *home) granting(g Grant) *Invite {
	h.t.Helper()
	i, _, err := h.table.Invite(h.t.Context(), time.Hour, []string{h.address}, g)
	must(h.t, err)
	return i
}

// A node has the role of its first invite. Joining again with another invite gains it nothing.
func TestRoleIsTheInvites(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	o := h.joining("n2", h.granting(Grant{Role: RoleWitness}))
	o.HasDrives = true
	if _, err := Join(ctx, o); !errors.Is(err, fsapi.Invalid) || len(h.table.Members()) != 1 {
		t.Fatalf("a witness with drives: %v", err)
	}
	o.HasDrives = false
	for _, i := range []*Invite{o.Invite, h.granting(Grant{Role: RoleFull})} {
		o.Invite = i
		m, err := Join(ctx, o)
		must(t, err)
		if got, _ := h.table.ByName("n2"); m.Role() != RoleWitness || got.Role != RoleWitness || got.Trusted() {
			t.Errorf("it joined as %q, and is %+v", m.Role(), got)
		}
	}
}

func TestReplaceMember(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	var running atomic.Bool
	_, h.address = listen(t, h.table.Identity(), h.table.Admit, h.table.JoinService(func(NodeID) {}, func(context.Context, NodeID) bool { return running.Load() }))
	_, err := Join(ctx, h.joining("n2", h.granting(Grant{Role: RoleFull})))
	must(t, err)
	must(t, h.table.SetVoters(ctx, []NodeID{1, 2}))
	old, _ := h.table.ByName("n2")
	o, second := h.joining("localhost", h.granting(Grant{Replaces: 2})), h.granting(Grant{Replaces: 2})

	running.Store(true) // it came back after the invite was made
	if _, err := Join(ctx, o); !errors.Is(err, fsapi.Busy) {
		t.Fatalf("replacing a running node: %v", err)
	}
	running.Store(false)
	for range 2 { // the first answer may be lost
		m, err := Join(ctx, o)
		must(t, err)
		if got, _ := h.table.ByName("n2"); m.Name() != "n2" || m.NodeID != 3 || got.NodeID != 3 || !got.Voter || got.Role != RoleFull || got.Replaces != 2 || len(h.table.Members()) != 2 {
			t.Errorf("node %d, %s, joined; the members are %+v", m.NodeID, m.Name(), h.table.Members())
		}
	}
	if err := h.table.Admit(Caller{NodeID: 2, KeyFingerprint: old.KeyFingerprint}); !errors.Is(err, fsapi.Unauthorized) {
		t.Errorf("the replaced node: %v", err)
	}
	if _, err := Join(ctx, h.joining("n2", second)); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("replacing it again: %v", err)
	}
}

// Only the nodes that are named, and those that have the keys already, become full nodes.
func TestMakeAutomatic(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	for _, name := range []string{"n2", "n3"} {
		_, err := Join(ctx, h.joining(name, h.invite()))
		must(t, err)
	}
	must(t, h.table.MakeAutomatic(ctx, []NodeID{3}))
	again, err := OpenTable(ctx, h.records, []byte(storeKey), h.clock)
	must(t, err)
	if all := again.Members(); !again.Rules().ChoosesVoters() || all[0].Role != RoleFull || all[1].Trusted() || all[2].Role != RoleFull {
		t.Errorf("%+v %+v", again.Rules(), all)
	}
}
