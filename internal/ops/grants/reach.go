package grants

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/vfs"
)

// report collects the users, keys, shares, links, tokens and exports that have access to one path. It evaluates
// users' rights through an access.View, so that the result agrees with what the doors enforce.
type report struct {
	api.Grants
	*Registry
	ctx       context.Context
	fs        vfs.FS
	isDefault bool // the path is in the default volume
	attr      fsapi.Attr
	users     map[string]string // the api.Grant.Access of each user who reaches the path, by name
}

func (r *Registry) reach(ctx context.Context, req api.PathReq) (api.Grants, error) {
	q, err := r.newReport(ctx, req)
	if err != nil {
		return api.Grants{}, err
	}
	rights := slices.DeleteFunc(r.rights(), func(one right) bool { return !one.works })
	if err := errors.Join(q.addUsers(), q.addTargets(rights), q.addHardLinks()); err != nil {
		return api.Grants{}, err
	}
	for _, one := range rights {
		mine := !rest.IsNonAdminUser(ctx) || one.User == rest.UserOf(ctx).Name
		isKey := one.ID != "" && one.Kind != api.GrantLink
		one.Access = q.users[one.User] // a key is reported with the access of its user
		if isKey && one.Access != "" && mine {
			q.add(one.Grant, r.madeWith(ctx, one.issuer))
		}
	}
	q.addConfigured()
	return q.Grants, nil
}

// newReport resolves the path with the caller's rights. A member may ask only about their private folder.
func (r *Registry) newReport(ctx context.Context, req api.PathReq) (*report, error) {
	view, err := r.o.Access.Open(rest.PrincipalOf(ctx), req.Volume)
	if err != nil {
		return nil, err
	}
	q := &report{Registry: r, ctx: ctx, users: map[string]string{}}
	if q.attr, err = vfs.Walk(ctx, view, fsapi.Root, req.Path, true); err != nil {
		return nil, err
	}
	if q.Path, err = vfs.PathOf(ctx, view, q.attr.Ino); err != nil {
		return nil, err
	}
	if q.attr.Nlink > 1 && q.attr.Type != fsapi.TypeDirectory { // PathOf may give another name
		q.Path = req.Path
	}
	if q.fs, q.Volume, err = r.o.Volumes.Volume(req.Volume); err != nil {
		return nil, err
	}
	q.Path, q.isDefault, q.Grants.Grants = path.Clean("/"+q.Path), q.Volume == r.o.Config().Volume.Name, []api.Grant{}
	if who := rest.UserOf(ctx); rest.IsNonAdminUser(ctx) {
		if home, ok := who.Home(); !ok || who.LimitedKey() || !q.isDefault || !home.Contains(r.o.Access.Folder(q.Volume, q.Path)) {
			return nil, fsapi.Errorf(fsapi.Access,
				"you can see who has access only within your private folder, and not with an app password for files: ask an administrator")
		}
	}
	return q, nil
}

func (q *report) add(g api.Grant, why string) {
	g.Why = why
	q.Grants.Grants = append(q.Grants.Grants, g)
}

