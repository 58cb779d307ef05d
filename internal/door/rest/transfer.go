package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// The values of apiv1.TransferReq.Conflict.
const (
	conflictFail     = "fail"
	conflictKeepBoth = "keep_both"
	conflictReplace  = "replace"
)

// transfer is one request to copy or move.
type transfer struct {
	fs       *access.View
	move     bool
	conflict string
	dirty    map[fsapi.Ino]bool // the directories to sync
}

func (d *Door) transferHandler(move bool) func(context.Context, apiv1.TransferReq) (apiv1.SelectionResult, error) {
	return func(ctx context.Context, req apiv1.TransferReq) (res apiv1.SelectionResult, err error) {
		dest, err := decodePaths(req.To, req.Name)
		switch {
		case err != nil:
			return res, err
		case req.To == "":
			return res, fsapi.Errorf(fsapi.Invalid, "to is empty: name a directory, or / for the top of the volume")
		case req.Name != "" && (len(req.Paths) > 1 || strings.Contains(dest[1], "/")):
			return res, fsapi.Errorf(fsapi.Invalid, "name is the new name of a single path, without a slash")
		case !slices.Contains([]string{"", conflictFail, conflictKeepBoth, conflictReplace}, req.Conflict):
			return res, fsapi.Errorf(fsapi.Invalid, "conflict %q is not one of fail keep_both replace", req.Conflict)
		}
		fs, err := d.openView(ctx, req.Volume)
		if err != nil {
			return res, err
		}
		to, err := (&target{fs, fs.Volume(), dest[0]}).resolveDir(ctx)
		if err != nil {
			return res, err
		}
		t := transfer{fs, move, req.Conflict, map[fsapi.Ino]bool{}}
		return changeEach(ctx, fs, req.Paths, t.dirty, func(_ string, from fsapi.Ino, name string) error {
			a, err := fs.Lookup(ctx, cred, from, name)
			if err != nil {
				return err
			}
			if httpdoor.IsVirtual(a.Ino) {
				return fsapi.Errorf(fsapi.NotSupported, "%q is not a stored file: choose files in a snapshot instead", name)
			}
			if inside, err := t.contains(ctx, &a, to); err != nil || inside {
				return cmp.Or(err, fsapi.Errorf(fsapi.Invalid, "folder %q cannot go into itself: choose another folder", name))
			}
			return t.entry(ctx, from, &fsapi.Dirent{Name: name, Attr: a}, to, cmp.Or(dest[1], name))
		})
	}
}

// contains reports whether outer is dir or one of its ancestors. Directories in snapshots have none.
func (t *transfer) contains(ctx context.Context, outer *fsapi.Attr, dir fsapi.Ino) (_ bool, err error) {
	for err == nil && outer.Type == fsapi.TypeDirectory && dir != outer.Ino && dir != fsapi.RootIno && dir < fsapi.FirstVirtualIno {
		dir, _, err = t.fs.Parent(ctx, dir)
	}
	return dir == outer.Ino, err
}

// entry transfers the entry e of from to a name in to, and resolves a conflict.
func (t *transfer) entry(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, to fsapi.Ino, wanted string) error {
	name, isDir := wanted, e.Attr.Type == fsapi.TypeDirectory
	old, err := t.fs.Lookup(ctx, cred, to, name)
	for n := 2; err == nil && t.conflict == conflictKeepBoth; n++ {
		name = numberedName(wanted, n, isDir)
		old, err = t.fs.Lookup(ctx, cred, to, name)
	}
	switch {
	case errors.Is(err, fsapi.NotExist):
		return t.apply(ctx, from, e, to, name, vfs.RenameNoReplace)
	case err != nil:
		return err
	case t.conflict != conflictReplace:
		return fsapi.Errorf(fsapi.Exist, "%q already exists: choose another name", name)
	case old.Ino == e.Attr.Ino:
		return fsapi.Errorf(fsapi.Invalid, "%q would replace itself: choose another folder", name)
	case isDir != (old.Type == fsapi.TypeDirectory):
		return fsapi.Errorf(fsapi.Invalid, "a file and a folder are both named %q: rename one of them", name)
	case isDir:
		return t.merge(ctx, from, e, &old)
	}
	return t.apply(ctx, from, e, to, name, 0)
}

// merge transfers the content of the directory e into another, whose other entries stay. It stops at the first error.
func (t *transfer) merge(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, into *fsapi.Attr) error {
	if inside, err := t.contains(ctx, into, from); err != nil || inside {
		return cmp.Or(err, fsapi.Errorf(fsapi.Invalid, "%q cannot be merged with a folder that contains it: rename one of them", e.Name))
	}
	if t.move { // a folder that must stay, such as another person's share, is not emptied first
		if err := (&target{fs: t.fs}).mayRemove(ctx, e.Attr.Ino); err != nil {
			return err
		}
	}
	err := httpdoor.EachEntry(ctx, t.fs, cred, e.Attr.Ino, func(child *fsapi.Dirent) error {
		if err := vfs.Interrupted(ctx); err != nil || !httpdoor.IsContent(child.Name) {
			return err
		}
		return t.entry(ctx, e.Attr.Ino, child, into.Ino, child.Name)
	})
	if hides, _ := t.fs.HidesKeys(ctx, cred, e.Attr.Ino); hides && err == nil {
		err = fsapi.Errorf(fsapi.NotPermitted, "%q was merged without its S3 keys that are not valid paths: copy those with an S3 client", e.Name)
	}
	if err != nil || !t.move {
		return err
	}
	t.dirty[from] = true
	return t.fs.Rmdir(ctx, cred, from, e.Name)
}

// apply moves or copies an entry. A copy gets its name only when it is complete and durable.
func (t *transfer) apply(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, to fsapi.Ino, name string, flags vfs.RenameFlags) error {
	if t.move {
		err := t.fs.Rename(ctx, cred, from, e.Name, to, name, flags)
		if err == nil {
			t.dirty[from], t.dirty[to] = true, true
		}
		return err
	}
	temp := t.fs.TempName("copy", name)
	c := httpdoor.Copier{Cred: cred, From: t.fs, To: t.fs, Sync: e.Attr.Type != fsapi.TypeDirectory}
	_, err := c.Copy(ctx, from, e, to, temp)
	if err == nil && !c.Sync {
		err = t.fs.Syncfs(ctx)
	}
	if err == nil {
		err = t.fs.Rename(ctx, cred, to, temp, to, name, flags)
	}
	if err != nil {
		return errors.Join(err, t.fs.Discard(ctx, cred, to, temp))
	}
	t.dirty[to] = true
	if len(c.Omitted) > 0 {
		first := c.Omitted[0]
		return fsapi.Errorf(fsapi.KindOf(first.Err), "%q was copied, but not all of %q: %w", name, path.Join(e.Name, first.Path), first.Err)
	}
	return nil
}

// numberedName returns a name such as "letter (2).txt", shortened so that it fits.
func numberedName(name string, n int, isDir bool) string {
	const maxName, maxExtension = 255, 16
	ext := path.Ext(name)
	if isDir || ext == name || len(ext) > maxExtension {
		ext = ""
	}
	stem, suffix := strings.TrimSuffix(name, ext), fmt.Sprintf(" (%d)%s", n, ext)
	if len(stem)+len(suffix) > maxName {
		stem = strings.ToValidUTF8(stem[:maxName-len(suffix)], "")
	}
	return stem + suffix
}
