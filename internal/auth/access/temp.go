package access

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Doors replace a file or tree atomically by building it under a temporary name and renaming it. A policy may
// allow only the final name, so the view remembers each temporary name that it has issued, and checks the final
// name in its place. A name that merely looks temporary gets no such treatment.

// maxPurpose leaves room in a name for the prefix and the random part.
const maxPurpose = 200

// TempName returns a new temporary name for a file or tree that will be renamed to or from name, in the same
// directory. The view checks it as name, so an atomic replacement needs only the right to write.
func (v *View) TempName(purpose, name string) string {
	return v.newTemp(purpose, tempName{final: name})
}

// RewriteName is like TempName, for the new content of a file. Call Inherit before the rename. Like a write in
// place, the replacement needs no write permission on the directory if the file exists and is writable.
func (v *View) RewriteName(name string) string {
	return v.newTemp("put", tempName{final: name, rewrite: true})
}

// tempName describes a temporary name that the view has issued.
type tempName struct {
	final   string
	rewrite bool // made by RewriteName
}

func (v *View) newTemp(purpose string, t tempName) string {
	temp := fsapi.TempPrefix + purpose[:min(len(purpose), maxPurpose)] + "-" + rand.Text()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.temps == nil {
		v.temps = map[string]tempName{}
	}
	v.temps[temp] = t
	return temp
}

// forgetTemp frees the memory of a temporary name that is no longer used.
func forgetTemp(v *View, temp string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.temps, temp)
}

// finalName returns the final name and true for one of the view's temporary names, and otherwise name and
// false.
func (v *View) finalName(name string) (string, bool) {
	if t, ok := v.temp(name); ok {
		return t.final, true
	}
	return name, false
}