// overlaps reports whether other is the report's path, an ancestor or a descendant.
func (q *report) overlaps(other string) bool {
	a, b := strings.TrimSuffix(q.Path, "/")+"/", strings.TrimSuffix(other, "/")+"/"
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// partly is the api.Grant.Access for rights that cover only part of a directory, or depend on conditions.
const partly = "partly"

// accessOf returns a user's api.Grant.Access, or "" for none. It tests a directory with a made-up file name in
// it, and ignores file modes.
func (q *report) accessOf(who *iam.Identity) (string, error) {
	view := q.o.Access.View(&access.Principal{Credential: access.Fixed(access.Grant{User: who})}, q.fs, q.Volume)
	file := q.Path
	if q.attr.Type == fsapi.TypeDirectory {
		file = path.Join(file, "file")
	}
	read, write := view.May(q.ctx, file, false, access.GetObject), view.May(q.ctx, file, false, access.PutObject)
	for _, err := range []error{read, write} {
		if err != nil && !errors.Is(err, fsapi.Access) {
			return "", err
		}
	}
	if read != nil && write != nil && view.MayReachBelow(q.ctx, q.Path) {
		return partly, nil
	}
	return level(read == nil, write == nil), nil
}

// addUsers adds anonymous access and the users who have access without a share. It also fills q.users.
func (q *report) addUsers() error {
	public, err := q.accessOf(iam.Nobody())
	if public != "" {
		q.add(api.Grant{Kind: api.GrantPublic, Name: "anybody", Access: public}, "the bucket's policy or an ACL")
	}
	for _, u := range q.o.Users.Users() {
		who, lookupErr := q.o.Users.Identity(u.Name)
		if err != nil || lookupErr != nil || u.Disabled {
			continue
		}
		var own string
		if own, err = q.accessOf(who.Own()); own != "" {
			q.add(api.Grant{Kind: api.GrantUser, Name: u.Name, Access: own}, q.why(who))
		}
		if err == nil {
			q.users[u.Name], err = q.accessOf(who)
		}
	}
	return err
}

// why describes the source of a user's access.
func (q *report) why(who *iam.Identity) string {
	if (&access.Grant{User: who}).Administers() {
		return "administrator"
	}
	switch policies := who.PoliciesFor(q.o.Access.Folder(q.Volume, q.Path)); {
	case slices.Equal(policies, []string{iam.PrivateFolder}):
		return "their private folder"
	case len(policies) > 0:
		return "access policy " + strings.Join(policies, ", ")
	}
	return "owner of the bucket, or its policy or an ACL"
}

// addTargets adds the shares, links and tokens whose target overlaps the path.
func (q *report) addTargets(rights []right) error {
	for _, one := range rights {
		var at string
		var err error
		switch one.Kind {
		case api.GrantShare:
			at, err = q.sharedPath(one.share)
		case api.GrantLink:
			at, err = q.o.Links.PathIn(q.ctx, one.ID, q.Volume)
		case api.GrantToken:
			at, err = q.o.Tokens.PathIn(q.ctx, one.Name, q.Volume)
		default:
		}
		if err != nil {
			return err
		}
		if one.Volume, one.Path = q.Volume, at; at != "" && q.overlaps(at) {
			q.add(one.Grant, q.madeWith(q.ctx, one.issuer))
		}
	}
	return nil
}

// sharedPath returns the current path of a shared folder, or "" if the share gives no access in this volume.
func (q *report) sharedPath(sh *iam.Share) (string, error) {
	if sh.Volume != q.Volume && (sh.Volume != "" || !q.isDefault) {
		return "", nil
	}
	f, ok, err := q.o.Access.SharedFolder(q.ctx, sh)
	if !ok {
		return "", err
	}
	return Path(sh.Volume, f), nil
}

// addHardLinks adds the other names of a file. A member gets the paths only of those that they may see.
func (q *report) addHardLinks() error {
	lister, ok := q.fs.(vfs.LinkLister)
	if !ok || q.attr.Nlink < 2 || q.attr.Type == fsapi.TypeDirectory {
		return nil
	}
	names, err := lister.HardLinks(q.ctx, q.attr.Ino)
	view := q.o.Access.View(rest.PrincipalOf(q.ctx), q.fs, q.Volume)
	for _, l := range names {
		dir, _ := access.DirPath(q.ctx, q.fs, l.Dir)
		g := api.Grant{Kind: api.GrantHardLink, Volume: q.Volume, Path: path.Join(dir, l.Name)}
		if g.Path == q.Path {
			continue
		}
		if dir == "" || view.MayDescribe(q.ctx, g.Path, false) != nil {
			g.Path = ""
		}
		q.add(g, "whoever reaches this other name of the file")
	}
	return err
}

// addConfigured adds the OpenID Connect provider and the NFS and 9P exports.
func (q *report) addConfigured() {
	c := q.o.Config()
	if c.OIDC.Issuer != "" {
		q.add(api.Grant{Kind: api.GrantProvider, Name: c.OIDC.Issuer, Access: partly}, "people who sign in there have the access policies that it names")
	}
	for _, x := range c.Exports {
		at := path.Clean("/" + x.Path)
		if within, in := strings.CutPrefix(at+"/", "/"+q.Volume+"/"); in && !q.isDefault {
			at = path.Clean("/" + within)
		} else if !q.isDefault && at != "/" {
			continue
		}
		if q.overlaps(at) {
			clients := cmp.Or(strings.Join(x.Clients, ", "), "the server's machine")
			q.add(api.Grant{Kind: api.GrantExport, Name: clients, Volume: q.Volume, Path: at, Access: level(true, !x.ReadOnly)},
				"NFS and 9P, as far as file permissions allow")
		}
	}
}
