package volumes

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A server that does not run as root gives its own user the files of people and tokens. Release 0.30.0 and earlier gave
// them to root, which locked that user out of them in a mount. This file repairs such stores.

// ownerRepairSetting holds an ownerRepairRecord.
const ownerRepairSetting = "owners.repair"

// ownerRepairRecord says that the owners have been repaired.
type ownerRepairRecord struct {
	Uid   uint32    `json:"uid"`             // of the server's user
	Ended time.Time `json:"ended"`           // the first time; older snapshots and deletions have files of root
	Again bool      `json:"again,omitempty"` // such files may have been restored since
}

func (vs *Table) loadOwnerRepair(ctx context.Context) (rec ownerRepairRecord, err error) {
	_, err = vs.o.Meta.SettingJSON(ctx, ownerRepairSetting, "the repair of owners", &rec)
	return rec, err
}

// RunOwnerRepair gives the server's user what root owns in shared and private folders. If the server has a mount and no
// exports, it does the same for the other trees of the default volume, except those whose owners look deliberate, as in a
// copy of a system. It does so once, and again after NoteRestore, until ctx ends. An interrupted repair starts over.
func (vs *Table) RunOwnerRepair(ctx context.Context, settings func() *config.Config, users *iam.Table) error {
	user := vs.o.Meta.ServerUser()
	if user.Uid == 0 {
		return nil
	}
	for restored := false; ; restored = true {
		rec, err := vs.loadOwnerRepair(ctx)
		if err == nil && (restored || rec.Again || rec.Uid != user.Uid) {
			err = vs.repairOwners(ctx, settings(), users, rec)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-vs.ownersRestored:
		}
	}
}

// NoteRestore is called after files have come back as they were at a time, or later. If that precedes the repair of owners,
// the repair runs again. Safe for concurrent use.
func (vs *Table) NoteRestore(ctx context.Context, from time.Time) {
	if vs.o.Meta.ServerUser().Uid == 0 {
		return
	}
	if rec, err := vs.loadOwnerRepair(ctx); err == nil && rec.Uid != 0 { // otherwise the first repair may have passed the files already
		if from.After(rec.Ended) {
			return
		}
		rec.Again = true
		_ = vs.o.Meta.PutSettingJSON(ctx, ownerRepairSetting, rec) // it matters only if the server stops during the repair
	}
	select {
	case vs.ownersRestored <- struct{}{}:
	default:
	}
}

// repairOwners is one repair. last is the record of the previous one.
func (vs *Table) repairOwners(ctx context.Context, c *config.Config, users *iam.Table, last ownerRepairRecord) error {
	user := vs.o.Meta.ServerUser()
	fs, _, err := vs.Volume("")
	if err != nil {
		return err
	}
	if root, err := fs.Getattr(ctx, fsapi.RootIno); err != nil || root.Uid != user.Uid { // else root's files are a real root's
		return err
	}
	r := &ownerRepair{user: user}
	if exportsPrivateFolders(c) {
		if r.closed, err = privateFolders(ctx, fs, users); err != nil {
			return err
		}
	}
	for _, sh := range users.Shares().All() {
		if err := r.sharedFolder(ctx, vs, &sh); ignoreGone(err) != nil {
			return err
		}
	}
	err = eachEntry(ctx, fs, fsapi.RootIno, func(e fsapi.Dirent) error {
		if e.Name == iam.HomeBucket && slices.ContainsFunc(users.Users(), hasPrivateFolder) {
			return r.tree(ctx, fs, e)
		}
		if c.Fuse.Mount == "" || len(c.Exports) > 0 {
			return nil
		}
		if err := walkTree(ctx, fs, e, r.refuseDeliberate); errors.Is(err, errDeliberateOwner) {
			return nil
		} else if err != nil {
			return err
		}
		return r.tree(ctx, fs, e)
	})
	if err != nil {
		return err
	}
	if r.changed > 0 {
		vs.o.Log.Info("files that belonged to root now belong to the server's user", "files", r.changed, "uid", user.Uid)
	}
	if err := fs.Syncfs(ctx); err != nil {
		return err
	}
	if last.Uid != user.Uid {
		last.Ended = vs.o.Clock.Now()
	}
	return vs.o.Meta.PutSettingJSON(ctx, ownerRepairSetting, ownerRepairRecord{Uid: user.Uid, Ended: last.Ended})
}

// ProtectPrivateFolders gives people's private folders to root if an export includes them. Its clients may claim any uid but
// root's, and so that of the server's user.
func (vs *Table) ProtectPrivateFolders(ctx context.Context, c *config.Config, users *iam.Table) error {
	user := vs.o.Meta.ServerUser()
	if user.Uid == 0 || !exportsPrivateFolders(c) {
		return nil
	}
	fs, _, err := vs.Volume("")
	if err != nil {
		return err
	}
	folders, err := privateFolders(ctx, fs, users)
	for _, a := range folders {
		if a.Uid == user.Uid {
			_, failed := fs.Setattr(ctx, Admin, a.Ino, vfs.SetAttr{Uid: &fsapi.Root.Uid})
			err = errors.Join(err, ignoreGone(failed))
		}
	}
	return err
}

func exportsPrivateFolders(c *config.Config) bool {
	return slices.ContainsFunc(c.Exports, func(e config.Export) bool {
		p := path.Clean("/" + e.Path)
		return slices.ContainsFunc([]string{"/", "/" + c.Volume.Name}, func(root string) bool {
			return p == root || p == path.Join(root, iam.HomeBucket)
		})
	})
}

