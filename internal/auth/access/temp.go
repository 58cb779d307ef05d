package access

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The atomic replacement of a file or tree, by way of a temporary name.

// maxPurpose leaves room in a name for the prefix and the random part.
const maxPurpose = 200

// TempName returns a new name for a file or tree that is to be renamed to name, or from it, in the same
// directory. The view judges it as name, so an atomic replacement needs no other rights than a write.
func (v *View) TempName(purpose, name string) string {
	return v.newTemp(purpose, tempName{final: name})
}

// RewriteName is TempName for the new content of a file, which Inherit completes. Like a write in place,
// it needs no permission on the directory if the file is there and may be written.
func (v *View) RewriteName(name string) string {
	return v.newTemp("put", tempName{final: name, rewrite: true})
}

// tempName is what a temporary name stands for.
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

// judged is the name that policies are asked about for a name, and whether that is another one.
func (v *View) judged(name string) (string, bool) {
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

// prepares reports whether a temporary name stands for a name.
func (v *View) prepares(name string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, t := range v.temps {
		if t.final == name {
			return true
		}
	}
	return false
}

// replaces reports whether a name is from RewriteName, and stands for a file that c may write. That needs no
// permission on the directory, and so neither does its replacement.
func (d *decision) replaces(c *fsapi.Cred, dir fsapi.Ino, name string) bool {
	t, _ := d.v.temp(name)
	if !t.rewrite || c.Uid == 0 {
		return false
	}
	a, err := d.v.fs.Lookup(d.ctx, c, dir, t.final)
	return err == nil && a.Type == fsapi.TypeRegular && d.v.fs.Access(d.ctx, c, a.Ino, mayWrite) == nil
}

// Inherit gives the file ino under a temporary name what it keeps of the one that it replaces: owner,
// extended attributes and, with a nil mode, the mode. It keeps neither retention nor, as after a write
// in place, the privileges of a program. fsapi.Stale if old is gone.
func (v *View) Inherit(ctx context.Context, c *fsapi.Cred, old *fsapi.Attr, ino, dir fsapi.Ino, temp string, mode *uint32) error {
	d, path, err := v.at(ctx, dir, temp)
	if err == nil {
		err = d.allow(path, false, PutObject)
	}
	if err == nil && mode != nil {
		err = d.setID(path, fsapi.TypeRegular, *mode)
	}
	if err != nil {
		return err
	}
	final, ok := v.judged(temp)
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
	if *mode&0o222 != 0 { // else it has that mode already, and to set it may begin retention too soon
		set.Mode = mode
	}
	server := &fsapi.Cred{Door: c.Door} // what it copies was allowed when it was set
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
		if err != nil && !errors.Is(err, fsapi.NoAttr) { // not because it was removed meanwhile
			return err
		}
	}
	return err
}

// Discard removes the file or tree under a temporary name, if it is there. It works after ctx has ended
// and the credential was revoked: the principal made all of it, or was allowed to delete it. What it
// made (see vfs.IsUploadTemp) does not go to the trash.
func (v *View) Discard(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, temp string) error {
	if _, ok := v.judged(temp); !ok {
		return fsapi.Errorf(fsapi.Invalid, "%s is not a temporary name", temp)
	}
	ctx, c = context.WithoutCancel(ctx), &fsapi.Cred{Door: c.Door, Unprivileged: true}
	if g, err := v.grant(); err == nil {
		c.Account = g.cred(c).Account
	}
	a, err := v.fs.Lookup(ctx, c, dir, temp)
	if err == nil && a.Type == fsapi.TypeDirectory && vfs.IsUploadTemp(temp) {
		// The volume knows an unfinished file by its name, but not those in an unfinished tree. If this fails, they
		// only go to the trash.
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
	err := members(ctx, fs, e.Ino, func(m fsapi.Dirent) error {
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

// members calls fn for what is in a directory, until it fails.
func members(ctx context.Context, fs vfs.FS, dir fsapi.Ino, fn func(fsapi.Dirent) error) error {
	h, err := fs.OpenDir(ctx, fsapi.Root, dir)
	if err != nil {
		return err
	}
	defer h.Close()
	return entries(ctx, h, 0, false, func(e fsapi.Dirent) (bool, error) {
		if e.Name == "." || e.Name == ".." {
			return true, nil
		}
		return true, fn(e)
	})
}
