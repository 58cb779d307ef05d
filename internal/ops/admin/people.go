package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/grants"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// peopleAdmin manages people, which are users with a password and a private folder, and their shared folders.
type peopleAdmin struct {
	users   *iam.Table
	access  *access.Checker
	grants  *grants.Registry
	volumes *volumes.Table

	refuseDevice func(context.Context) error // as snapshotAdmin.refuseDevice

	addMu sync.Mutex // held while a person is added
}

func (h *peopleAdmin) endpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.AddPerson, admin, h.add),
		rest.JSON(apiv1.Me, rest.RoleRead, h.me).AllowUsers(),
		rest.JSON(apiv1.SetPassword, admin, h.setPassword).AllowUsers(),
		rest.JSON(apiv1.ListSharedFolders, admin, h.listShares).AllowUsers(),
		rest.JSON(apiv1.ShareFolder, admin, h.setShare).AllowUsers().NeverForward(),
	}
}

// homePath returns the path of a user's private folder.
func homePath(name string) string { return "/" + iam.HomeBucket + "/" + name }

// add creates a person. It creates the folder first and the user last, so a crash leaves only an empty folder,
// which the next attempt reuses.
func (h *peopleAdmin) add(ctx context.Context, req api.PersonAdd) (api.Person, error) {
	h.addMu.Lock()
	defer h.addMu.Unlock()
	name, err := h.checkPerson(ctx, &req)
	if err != nil {
		return api.Person{}, err
	}
	made, err := h.makeHome(ctx, name, req.ReuseFolder)
	if err == nil {
		err = h.createOwner(ctx, name, &req)
	}
	if err != nil {
		if made { // best effort: the next attempt reuses an empty folder
			h.removeHome(context.WithoutCancel(ctx), name)
		}
		return api.Person{}, err
	}
	return api.Person{Name: name, HomeDir: homePath(name), Admin: req.Admin}, nil
}

// checkPerson validates a request, and returns the normalized user name.
func (h *peopleAdmin) checkPerson(ctx context.Context, req *api.PersonAdd) (string, error) {
	name, err := iam.PersonName(req.Name)
	if err == nil {
		err = h.users.CheckNameFree(name)
	}
	if err != nil {
		return "", fsapi.InField("name", err)
	}
	if err := iam.CheckPassword(name, req.Password); err != nil {
		return "", fsapi.InField("password", err)
	}
	if req.QuotaBytes < 0 {
		return "", fsapi.InField("quota_bytes", fsapi.Errorf(fsapi.Invalid, "a quota cannot be negative"))
	}
	if err := h.refuseAmbiguous(iam.HomeBucket); err != nil {
		return "", err
	}
	b, err := h.access.Bucket(ctx, iam.HomeBucket)
	if err != nil {
		return name, volumes.IgnoreNotExist(err)
	}
	for _, u := range h.users.Users() {
		if who, err := h.users.Identity(u.Name); err == nil && b.OwnedBy(who) && !administers(who) {
			return "", fsapi.Errorf(fsapi.Conflict, "the user %s owns /%s and could read every private folder in it: rename it first ('strake mv')",
				u.Name, iam.HomeBucket)
		}
	}
	return name, nil
}

func administers(who *iam.Identity) bool { return (&access.Grant{User: who}).Administers() }

// refuseAmbiguous rejects a top-level directory of the default volume that has the name of another volume. Access
// policies cannot distinguish the two.
func (h *peopleAdmin) refuseAmbiguous(top string) error {
	if slices.Contains(h.volumes.Names()[1:], top) {
		return fsapi.Errorf(fsapi.Conflict, "a right to /%s would also hold in the volume %s: rename one of them first", top, top)
	}
	return nil
}

// makeHome creates a private folder. An existing one must be empty, unless keep is set.
func (h *peopleAdmin) makeHome(ctx context.Context, name string, keep bool) (made bool, err error) {
	fs, _, err := h.volumes.Volume("")
	if err != nil {
		return false, err
	}
	path := homePath(name)
	a, err := plainWalk(ctx, fs, volumes.Admin, path)
	switch {
	case errors.Is(err, fsapi.NotExist):
		_, err = fs.Batch(ctx, volumes.Admin, []vfs.Op{
			{Kind: vfs.OpMkdir, Path: "/" + iam.HomeBucket, Mode: 0o755, Parents: true},
			{Kind: vfs.OpMkdir, Path: path, Mode: 0o700, IfAbsent: true},
		})
		return err == nil, err
	case err != nil:
		return false, fsapi.InField("name", err)
	case keep:
		return false, nil
	}
	if empty, err := isEmpty(ctx, fs, a.Ino); err != nil || empty {
		return false, err
	}
	return false, fsapi.InField("keep_folder", fsapi.Errorf(fsapi.Exist,
		"%s is there already and has files, perhaps of an earlier %s: move it away, choose another name, or give it to the new person (--keep-folder)",
		path, name))
}

// plainWalk resolves a clean path to an ordinary directory. Like access policies, it does not follow symlinks.
func plainWalk(ctx context.Context, fs vfs.FS, c *fsapi.Cred, path string) (a fsapi.Attr, err error) {
	if a, err = fs.Getattr(ctx, fsapi.RootIno); err != nil {
		return a, err
	}
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if a, err = fs.Lookup(ctx, c, a.Ino, name); errors.Is(err, fsapi.NotExist) {
			return a, fsapi.Errorf(fsapi.NotExist, "there is no folder %s", path)
		} else if err != nil {
			return a, err
		}
		if a.Type != fsapi.TypeDirectory || a.Ino >= fsapi.FirstVirtualIno || strings.HasPrefix(name, vfs.S3Prefix) {
			return a, fsapi.Errorf(fsapi.NotDir, "%s in %s is not an ordinary folder", name, path)
		}
	}
	return a, nil
}

