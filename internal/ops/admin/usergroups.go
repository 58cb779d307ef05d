package admin

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
)

func (h *userAdmin) listGroups(context.Context, api.Empty) (api.Groups, error) {
	out := api.Groups{Groups: []api.Group{}}
	for _, g := range h.users.Groups() {
		members := h.usersWhere(func(u iam.User) bool { return slices.Contains(u.Groups, g.Name) })
		out.Groups = append(out.Groups, api.Group{Name: g.Name, GID: g.Gid, Policies: nonNil(g.Policies), Members: members, Created: g.Created})
	}
	return out, nil
}

// usersWhere returns the names of the users for which is reports true.
func (h *userAdmin) usersWhere(is func(u iam.User) bool) []string {
	names := []string{}
	for _, u := range h.users.Users() {
		if is(u) {
			names = append(names, u.Name)
		}
	}
	return names
}

func (h *userAdmin) createGroup(ctx context.Context, req api.GroupCreate) (api.Empty, error) {
	return api.Empty{}, h.users.CreateGroup(ctx, iam.Group{Name: req.Name, Gid: req.GID, Policies: with(nil, req.Policies, nil)})
}

func (h *userAdmin) setGroup(ctx context.Context, req api.GroupSet) (api.Revoked, error) {
	for _, g := range h.users.Groups() {
		if g.Name != req.Name {
			continue
		}
		if err := refuseMissing(req.Name, g.Policies, req.RemovePolicies); err != nil {
			return api.Revoked{}, err
		}
	}
	change := func(g *iam.Group) {
		if req.GID != nil || req.NoGID {
			g.Gid = req.GID
		}
		g.Policies = with(g.Policies, req.Policies, req.RemovePolicies)
	}
	return h.revoking(ctx, func() error { return h.users.SetGroup(ctx, req.Name, change) })
}

func (h *userAdmin) deleteGroup(ctx context.Context, req api.Named) (api.Empty, error) {
	return api.Empty{}, h.users.DeleteGroup(ctx, req.Name)
}

func (h *userAdmin) listPolicies(context.Context, api.Empty) (api.AccessPolicies, error) {
	out := api.AccessPolicies{Policies: []api.AccessPolicy{}}
	for _, name := range h.users.Policies() {
		out.Policies = append(out.Policies, h.describePolicy(name))
	}
	return out, nil
}

func (h *userAdmin) describePolicy(name string) api.AccessPolicy {
	p := api.AccessPolicy{
		Name: name, Builtin: iam.Builtin(name), Groups: []string{},
		Users: h.usersWhere(func(u iam.User) bool { return slices.Contains(u.Policies, name) }),
	}
	for _, g := range h.users.Groups() {
		if slices.Contains(g.Policies, name) {
			p.Groups = append(p.Groups, g.Name)
		}
	}
	return p
}

func (h *userAdmin) showPolicy(_ context.Context, req api.Named) (api.AccessPolicy, error) {
	text, err := h.users.Policy(req.Name)
	if err != nil {
		return api.AccessPolicy{}, err
	}
	p := h.describePolicy(req.Name)
	p.Text = string(text)
	return p, nil
}

func (h *userAdmin) putPolicy(ctx context.Context, req api.AccessPolicyPut) (api.AccessPolicyStored, error) {
	text, notes := iam.Adapt([]byte(req.Text), "")
	_, err := h.revoking(ctx, func() error { return h.users.PutPolicy(ctx, req.Name, text) })
	for _, flaw := range h.users.Flaws(req.Name) {
		notes = append(notes, flaw.Text)
	}
	return api.AccessPolicyStored{Name: req.Name, Notes: notes}, err
}

func (h *userAdmin) deletePolicy(ctx context.Context, req api.Named) (api.Revoked, error) {
	return h.revoking(ctx, func() error { return h.users.DeletePolicy(ctx, req.Name) }) // an OIDC session may use it
}
