package admin

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/grants"
	"github.com/strakefs/strake/internal/store/tokens"
)

// userAdmin manages users, user groups, access keys and access policies.
type userAdmin struct {
	users  *iam.Table
	access *access.Checker
	grants *grants.Registry
}

// endpoints returns the routes for users, groups, access keys and access policies.
func (h *userAdmin) endpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ListUsers, admin, h.listUsers),
		rest.JSON(apiv1.ShowUser, admin, h.showUser),
		rest.JSON(apiv1.CreateUser, admin, h.createUser),
		rest.JSON(apiv1.ImportUsers, admin, h.importUsers),
		rest.JSON(apiv1.SetUser, admin, h.setUser),
		rest.JSON(apiv1.DeleteUser, admin, h.deleteUser),

		rest.JSON(apiv1.ListUserGroups, admin, h.listGroups),
		rest.JSON(apiv1.CreateUserGroup, admin, h.createGroup),
		rest.JSON(apiv1.SetUserGroup, admin, h.setGroup),
		rest.JSON(apiv1.DeleteUserGroup, admin, h.deleteGroup),

		rest.JSON(apiv1.ListAccessKeys, admin, h.listKeys),
		rest.JSON(apiv1.CreateAccessKey, admin, h.createKey),
		rest.JSON(apiv1.SetAccessKey, admin, h.setKey),
		rest.JSON(apiv1.RenewAccessKey, admin, h.renewKey),
		rest.JSON(apiv1.DeleteAccessKey, admin, h.deleteKey),

		rest.JSON(apiv1.ListAccessPolicies, admin, h.listPolicies),
		rest.JSON(apiv1.ShowAccessPolicy, admin, h.showPolicy),
		rest.JSON(apiv1.PutAccessPolicy, admin, h.putPolicy),
		rest.JSON(apiv1.DeleteAccessPolicy, admin, h.deletePolicy),
	}
}

func (h *userAdmin) describe(u iam.User) api.User {
	out := api.User{
		Name: u.Name, UID: u.Uid, GID: u.Gid, Groups: nonNil(u.Groups), Policies: nonNil(u.Policies),
		Disabled: u.Disabled, Created: u.Created, KeyCount: len(h.users.Keys(u.Name)), HasPassword: h.users.HasPassword(u.Name),
	}
	out.SecondFactor, _ = iam.SecondFactorsOf(h.users).Status(u.Name)
	if who, err := h.users.Identity(u.Name); err == nil {
		if _, ok := who.Home(); ok {
			out.HomeDir = homePath(u.Name)
		}
	}
	return out
}

// nonNil copies a list so that, if empty, it is encoded in JSON as [] instead of null.
func nonNil(names []string) []string { return append([]string{}, names...) }

func (h *userAdmin) listUsers(context.Context, api.Empty) (api.Users, error) {
	out := api.Users{Users: []api.User{}}
	for _, u := range h.users.Users() {
		out.Users = append(out.Users, h.describe(u))
	}
	return out, nil
}

func (h *userAdmin) showUser(_ context.Context, req api.Named) (api.User, error) {
	u, err := h.users.User(h.users.Find(req.Name))
	if err != nil {
		return api.User{}, err
	}
	return h.describe(u), nil
}

func (h *userAdmin) createUser(ctx context.Context, req api.UserCreate) (out api.UserCreated, err error) {
	req.Name = namekey.Normal(req.Name)
	u := iam.User{
		Name: req.Name, Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid()),
		Groups: with(nil, req.Groups, nil), Policies: with(nil, req.Policies, nil),
	}
	if req.UID != nil {
		u.Uid = *req.UID
	}
	if req.GID != nil {
		u.Gid = *req.GID
	}
	if err := retireLeftovers(ctx, h.users, h.access, u.Name); err != nil {
		return out, err
	}
	if err := h.users.CreateUser(ctx, u); err != nil {
		return out, err
	}
	if !req.NoKey {
		k, err := h.createKey(ctx, api.AccessKeyCreate{User: req.Name})
		if err != nil {
			return out, err
		}
		out.Key = &k
	}
	out.User, err = h.showUser(ctx, api.Named{Name: req.Name})
	return out, err
}

// retireLeftovers keeps a new user from inheriting buckets that are recorded under their name.
func retireLeftovers(ctx context.Context, users *iam.Table, checker *access.Checker, name string) error {
	recorded, err := checker.ReferencesAccount(ctx, users.Account(name))
	if err != nil || !recorded {
		return err
	}
	return users.Retire(ctx, name)
}