func isEmpty(ctx context.Context, fs vfs.FS, dir fsapi.Ino) (empty bool, err error) {
	d, err := fs.OpenDir(ctx, volumes.Admin, dir)
	if err != nil {
		return false, err
	}
	defer d.Close()
	empty = true
	err = d.ReadNames(ctx, "", "", func(fsapi.Dirent, []byte) bool {
		empty = false
		return false
	})
	return empty, err
}

func (h *peopleAdmin) removeHome(ctx context.Context, name string) {
	if fs, _, err := h.volumes.Volume(""); err == nil {
		_, _ = fs.Batch(ctx, volumes.Admin, []vfs.Op{{Kind: vfs.OpRemove, Path: homePath(name)}})
	}
}

// createOwner sets the quota of an existing private folder, and creates the user who owns it.
func (h *peopleAdmin) createOwner(ctx context.Context, name string, req *api.PersonAdd) error {
	p, err := find(ctx, h.volumes, api.PathReq{Path: homePath(name)})
	if err != nil {
		return err
	}
	if req.QuotaBytes > 0 {
		if err := p.v.Local.SetQuota(ctx, volumes.Admin, p.attr.Ino, local.Quota{Bytes: req.QuotaBytes}); err != nil {
			return fsapi.InField("quota_bytes", err)
		}
	}
	if !req.ReuseFolder { // shares of an earlier folder at this path would expose the new one
		home := iam.Folder{Bucket: iam.HomeBucket, Key: name}
		old, err := h.findShares(ctx, func(sh *locatedShare) bool { return sh.Volume == "" && home.Contains(sh.at) })
		if err == nil {
			_, err = h.deleteShares(ctx, old)
		}
		if err != nil {
			return err
		}
	}
	if err := retireLeftovers(ctx, h.users, h.access, name); err != nil {
		return err
	}
	u := iam.User{Name: name} // uid 0 leaves access to the policies
	if req.Admin {
		u.Policies = []string{iam.Administrator}
	}
	return h.users.CreatePerson(ctx, u, req.Password)
}

func (h *peopleAdmin) setPassword(ctx context.Context, req api.PasswordChange) (api.Empty, error) {
	name, err := rest.TargetUser(ctx, h.users.ResolveName(req.User))
	if err != nil {
		return api.Empty{}, fsapi.InField("user", err)
	}
	if own := rest.UserOf(ctx); own != nil && own.Name == name {
		if err := requireSecondFactor(own); err != nil {
			return api.Empty{}, err
		}
	}
	if err := iam.CheckPassword(name, req.Password); err != nil {
		return api.Empty{}, fsapi.InField("password", err)
	}
	if rest.IsNonAdminUser(ctx) || req.Old != "" {
		if err := h.checkOld(ctx, name, req.Old); err != nil {
			return api.Empty{}, fsapi.InField("old", err)
		}
	} else if err := h.refuseDevice(ctx); err != nil {
		return api.Empty{}, err
	}
	return api.Empty{}, h.access.Revoke(ctx, func() error { return h.users.SetPassword(ctx, name, req.Password) })
}

// checkOld verifies a user's current password. It accepts no access key instead, so that a lost device cannot
// take over the account.
func (h *peopleAdmin) checkOld(ctx context.Context, name, old string) error {
	if !h.users.HasPassword(name) {
		return fsapi.Errorf(fsapi.Access, "%s has no password yet: an administrator sets the first one (%s)", name, shell.Inline("strake user passwd %s", name))
	}
	return wrongPassword(h.users.VerifyPassword(ctx, name, old, clientAddress(ctx)))
}

// volumeTimeout bounds a lookup in a volume, whose metadata group may be unreachable.
const volumeTimeout = 2 * time.Second

func (h *peopleAdmin) me(ctx context.Context, _ api.Empty) (api.Me, error) {
	out := api.Me{Admin: rest.IsAdmin(ctx), Volumes: h.volumes.Names(), Shared: []api.FolderShare{}}
	who := rest.UserOf(ctx)
	if who == nil {
		return out, nil
	}
	_, missing := h.users.User(who.Name)
	out.User, out.HasPassword, out.Guest = who.Name, h.users.HasPassword(who.Name), missing != nil
	if who.Cred.Uid != 0 {
		out.Gids = append([]uint32{who.Cred.Gid}, who.Cred.Groups...)
	}
	out.SecondFactor, out.RecoveryCodes = iam.SecondFactorsOf(h.users).Status(who.Name)
	if _, ok := who.Home(); ok {
		out.HomeDir = homePath(who.Name)
	}
	for _, sh := range who.Shared() {
		if one, _ := h.locate(ctx, &sh); !one.missing { // an unreachable volume shows the original path
			out.Shared = append(out.Shared, h.describeShare(&one))
		}
	}
	if rest.IsNonAdminUser(ctx) {
		def := out.Volumes[0]
		out.Volumes = slices.DeleteFunc(out.Volumes, func(name string) bool {
			ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
			defer cancel()
			return name != def && !h.access.ReachesVolume(ctx, who, name)
		})
	}
	return out, nil
}
