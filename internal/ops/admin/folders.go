package admin

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/grants"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// locatedShare is a folder share with the current location of its folder. A share is bound to an inode and
// follows renames, unless Ino is 0 and it applies to a fixed path.
type locatedShare struct {
	iam.Share
	at      iam.Folder // current location, or the original one if the folder is gone
	missing bool       // the folder was deleted, or moved to where the share does not apply
}

func (sh *locatedShare) path() string { return grants.Path(sh.Volume, sh.at) }

func (h *peopleAdmin) locate(ctx context.Context, sh *iam.Share) (locatedShare, error) {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	out := locatedShare{Share: *sh, at: sh.Folder}
	at, ok, err := h.access.SharedFolder(ctx, sh)
	out.at = cmp.Or(at, sh.Folder)
	out.missing = !ok && err == nil
	if sh.Ino != 0 {
		return out, err
	}
	fs, _, err := h.volumes.Volume(sh.Volume)
	if err == nil {
		_, err = plainWalk(ctx, fs, volumes.Admin, out.path())
	}
	out.missing = errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir)
	return out, nil
}

// findShares returns the picked shares. It fails if one of those could not be located.
func (h *peopleAdmin) findShares(ctx context.Context, pick func(*locatedShare) bool) (list []locatedShare, err error) {
	for _, sh := range h.users.Shares().All() {
		one, failed := h.locate(ctx, &sh)
		if pick(&one) {
			list, err = append(list, one), cmp.Or(err, failed)
		}
	}
	return list, err
}

func (h *peopleAdmin) describeShare(sh *locatedShare) api.FolderShare {
	out := api.FolderShare{
		Volume: cmp.Or(sh.Volume, h.volumes.Names()[0]), Path: sh.path(), From: sh.By,
		User: sh.To.User, Group: sh.To.Group, Everybody: sh.To == iam.Recipient{}, Access: api.FolderRead,
		Missing: sh.missing, ByPath: sh.Ino == 0, Suspended: !h.users.Shares().InForce(&sh.Share),
	}
	if sh.Write {
		out.Access = api.FolderWrite
	}
	return out
}

// manages reports whether the caller may share a folder: an administrator any, a member those in their private folder.
func manages(ctx context.Context, sh *locatedShare) bool {
	if !rest.IsNonAdminUser(ctx) {
		return true
	}
	who := rest.UserOf(ctx)
	home, ok := who.Home()
	return ok && !who.LimitedKey() && sh.Volume == "" && home.Contains(sh.at)
}

// redactForCaller reports whether the caller may see a share. If a member's shared folder was moved out of their
// private folder, it resets sh to the original location and marks it missing, so as not to reveal the new one.
func redactForCaller(ctx context.Context, sh *locatedShare) bool {
	if !manages(ctx, sh) && sh.By == rest.UserOf(ctx).Name {
		sh.at, sh.missing = sh.Folder, true
	}
	return manages(ctx, sh)
}

// recipients returns the users and groups that the caller may share with. A member sees only the other users with
// a private folder, and their own groups, so that service accounts stay hidden.
func (h *peopleAdmin) recipients(ctx context.Context) (users, groups []string) {
	users, groups = []string{}, []string{}
	var own iam.User
	if rest.IsNonAdminUser(ctx) {
		var err error
		if own, err = h.users.User(rest.UserOf(ctx).Name); err != nil || !iam.HasHome(h.users, own.Name) {
			return users, groups
		}
	}
	for _, u := range h.users.Users() {
		if own.Name == "" || u.Name != own.Name && iam.HasHome(h.users, u.Name) {
			users = append(users, u.Name)
		}
	}
	for _, g := range h.users.Groups() {
		if own.Name == "" || slices.Contains(own.Groups, g.Name) {
			groups = append(groups, g.Name)
		}
	}
	return users, groups
}