// with returns list plus more and minus less, without duplicates.
func with(list, more, less []string) []string {
	for _, name := range more {
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return slices.DeleteFunc(list, func(name string) bool { return slices.Contains(less, name) })
}

// refuseMissing refuses to remove a name that is not in the list: it may be mistyped.
func refuseMissing(whose string, list, less []string) error {
	for _, name := range less {
		if !slices.Contains(list, name) {
			return fsapi.Errorf(fsapi.NotExist, "%s does not have %s", whose, name)
		}
	}
	return nil
}

func (h *userAdmin) setUser(ctx context.Context, req api.UserSet) (api.User, error) {
	req.Name = h.users.Find(req.Name)
	u, err := h.users.User(req.Name)
	if err == nil {
		err = refuseMissing(req.Name, slices.Concat(u.Groups, u.Policies), slices.Concat(req.LeaveGroups, req.RemovePolicies))
	}
	if err != nil {
		return api.User{}, err
	}
	change := func(u *iam.User) {
		if req.UID != nil {
			u.Uid = *req.UID
		}
		if req.GID != nil {
			u.Gid = *req.GID
		}
		if req.Disabled != nil {
			u.Disabled = *req.Disabled
		}
		u.Groups, u.Policies = with(u.Groups, req.Groups, req.LeaveGroups), with(u.Policies, req.Policies, req.RemovePolicies)
	}
	done, err := h.revoking(ctx, func() error { return h.users.SetUser(ctx, req.Name, change) })
	if err != nil {
		return api.User{}, err
	}
	out, err := h.showUser(ctx, api.Named{Name: req.Name})
	out.Ended = done.Ended
	return out, err
}

func (h *userAdmin) deleteUser(ctx context.Context, req api.Revoke) (api.Revoked, error) {
	req.Name = h.users.Find(req.Name)
	return h.grants.Revoke(ctx, grants.Revocation{Of: grants.User(req.Name), Keep: req.Keep, Change: func() error { return h.users.DeleteUser(ctx, req.Name) }})
}

func (h *userAdmin) listKeys(_ context.Context, req api.AccessKeysReq) (api.AccessKeys, error) {
	req.User = h.users.Find(req.User)
	out := api.AccessKeys{Keys: []api.AccessKey{}}
	if req.User != "" {
		if _, err := h.users.User(req.User); err != nil {
			return out, err
		}
	}
	for _, k := range h.users.Keys(req.User) {
		out.Keys = append(out.Keys, describeKey(&k))
	}
	return out, nil
}

func (h *userAdmin) createKey(ctx context.Context, req api.AccessKeyCreate) (api.AccessKey, error) {
	req.User = h.users.Find(req.User)
	k, err := h.users.CreateKey(ctx, iam.AccessKey{
		User: req.User, ID: req.ID, Secret: req.Secret, Note: req.Note, Expires: req.Expires,
		Issuer: h.users.Issuers().DeviceOf(rest.IssuerOf(ctx)),
	})
	if err != nil {
		return api.AccessKey{}, err
	}
	return describeKey(&k), nil
}

func describeKey(k *iam.AccessKey) api.AccessKey {
	return api.AccessKey{
		ID: k.ID, User: k.User, Secret: k.Secret, Note: k.Note, Device: k.Device, Policy: k.Policy, Expires: k.Expires, Disabled: k.Disabled, Created: k.Created,
	}
}

func (h *userAdmin) setKey(ctx context.Context, req api.AccessKeySet) (api.Revoked, error) {
	return h.grants.Revoke(ctx, grants.Revocation{Of: grants.Key(req.ID), Change: func() error { return h.users.DisableKey(ctx, req.ID, req.Disabled) }})
}

func (h *userAdmin) renewKey(ctx context.Context, req api.AccessKeyRenew) (api.Empty, error) {
	return api.Empty{}, h.users.RenewKey(ctx, req.ID, time.Duration(req.Seconds)*time.Second)
}

func (h *userAdmin) deleteKey(ctx context.Context, req api.Revoke) (api.Revoked, error) {
	return h.grants.Revoke(ctx, grants.Revocation{Of: grants.Key(req.Name), Keep: req.Keep, Change: func() error { return h.users.DeleteKey(ctx, req.Name) }})
}

// revoking applies a change that may remove rights, and returns once nothing uses them any more.
func (h *userAdmin) revoking(ctx context.Context, change func() error) (api.Revoked, error) {
	return h.grants.Revoke(ctx, grants.Revocation{Change: change})
}

// tokenAdmin manages API tokens.
type tokenAdmin struct {
	tokens *tokens.Table
	grants *grants.Registry
}

func (h *tokenAdmin) listTokens(ctx context.Context, _ api.Empty) (api.Tokens, error) {
	return h.tokens.List(ctx), nil
}

func (h *tokenAdmin) createToken(ctx context.Context, req api.TokenCreate) (api.Token, error) {
	return h.tokens.Create(ctx, req)
}

func (h *tokenAdmin) deleteToken(ctx context.Context, req api.Revoke) (api.Revoked, error) {
	return h.grants.Revoke(ctx, grants.Revocation{Of: grants.Token(req.Name), Keep: req.Keep, Change: func() error { return h.tokens.Delete(ctx, req.Name) }})
}
