package admin

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// countWait is how long setting a quota waits for the owner's usage to be counted. On a large volume
// the count continues in the background.
const countWait = 5 * time.Second

// quotaAdmin manages the quotas of users and user groups. Only metadata group 0 knows their names, so these
// routes are never forwarded. The handlers resolve a name to a uid or gid, and then call the group that has the
// volume.
type quotaAdmin struct {
	config   *config.Config
	meta     *meta.Store
	volumes  *volumes.Table
	users    *iam.Table
	nodes    *leader.Nodes
	routes   *route.Table
	failover bool
}

func (h *quotaAdmin) endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.ListQuotas, rest.RoleRead, h.list).VolumeScoped().NeverForward(),
		rest.JSON(apiv1.ShowOwnerQuota, rest.RoleRead, h.show).VolumeScoped().NeverForward(),
		rest.JSON(apiv1.SetOwnerQuota, rest.RoleAdmin, h.set).VolumeScoped().NeverForward(),
	}
}

// owner resolves the name of a user or group. A number that is nobody's name is taken as a uid or gid, even if no
// Strake user has it.
func (h *quotaAdmin) owner(user, group string) (fsapi.Owner, error) {
	if (user == "") == (group == "") {
		return fsapi.Owner{}, fsapi.Errorf(fsapi.Invalid, "name either a user or a group")
	}
	groups := h.users.Groups()
	i := slices.IndexFunc(groups, func(g iam.Group) bool { return g.Name == group })
	_, noUser := h.users.User(user)
	if id, err := strconv.ParseUint(user+group, 10, 32); err == nil && i < 0 && noUser != nil {
		return fsapi.Owner{Group: group != "", ID: uint32(id)}, nil
	}
	if user != "" {
		user = h.users.Find(user)
		u, err := h.users.User(user)
		if err != nil {
			return fsapi.Owner{}, fsapi.Errorf(fsapi.NotExist, "there is no user %q: 'strake user list' shows them. "+
				"For an account of the operating system, give its uid", user)
		}
		if slices.Contains(u.Policies, iam.PrivateFolder) && u.Uid == 0 {
			return fsapi.Owner{}, fsapi.Errorf(fsapi.Invalid, "user %s has no uid of their own: "+
				"limit their private folder, with 'strake quota set %s --bytes SIZE'", user, homePath(user))
		}
		if u.Uid == uint32(os.Geteuid()) {
			return fsapi.Owner{}, fsapi.Errorf(fsapi.Invalid, "user %s has no uid of their own and acts as the server's uid %d: "+
				"set one with %s, and chown their files", user, u.Uid, shell.Inline("strake user set %s --uid UID", user))
		}
		return fsapi.Owner{ID: u.Uid}, nil
	}
	switch {
	case i < 0:
		return fsapi.Owner{}, fsapi.Errorf(fsapi.NotExist, "there is no group %q: 'strake group list' shows them. "+
			"For a group of the operating system, give its gid", group)
	case groups[i].Gid == nil:
		return fsapi.Owner{}, fsapi.Errorf(fsapi.Invalid, "group %s has no gid, so no file belongs to it: set one with %s",
			group, shell.Inline("strake group set %s --gid GID", group))
	}
	return fsapi.Owner{Group: true, ID: *groups[i].Gid}, nil
}

// names maps each uid and gid to the first user or group that has it. It omits the server's uid and root's, which
// many users share.
func (h *quotaAdmin) names() map[fsapi.Owner]string {
	names := map[fsapi.Owner]string{}
	for _, u := range slices.Backward(h.users.Users()) {
		names[fsapi.Owner{ID: u.Uid}] = u.Name
	}
	delete(names, fsapi.Owner{ID: uint32(os.Geteuid())})
	delete(names, fsapi.Owner{ID: 0})
	for _, g := range slices.Backward(h.users.Groups()) {
		if g.Gid != nil {
			names[fsapi.Owner{Group: true, ID: *g.Gid}] = g.Name
		}
	}
	return names
}

// byNumber formats an owner for the User or Group field of a request.
func byNumber(o fsapi.Owner) (user, group string) {
	id := strconv.FormatUint(uint64(o.ID), 10)
	if o.Group {
		return "", id
	}
	return id, ""
}

func ownerOfQuota(q *api.OwnerQuota) fsapi.Owner {
	return fsapi.Owner{Group: q.Kind == "group", ID: q.ID}
}

// DescribeOwnerQuota converts a quota for the API, without the owner's name. counting means that
// its usage is still being counted.
func DescribeOwnerQuota(q local.OwnerQuota, counting bool) api.OwnerQuota {
	return api.OwnerQuota{
		Kind: q.Owner.Kind(), ID: q.Owner.ID, Bytes: q.Quota.Bytes, Inodes: q.Quota.Inodes,
		UsedBytes: q.Used.Bytes, UsedInodes: q.Used.Inodes, Counting: counting,
	}
}

// otherGroup returns a client for the metadata group that has a volume, and the volume's name there. The client
// is nil if the volume is local.
func (h *quotaAdmin) otherGroup(volume string) (*client.Client, string) {
	ls := h.routes
	if ls.Elsewhere(volume) == nil { // Elsewhere waits if a move is about to finish
		return nil, ""
	}
	l := ls.Named(volume)
	if l == nil {
		return nil, ""
	}
	rec := l.Record()
	return ls.Client(rec.Group), rec.There
}