func (v *View) temp(name string) (t tempName, ok bool) {
	if !strings.HasPrefix(name, fsapi.TempPrefix) {
		return t, false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	t, ok = v.temps[name]
	return t, ok
}

// hasTempFor reports whether the view has issued a temporary name for name.
func (v *View) hasTempFor(name string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, t := range v.temps {
		if t.final == name {
			return true
		}
	}
	return false
}

// mayRewrite reports whether name comes from RewriteName and replaces a file that c may write. Writing in place
// needs no write permission on the directory, so the replacement does not either.
func (d *decision) mayRewrite(c *fsapi.Cred, dir fsapi.Ino, name string) bool {
	t, _ := d.v.temp(name)
	if !t.rewrite || c.Uid == 0 {
		return false
	}
	a, err := d.v.fs.Lookup(d.ctx, c, dir, t.final)
	return err == nil && a.Type == fsapi.TypeRegular && d.v.fs.Access(d.ctx, c, a.Ino, mayWrite) == nil
}

// storeLikeFinal gives the new file ino the copies of the file that it will replace, if its name comes from RewriteName.
func (v *View) storeLikeFinal(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, ino fsapi.Ino) error {
	t, _ := v.temp(name)
	if !t.rewrite {
		return nil
	}
	server := &fsapi.Cred{Door: c.Door} // the policy was authorized when it was first set
	old, err := v.fs.Lookup(ctx, server, dir, t.final)
	if errors.Is(err, fsapi.NotExist) || err == nil && old.Type != fsapi.TypeRegular {
		return nil
	}
	if err != nil {
		return err
	}
	return vfs.StoreLike(ctx, v.fs, server, ino, old.Ino)
}

// Inherit copies the owner and extended attributes of old to its replacement ino, which is named temp in dir.
// It also copies the mode if mode is nil. Retention is not copied, and capabilities and set-ID bits are dropped
// as by a write in place. It returns fsapi.Stale if old has been deleted or replaced.
func (v *View) Inherit(ctx context.Context, c *fsapi.Cred, old *fsapi.Attr, ino, dir fsapi.Ino, temp string, mode *uint32) error {
	d, path, err := v.beginName(ctx, dir, temp)
	if err == nil {
		err = d.allow(path, false, PutObject)
	}
	if err == nil && mode != nil {
		err = d.allowSetID(path, fsapi.TypeRegular, *mode)
	}
	if err != nil {
		return err
	}
	final, ok := v.finalName(temp)
	if !ok {
		return fsapi.Errorf(fsapi.Invalid, "%s is not a temporary name", temp)
	}
	c = d.cred(c)
	if now, err := v.fs.Lookup(ctx, c, dir, final); errors.Is(err, fsapi.NotExist) || err == nil && now.Ino != old.Ino {
		return fsapi.Errorf(fsapi.Stale, "%s was replaced meanwhile", final)
	}
	if err := v.fs.Access(ctx, c, old.Ino, mayWrite); c.Uid != 0 && err != nil {
		return err
	}
	made, err := v.fs.Lookup(ctx, c, dir, temp)
	if err != nil {
		return err
	}
	if made.Ino != ino { // it may be another user's private file
		return fsapi.Errorf(fsapi.Conflict, "the temporary file of %s was replaced meanwhile: send the file again", final)
	}
	if mode == nil {
		kept := old.Mode
		if c.Unprivileged || c.Uid != 0 {
			kept &^= fsapi.ModeSetuid | fsapi.ModeSetgid
		}
		mode = &kept
	}
	set := vfs.SetAttr{Uid: &old.Uid, Gid: &old.Gid}
	if *mode&0o222 != 0 { // a read-only mode is set already, and setting it again could start retention too early
		set.Mode = mode
	}
	server := &fsapi.Cred{Door: c.Door} // the copied attributes were authorized when they were first set
	// The directory's default ACL may name users who cannot read old.
	if err := v.fs.Removexattr(ctx, server, made.Ino, "system.posix_acl_access"); err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	if _, err := v.fs.Setattr(ctx, server, made.Ino, set); err != nil {
		return err
	}
	names, err := v.fs.Listxattr(ctx, server, old.Ino)
	for _, name := range names {
		if name == vfs.RetentionXattr || name == vfs.CapabilityXattr {
			continue
		}
		value, err := v.fs.Getxattr(ctx, server, old.Ino, name)
		if err == nil {
			err = v.fs.Setxattr(ctx, server, made.Ino, name, value, 0)
		}
		if err != nil && !errors.Is(err, fsapi.NoAttr) { // NoAttr: it was removed after the listing
			return err
		}
	}
	return err
}

// Discard removes the file or tree under a temporary name, if it exists. It works even after ctx has ended or
// the credential was revoked, because the principal either created all of it or was allowed to delete it.
// Unfinished uploads (see vfs.IsUploadTemp) bypass the trash.
func (v *View) Discard(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, temp string) error {
	if _, ok := v.finalName(temp); !ok {
		return fsapi.Errorf(fsapi.Invalid, "%s is not a temporary name", temp)
	}
	ctx, c = context.WithoutCancel(ctx), &fsapi.Cred{Door: c.Door, Unprivileged: true}
	if g, err := v.grant(); err == nil {
		c.Account = g.cred(c).Account
	}
	a, err := v.fs.Lookup(ctx, c, dir, temp)
	if err == nil && a.Type == fsapi.TypeDirectory && vfs.IsUploadTemp(temp) {
		// The volume recognizes an unfinished file by its name, but not the files inside an unfinished tree. If
		// this call fails, they merely go to the trash.
		_ = v.fs.Setxattr(ctx, c, a.Ino, vfs.PolicyXattr, []byte("trash=off"), 0)
	}
	if err == nil {
		err = removeTree(ctx, v.fs, c, dir, fsapi.Dirent{Name: temp, Ino: a.Ino, Type: a.Type})
	}
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

func removeTree(ctx context.Context, fs vfs.FS, c *fsapi.Cred, dir fsapi.Ino, e fsapi.Dirent) error {
	if e.Type != fsapi.TypeDirectory {
		return fs.Unlink(ctx, c, dir, e.Name)
	}
	var failed error
	err := forEachChild(ctx, fs, e.Ino, func(m fsapi.Dirent) error {
		if err := removeTree(ctx, fs, c, e.Ino, m); failed == nil && !errors.Is(err, fsapi.NotExist) {
			failed = err
		}
		return nil
	})
	if err = errors.Join(failed, err); err != nil {
		return err
	}
	return fs.Rmdir(ctx, c, dir, e.Name)
}

// forEachChild calls fn for each entry of dir except "." and "..", until fn fails. It checks no permission.
func forEachChild(ctx context.Context, fs vfs.FS, dir fsapi.Ino, fn func(fsapi.Dirent) error) error {
	h, err := fs.OpenDir(ctx, fsapi.Root, dir)
	if err != nil {
		return err
	}
	defer h.Close()
	return forEachEntry(ctx, h, 0, false, func(e fsapi.Dirent) (bool, error) {
		if e.Name == "." || e.Name == ".." {
			return true, nil
		}
		return true, fn(e)
	})
}