func (h *peopleAdmin) listShares(ctx context.Context, _ api.Empty) (api.FolderShares, error) {
	out := api.FolderShares{Shares: []api.FolderShare{}}
	out.Users, out.Groups = h.recipients(ctx)
	list, _ := h.findShares(ctx, func(sh *locatedShare) bool { return redactForCaller(ctx, sh) }) // an unreachable volume shows the original path
	for i := range list {
		out.Shares = append(out.Shares, h.describeShare(&list[i]))
	}
	slices.SortStableFunc(out.Shares, func(a, b api.FolderShare) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

func (h *peopleAdmin) setShare(ctx context.Context, req api.FolderShareSet) (api.FolderShare, error) {
	audit.Note(ctx, func(e *audit.Event) {
		e.Resource = strings.TrimSpace(req.Volume+" "+req.Path) + " " + string(req.Access) + " for " + cmp.Or(req.User, req.Group, "everybody")
	})
	sh, err := h.shareOf(ctx, &req)
	if err != nil {
		return api.FolderShare{}, err
	}
	if req.Create && req.Access != api.FolderNone {
		if err := h.makeFolder(ctx, &sh); err != nil {
			return api.FolderShare{}, err
		}
	}
	same, err := h.findShares(ctx, func(o *locatedShare) bool {
		return o.To == sh.To && o.Volume == sh.Volume && redactForCaller(ctx, o) && (o.at == sh.at || o.missing && o.Folder == sh.at)
	})
	var done api.Revoked
	switch {
	case req.Access != api.FolderNone && err == nil:
		done, err = h.putShare(ctx, &sh, same)
	case req.Access != api.FolderNone:
	case len(same) == 0:
		err = fsapi.Errorf(fsapi.NotExist, "the folder is not shared in that way ('strake folder list' shows how it is)")
	default:
		for i := range same {
			same[i].By = sh.By // the user who revokes the share
		}
		sh.Ino, sh.missing = same[0].Ino, same[0].missing
		done, err = h.deleteShares(ctx, same)
	}
	if err != nil {
		return api.FolderShare{}, err
	}
	out := h.describeShare(&sh)
	out.Access, out.Ended, out.Suspended = req.Access, done.Ended, false
	return out, nil
}

// putShare adds a share, or updates those in same, which have the same folder and recipient. An existing share of
// a fixed path stays one.
func (h *peopleAdmin) putShare(ctx context.Context, sh *locatedShare, same []locatedShare) (api.Revoked, error) {
	if err := h.checkShare(ctx, sh); err != nil {
		return api.Revoked{}, err
	}
	if err := h.checkFolder(ctx, sh); err != nil {
		return api.Revoked{}, err
	}
	var stale, changed []iam.Share
	for _, old := range same {
		if !old.missing {
			one := sh.Share
			one.Folder, one.Ino, one.Btime = old.Folder, old.Ino, old.Btime
			changed = append(changed, one)
		} else if old.Ino == sh.Ino { // the share lapsed when the folder moved to another owner
			stale = append(stale, old.Share)
		}
	}
	if len(changed) == 0 {
		changed = append(changed, sh.Share)
	}
	sh.Share = changed[0]
	return h.changeShares(ctx, stale, changed)
}

func (h *peopleAdmin) deleteShares(ctx context.Context, list []locatedShare) (api.Revoked, error) {
	var shares []iam.Share
	for i := range list {
		shares = append(shares, list[i].Share)
	}
	return h.changeShares(ctx, shares, nil)
}

func (h *peopleAdmin) changeShares(ctx context.Context, remove, put []iam.Share) (api.Revoked, error) {
	return h.grants.Revoke(ctx, grants.Revocation{Shares: remove, Change: func() (err error) {
		for _, sh := range remove {
			err = errors.Join(err, h.users.Shares().Delete(ctx, sh))
		}
		for _, sh := range put {
			err = errors.Join(err, h.users.Shares().Put(ctx, sh))
		}
		return err
	}})
}

// shareOf builds the share that req describes, and checks that the caller manages its folder. The folder need not
// exist.
func (h *peopleAdmin) shareOf(ctx context.Context, req *api.FolderShareSet) (sh locatedShare, err error) {
	if !slices.Contains([]api.FolderAccess{api.FolderRead, api.FolderWrite, api.FolderNone}, req.Access) {
		return sh, fsapi.InField("access", fsapi.Errorf(fsapi.Invalid, "access is %q: give read, write or none", req.Access))
	}
	if named := req.User != "" || req.Group != ""; named == req.Everybody || req.User != "" && req.Group != "" {
		return sh, fsapi.InField("user", fsapi.Errorf(fsapi.Invalid, "name one user, one group, or everybody"))
	}
	if req.Volume != h.volumes.Names()[0] {
		sh.Volume = req.Volume
	}
	sh.at = h.access.Folder(sh.Volume, req.Path)
	sh.Folder, sh.Write, sh.Issuer = sh.at, req.Access == api.FolderWrite, rest.IssuerOf(ctx)
	sh.To = iam.Recipient{User: h.users.Find(req.User), Group: req.Group}
	if !manages(ctx, &sh) {
		return sh, fsapi.InField("path", fsapi.Errorf(fsapi.Access,
			"you can share only your private folder and the folders in it, and not with an app password for files: ask an administrator for others"))
	}
	if rest.IsNonAdminUser(ctx) {
		sh.By = rest.UserOf(ctx).Name
	}
	return sh, nil
}

// checkShare refuses a share that would not work, or would open more than its folder.
func (h *peopleAdmin) checkShare(ctx context.Context, sh *locatedShare) error {
	users, groups := h.recipients(ctx)
	switch to := sh.To; {
	case sh.By != "" && !iam.HasHome(h.users, sh.By):
		return fsapi.Errorf(fsapi.Access, "only users of this server can share folders")
	case to.User != "" && !slices.Contains(users, to.User):
		return fsapi.InField("user", fsapi.Errorf(fsapi.NotExist, "there is nobody named %s to share with; there are: %s",
			to.User, cmp.Or(strings.Join(users, ", "), "none")))
	case to.Group != "" && !slices.Contains(groups, to.Group):
		return fsapi.InField("group", fsapi.Errorf(fsapi.NotExist, "there is no group named %s to share with; there are: %s",
			to.Group, cmp.Or(strings.Join(groups, ", "), "none")))
	}
	if sh.Volume == "" {
		if sh.Bucket == "" || sh.Folder == (iam.Folder{Bucket: iam.HomeBucket}) {
			return fsapi.InField("path", fsapi.Errorf(fsapi.Invalid, "sharing %s would open everybody's private folder: share the folders in it", sh.path()))
		}
		if err := h.refuseAmbiguous(sh.Bucket); err != nil {
			return fsapi.InField("path", err)
		}
	}
	return nil
}

// makeFolder creates the folder of a share with the caller's rights, if it is missing. It validates the share
// first, so that a refused request leaves nothing behind.
func (h *peopleAdmin) makeFolder(ctx context.Context, sh *locatedShare) error {
	if err := h.checkShare(ctx, sh); err != nil {
		return err
	}
	fs, _, err := h.volumes.Volume(sh.Volume)
	if err != nil {
		return fsapi.InField("volume", err)
	}
	if _, err = plainWalk(ctx, fs, volumes.Admin, sh.path()); !errors.Is(err, fsapi.NotExist) {
		return fsapi.InField("path", err)
	}
	if _, err = plainWalk(ctx, fs, volumes.Admin, path.Dir(sh.path())); err != nil {
		return fsapi.InField("path", err)
	}
	view, err := h.access.Open(rest.PrincipalOf(ctx), sh.Volume)
	if err == nil {
		_, err = view.Batch(ctx, volumes.Admin, []vfs.Op{{Kind: vfs.OpMkdir, Path: sh.path(), Mode: 0o755 | vfs.Umasked}})
	}
	return fsapi.InField("path", err)
}

// checkFolder binds a share to the inode of its folder. If the recipient is a single user, it also checks that
// the POSIX permissions admit that user's uid.
func (h *peopleAdmin) checkFolder(ctx context.Context, sh *locatedShare) error {
	fs, _, err := h.volumes.Volume(sh.Volume)
	if err != nil {
		return fsapi.InField("volume", err)
	}
	if b, err := h.access.Bucket(ctx, sh.Bucket); sh.Volume != "" && err == nil && b.Volume != sh.Volume {
		return fsapi.InField("path", h.refuseAmbiguous(sh.Bucket))
	}
	a, err := plainWalk(ctx, fs, volumes.Admin, sh.path())
	sh.Ino, sh.Btime = a.Ino, a.Btime
	if err != nil || sh.To.User == "" {
		return fsapi.InField("path", err)
	}
	who, err := h.users.Identity(sh.To.User)
	if err != nil {
		return fsapi.InField("user", err)
	}
	want := uint32(0o5)
	if sh.Write {
		want = 0o7
	}
	if _, err = plainWalk(ctx, fs, who.Cred, sh.path()); err == nil {
		err = fs.Access(ctx, who.Cred, a.Ino, want)
	}
	if errors.Is(err, fsapi.Access) {
		return fsapi.InField("user", fsapi.Errorf(fsapi.Conflict,
			"%s acts as uid %d, and the owners and modes on the way to this folder keep that uid out: change them, or let policies alone decide (%s)",
			who.Name, who.Cred.Uid, shell.Inline("strake user set %s --uid 0", who.Name)))
	}
	return nil
}