func (h *quotaAdmin) show(ctx context.Context, req api.OwnerQuotaReq) (out api.OwnerQuota, err error) {
	o, err := h.owner(req.User, req.Group)
	if err != nil {
		return out, err
	}
	if c, there := h.otherGroup(req.Volume); c != nil {
		req.Volume = there
		req.User, req.Group = byNumber(o)
		out, err = client.Invoke(ctx, c, apiv1.ShowOwnerQuota, req)
	} else {
		out, err = h.showHere(ctx, req.Volume, o)
	}
	out.Name = h.names()[o]
	return out, err
}

func (h *quotaAdmin) showHere(ctx context.Context, volume string, o fsapi.Owner) (api.OwnerQuota, error) {
	v, err := h.volumes.Get(volume)
	if err != nil {
		return api.OwnerQuota{}, err
	}
	q, counting, err := v.Local.OwnerQuota(ctx, o)
	return DescribeOwnerQuota(q, counting), err
}

func (h *quotaAdmin) set(ctx context.Context, req api.OwnerQuotaSet) (out api.OwnerQuota, err error) {
	o, err := h.owner(req.User, req.Group)
	if err != nil {
		return out, err
	}
	if c, there := h.otherGroup(req.Volume); c != nil {
		req.Volume = there
		req.User, req.Group = byNumber(o)
		out, err = client.Invoke(ctx, c, apiv1.SetOwnerQuota, req)
	} else {
		out, err = h.setHere(ctx, &req, o)
	}
	out.Name = h.names()[o]
	return out, err
}

func (h *quotaAdmin) setHere(ctx context.Context, req *api.OwnerQuotaSet, o fsapi.Owner) (out api.OwnerQuota, err error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	was, _, err := v.Local.OwnerQuota(ctx, o)
	if err != nil {
		return out, err
	}
	q := local.Quota{Bytes: *cmp.Or(req.Bytes, &was.Quota.Bytes), Inodes: *cmp.Or(req.Inodes, &was.Quota.Inodes)}
	if err := v.Local.SetOwnerQuota(volumes.Admin, o, q); err != nil {
		return out, err
	}
	counting, stop := context.WithTimeout(ctx, countWait)
	defer stop()
	_ = v.Local.CountUsage(counting) // on a timeout, counting continues in the background and the reply has Counting set
	if err := h.meta.Sync(ctx); err != nil {
		return out, err
	}
	return h.showHere(ctx, req.Volume, o)
}

func (h *quotaAdmin) list(ctx context.Context, req api.QuotasReq) (out api.Quotas, err error) {
	if c, there := h.otherGroup(req.Volume); c != nil {
		out, err = client.Invoke(ctx, c, apiv1.ListQuotas, api.QuotasReq{Volume: there})
	} else if v, getErr := h.volumes.Get(req.Volume); getErr != nil {
		err = getErr
	} else {
		out, err = quotasOf(ctx, v.Local)
	}
	names := h.names()
	for i := range out.Owners {
		out.Owners[i].Name = names[ownerOfQuota(&out.Owners[i])]
	}
	return out, err
}

// quotasOf lists the quotas of a volume, without the names of owners.
func quotasOf(ctx context.Context, fs *local.FS) (api.Quotas, error) {
	list, err := fs.Quotas(ctx)
	out := api.Quotas{Directories: []api.Quota{}, Owners: []api.OwnerQuota{}, Counting: list.Counting}
	if err != nil {
		return out, err
	}
	for _, q := range list.Dirs {
		path, err := vfs.PathOf(ctx, fs, q.Dir)
		if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
			continue // it was removed meanwhile
		}
		if err != nil {
			return out, err
		}
		out.Directories = append(out.Directories, api.Quota{
			Path: path, Bytes: q.Quota.Bytes, Inodes: q.Quota.Inodes, UsedBytes: q.Used.Bytes, UsedInodes: q.Used.Inodes,
		})
	}
	slices.SortFunc(out.Directories, func(a, b api.Quota) int { return cmp.Compare(a.Path, b.Path) })
	for _, q := range list.Owners {
		out.Owners = append(out.Owners, DescribeOwnerQuota(q, list.Counting))
	}
	return out, nil
}

// ReplaceOwnerQuotas replaces all user and group quotas of a volume. It is used after the volume has moved here.
func ReplaceOwnerQuotas(ctx context.Context, fs *local.FS, owners []api.OwnerQuota) error {
	has, err := fs.Quotas(ctx)
	if err != nil {
		return err
	}
	want := map[fsapi.Owner]local.Quota{}
	for _, q := range has.Owners {
		want[q.Owner] = local.Quota{}
	}
	for i, q := range owners {
		want[ownerOfQuota(&owners[i])] = local.Quota{Bytes: q.Bytes, Inodes: q.Inodes}
	}
	for o, q := range want {
		if err := fs.SetOwnerQuota(volumes.Admin, o, q); err != nil {
			return err
		}
	}
	return nil
}
