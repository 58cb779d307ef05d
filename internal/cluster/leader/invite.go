package leader

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// How long an invite is valid.
const (
	defaultInviteTTL = time.Hour
	maxInviteTTL     = 30 * 24 * time.Hour
)

func (a *Admin) invite(ctx context.Context, req api.ClusterInvite) (out api.ClusterInvited, err error) {
	switch {
	case req.Lifetime == 0:
		req.Lifetime = defaultInviteTTL
	case req.Lifetime < time.Second || req.Lifetime > maxInviteTTL:
		return out, fsapi.Errorf(fsapi.Invalid, "an invite is valid for 1s to 720h, not %v", req.Lifetime)
	}
	if len(req.Addresses) == 0 {
		req.Addresses = a.ns.leaderAddresses()
	}
	for _, at := range req.Addresses {
		if host, _, ok := strings.Cut(at, ":"); !ok || host == "" || strings.ContainsAny(at, " \n") {
			return out, fsapi.Errorf(fsapi.Invalid, "%q is not an address: want HOST:PORT, as in nas.lan:%d", at, member.DefaultPort)
		}
	}
	grant := grantRole
	if req.Replace != "" {
		grant = grantReplacement
	}
	g, note, err := grant(ctx, a.ns, &req)
	if err != nil {
		return out, err
	}
	if err := a.ns.Auto.expectJoin(); err != nil {
		return out, err
	}
	i, ends, err := a.ns.Table.Invite(ctx, req.Lifetime, req.Addresses, g)
	if err != nil {
		return out, err
	}
	return api.ClusterInvited{Invite: i.String(), Expires: ends, Addresses: req.Addresses, Role: g.Role.Name(), Note: note}, nil
}

// grantRole returns the grant for a new node, and a note on what that node is trusted with.
func grantRole(ctx context.Context, ns *Nodes, req *api.ClusterInvite) (g member.Grant, note string, err error) {
	rules := ns.Table.Rules()
	if rules.Automatic {
		g.Role = member.RoleFull
	}
	if req.Role != "" {
		if g.Role, err = member.ParseRole(req.Role); err != nil {
			return g, "", err
		}
		g.Keyless = g.Role == member.RoleStorage
	}
	switch witness := g.Role == member.RoleWitness; {
	case !witness && req.OneCopy != "":
		return g, "", fsapi.Errorf(fsapi.Invalid, "--one-copy goes with --role witness: 'strake cluster one-copy' sets it alone")
	case witness && req.OneCopy == "" && rules.OneCopy == "":
		return g, "", fsapi.Errorf(fsapi.Invalid, "a witness stores no data: while one of two nodes with drives is away, "+
			"a write can have one copy only. Add '--one-copy accept' to acknowledge such writes, or '--one-copy refuse' to fail them")
	case req.OneCopy != "":
		err = chooseOneCopy(ctx, ns, req.OneCopy)
	}
	note = "The new node " + trustNote(&member.Member{Role: g.Role, Keyless: g.Keyless})
	if g.Role == member.RoleFull {
		note += " A node that is invited with --role storage never gets them."
	}
	return g, note, err
}

// grantReplacement returns the grant for a machine that replaces a dead node.
func grantReplacement(ctx context.Context, ns *Nodes, req *api.ClusterInvite) (g member.Grant, note string, err error) {
	m, err := ns.Table.ByName(req.Replace)
	switch {
	case err != nil:
		return g, "", err
	case req.Role != "" || req.OneCopy != "":
		return g, "", fsapi.Errorf(fsapi.Invalid, "a replacement has the role of the node that it replaces: give --replace alone")
	case m.Leader || ns.replacer.running(ctx, m.NodeID):
		return g, "", member.ErrNodeRunning(&m)
	}
	note = fmt.Sprintf("The machine takes the name and the place of node %s, which is refused from then on. It %s", m.Name, trustNote(&m))
	return member.Grant{Role: m.Role, Replaces: m.NodeID}, note, nil
}

// trustNote says what a node is trusted with, as the end of a sentence about it.
func trustNote(m *member.Member) string {
	switch {
	case m.Role == member.RoleWitness:
		return "will be a witness: it gets a vote and the metadata, file names included, but no data and no keys."
	case m.Role == member.RoleGateway:
		return "will be a gateway: it serves clients and has no drives. It will get the keys, and can read all files."
	case m.Trusted():
		return "will get the keys, and can read all files."
	case m.Keyless:
		return "will be a storage node: it stores encrypted data, and never gets the keys."
	}
	return "will be a storage node: it stores encrypted data, and gets the keys only from 'strake cluster voters' or 'strake cluster auto'."
}
