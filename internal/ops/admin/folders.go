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
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
)

// sharePath is the path of a shared folder in its volume.
func sharePath(sh *iam.Share) string {
	if sh.Volume != "" {
		return "/" + sh.Key
	}
	return path.Join("/", sh.Bucket, sh.Key)
}

func (h *peopleAdmin) describeShare(ctx context.Context, sh *iam.Share) api.FolderShare {
	out := api.FolderShare{
		Volume: cmp.Or(sh.Volume, h.volumes.Names()[0]), Path: sharePath(sh), From: sh.By,
		User: sh.To.User, Group: sh.To.Group, Everybody: sh.To == iam.Recipient{}, Access: api.FolderRead,
	}
	if sh.Write {
		out.Access = api.FolderWrite
	}
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	fs, _, err := h.volumes.Volume(sh.Volume)
	if err == nil {
		_, err = plainWalk(ctx, fs, volumes.Admin, out.Path)
	}
	out.Missing = errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir)
	return out
}

// manages reports whether the caller may share a folder: an administrator any, a member those in their private folder.
func manages(ctx context.Context, sh *iam.Share) bool {
	if !rest.IsNonAdminUser(ctx) {
		return true
	}
	home, ok := rest.UserOf(ctx).Home()
	return ok && sh.Volume == "" && home.Holds(sh.Folder)
}

// recipients are whom the caller may share with. A member gets the other people and their own groups, and so does
// not learn of the users that programs have.
func (h *peopleAdmin) recipients(ctx context.Context) (users, groups []string) {
	users, groups = []string{}, []string{}
	var own iam.User
	if rest.IsNonAdminUser(ctx) {
		var err error
		if own, err = h.users.User(rest.UserOf(ctx).Name); err != nil || !h.hasHome(own.Name) {
			return users, groups
		}
	}
	for _, u := range h.users.Users() {
		if own.Name == "" || u.Name != own.Name && h.hasHome(u.Name) {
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

func (h *peopleAdmin) hasHome(name string) bool {
	who, err := h.users.Identity(name)
	if err != nil {
		return false
	}
	_, ok := who.Home()
	return ok
}

func (h *peopleAdmin) listShares(ctx context.Context, _ api.Empty) (api.FolderShares, error) {
	out := api.FolderShares{Shares: []api.FolderShare{}}
	out.Users, out.Groups = h.recipients(ctx)
	for _, sh := range h.users.Shares() {
		if manages(ctx, &sh) {
			out.Shares = append(out.Shares, h.describeShare(ctx, &sh))
		}
	}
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
	change := h.users.DeleteShare
	if req.Access != api.FolderNone {
		if err := h.checkShare(ctx, &sh); err != nil {
			return api.FolderShare{}, err
		}
		change = h.users.PutShare
	}
	if err := h.access.Revoke(ctx, func() error { return change(ctx, sh) }); err != nil {
		return api.FolderShare{}, err
	}
	out := h.describeShare(ctx, &sh)
	out.Access = req.Access
	return out, nil
}

// shareOf is the share that a request is about, if the caller manages its folder. The folder need not exist.
func (h *peopleAdmin) shareOf(ctx context.Context, req *api.FolderShareSet) (sh iam.Share, err error) {
	if !slices.Contains([]api.FolderAccess{api.FolderRead, api.FolderWrite, api.FolderNone}, req.Access) {
		return sh, fsapi.InField("access", fsapi.Errorf(fsapi.Invalid, "access is %q: give read, write or none", req.Access))
	}
	if named := req.User != "" || req.Group != ""; named == req.Everybody || req.User != "" && req.Group != "" {
		return sh, fsapi.InField("user", fsapi.Errorf(fsapi.Invalid, "name one user, one group, or everybody"))
	}
	if req.Volume != h.volumes.Names()[0] {
		sh.Volume = req.Volume
	}
	p := h.access.Place(sh.Volume, req.Path, true)
	sh.Folder, sh.Write = iam.Folder{Bucket: p.Bucket, Key: p.Key}, req.Access == api.FolderWrite
	sh.To = iam.Recipient{User: h.users.Meant(req.User), Group: req.Group}
	if sh.To.User == "" && req.User != "" { // it must not become everybody
		sh.To.User = req.User
	}
	if !manages(ctx, &sh) {
		return sh, fsapi.InField("path", fsapi.Errorf(fsapi.Access, "you can share only your private folder and the folders in it: ask an administrator for others"))
	}
	if rest.IsNonAdminUser(ctx) {
		sh.By = rest.UserOf(ctx).Name
	}
	return sh, nil
}

// checkShare refuses a share that would not work, or would open more than its folder.
func (h *peopleAdmin) checkShare(ctx context.Context, sh *iam.Share) error {
	users, groups := h.recipients(ctx)
	switch to := sh.To; {
	case sh.By != "" && !h.hasHome(sh.By):
		return fsapi.Errorf(fsapi.Access, "only users of this server can share folders")
	case to.User != "" && !slices.Contains(users, to.User):
		return fsapi.InField("user", fsapi.Errorf(fsapi.NotExist, "there is nobody named %s to share with; there are: %s", to.User, cmp.Or(strings.Join(users, ", "), "none")))
	case to.Group != "" && !slices.Contains(groups, to.Group):
		return fsapi.InField("group", fsapi.Errorf(fsapi.NotExist, "there is no group named %s to share with; there are: %s", to.Group, cmp.Or(strings.Join(groups, ", "), "none")))
	}
	if sh.Volume == "" {
		if sh.Bucket == "" || sh.Folder == (iam.Folder{Bucket: iam.HomeBucket}) {
			return fsapi.InField("path", fsapi.Errorf(fsapi.Invalid, "sharing %s would open everybody's private folder: share the folders in it", sharePath(sh)))
		}
		if err := h.refuseAmbiguous(sh.Bucket); err != nil {
			return fsapi.InField("path", err)
		}
	}
	return h.checkFolder(ctx, sh)
}

// checkFolder checks that the folder of a share is there, and that its modes let a user with a uid in.
func (h *peopleAdmin) checkFolder(ctx context.Context, sh *iam.Share) error {
	fs, _, err := h.volumes.Volume(sh.Volume)
	if err != nil {
		return fsapi.InField("volume", err)
	}
	if b, err := h.access.Bucket(ctx, sh.Bucket); sh.Volume != "" && err == nil && b.Volume != sh.Volume {
		return fsapi.InField("path", h.refuseAmbiguous(sh.Bucket))
	}
	a, err := plainWalk(ctx, fs, volumes.Admin, sharePath(sh))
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
	if _, err = plainWalk(ctx, fs, who.Cred, sharePath(sh)); err == nil {
		err = fs.Access(ctx, who.Cred, a.Ino, want)
	}
	if errors.Is(err, fsapi.Access) {
		return fsapi.InField("user", fsapi.Errorf(fsapi.Conflict,
			"%s acts as uid %d, and the owners and modes on the way to this folder keep that uid out: change them, or let policies alone decide ('strake user set %s --uid 0')", who.Name, who.Cred.Uid, who.Name))
	}
	return nil
}