// hasPrivateFolder reports whether u has a private folder, and no uid of their own for it.
func hasPrivateFolder(u iam.User) bool {
	return u.Uid == 0 && slices.Contains(u.Policies, iam.PrivateFolder)
}

// privateFolders returns the folders of the users for whom hasPrivateFolder holds.
func privateFolders(ctx context.Context, fs vfs.FS, users *iam.Table) (list []fsapi.Attr, err error) {
	home, err := fs.Lookup(ctx, Admin, fsapi.RootIno, iam.HomeBucket)
	if err != nil || home.Type != fsapi.TypeDirectory {
		return nil, ignoreGone(err)
	}
	for _, u := range users.Users() {
		if !hasPrivateFolder(u) {
			continue
		}
		if a, err := fs.Lookup(ctx, Admin, home.Ino, u.Name); err == nil {
			list = append(list, a)
		} else if ignoreGone(err) != nil {
			return nil, err
		}
	}
	return list, nil
}

// ownerRepair is one run of repairOwners.
type ownerRepair struct {
	user    meta.Ownership
	closed  []fsapi.Attr // see ProtectPrivateFolders
	changed int
}

func (r *ownerRepair) sharedFolder(ctx context.Context, vs *Table, sh *iam.Share) error {
	fs, _, err := vs.Volume(sh.Volume)
	if err != nil {
		return err
	}
	var a fsapi.Attr
	switch {
	case sh.Ino != 0:
		if a, err = fs.Getattr(ctx, sh.Ino); err == nil && (a.Nlink == 0 || !a.Btime.Equal(sh.Btime)) {
			return nil
		}
	case sh.Volume == "":
		a, err = vfs.Walk(ctx, fs, Admin, path.Join(sh.Bucket, sh.Key), false)
	default:
		a, err = vfs.Walk(ctx, fs, Admin, sh.Key, false)
	}
	if err != nil {
		return err
	}
	return r.tree(ctx, fs, fsapi.Dirent{Ino: a.Ino, Type: a.Type, Attr: a})
}

// tree repairs a file, or a directory with all that is below it.
func (r *ownerRepair) tree(ctx context.Context, fs vfs.FS, top fsapi.Dirent) error {
	return walkTree(ctx, fs, top, func(a *fsapi.Attr) error {
		if a.Uid != 0 || needsRoot(a) || slices.ContainsFunc(r.closed, func(c fsapi.Attr) bool { return c.Ino == a.Ino }) {
			return nil
		}
		if a.Type == fsapi.TypeRegular { // a new owner would take a program's capabilities away
			if _, err := fs.Getxattr(ctx, Admin, a.Ino, vfs.CapabilityXattr); !errors.Is(err, fsapi.NoAttr) {
				return ignoreGone(err)
			}
		}
		set := vfs.SetAttr{Uid: &r.user.Uid}
		if a.Gid == 0 {
			set.Gid = &r.user.Gid
		}
		switch _, err := fs.Setattr(ctx, Admin, a.Ino, set); fsapi.KindOf(err) {
		case fsapi.Immutable, fsapi.NotPermitted, fsapi.ReadOnly, fsapi.Quota: // such as a retained file or an old version
			return nil
		default:
			if err == nil {
				r.changed++
			}
			return ignoreGone(err)
		}
	})
}

var errDeliberateOwner = errors.New("the owners in this tree are deliberate")

// refuseDeliberate returns errDeliberateOwner for a file that no upload has made.
func (r *ownerRepair) refuseDeliberate(a *fsapi.Attr) error {
	if a.Uid != r.user.Uid && (a.Uid != 0 || a.Gid != 0 || needsRoot(a)) {
		return errDeliberateOwner
	}
	return nil
}

// needsRoot reports whether a is a device or a set-ID program.
func needsRoot(a *fsapi.Attr) bool {
	return a.Type == fsapi.TypeCharDev || a.Type == fsapi.TypeBlockDev ||
		a.Type != fsapi.TypeDirectory && a.Mode&(fsapi.ModeSetuid|fsapi.ModeSetgid) != 0
}

// walkTree calls fn for top and all that is below it, except unfinished S3 uploads, which only root may reach.
func walkTree(ctx context.Context, fs vfs.FS, top fsapi.Dirent, fn func(*fsapi.Attr) error) error {
	if top.Name == vfs.UploadsName || top.Ino >= fsapi.FirstVirtualIno {
		return nil
	}
	if err := fn(&top.Attr); err != nil || top.Type != fsapi.TypeDirectory {
		return err
	}
	return eachEntry(ctx, fs, top.Ino, func(e fsapi.Dirent) error { return walkTree(ctx, fs, e, fn) })
}

// eachEntry calls fn for the entries of a directory, which may change or vanish meanwhile.
func eachEntry(ctx context.Context, fs vfs.FS, dir fsapi.Ino, fn func(fsapi.Dirent) error) error {
	const pageEntries = 256
	d, err := fs.OpenDir(ctx, &fsapi.Cred{NoAtime: true}, dir)
	if err != nil {
		return ignoreGone(err)
	}
	defer d.Close()
	for after := ""; ; {
		var page []fsapi.Dirent
		err := d.ReadNames(ctx, after, "", func(e fsapi.Dirent, _ []byte) bool {
			e.Name = strings.Clone(e.Name)
			page = append(page, e)
			return len(page) < pageEntries
		})
		if err != nil || len(page) == 0 {
			return ignoreGone(err)
		}
		for _, e := range page {
			if err := fn(e); err != nil {
				return err
			}
			after = e.Name
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

func ignoreGone(err error) error {
	if errors.Is(err, fsapi.Stale) {
		return nil
	}
	return IgnoreNotExist(err)
}
