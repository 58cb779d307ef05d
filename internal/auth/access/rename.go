package access

import (
	"cmp"
	"context"
	"regexp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Rename implements vfs.FS. It needs the rights of a copy and a delete, for everything in a directory.
// A user who moves a directory to the root of the default volume owns that bucket.
func (v *View) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	if _, temp := v.temp(from); !temp { // uploads need not wait for each other
		unlock, err := d.lockNames()
		if err != nil {
			return err
		}
		defer unlock()
	}
	source, errFrom := d.child(fromDir, from)
	target, errTo := d.child(toDir, to)
	if err := cmp.Or(errFrom, errTo); err != nil {
		return err
	}
	m := d.moveOf(c, source, target, dentry{fromDir, from})
	err = d.move(&m)
	exchange := flags&vfs.RenameExchange != 0
	if err == nil && exchange {
		back := d.moveOf(c, target, source, dentry{toDir, to})
		err = d.move(&back)
	}
	if err != nil {
		return err
	}
	c = d.cred(c)
	bucket := d.User != nil && m.isDir() && d.isBucket(target) && !exchange
	if m.prepared && !exchange && (bucket || d.replaces(c, fromDir, from)) {
		c = asServer(c)
	}
	if bucket && !m.replacesBucket { // not one that somebody else has made since the check
		flags |= vfs.RenameNoReplace
	}
	if err := v.fs.Rename(ctx, c, fromDir, from, toDir, to, flags); err != nil || !bucket || d.isBucket(source) {
		return err
	}
	record, err := d.ownerRecord(m.attr.Ino)
	if err != nil {
		return err
	}
	return v.fs.Setxattr(ctx, &fsapi.Cred{Door: fsapi.Door{Name: c.Door.Name, Role: fsapi.RoleServer}}, m.attr.Ino, BucketXattr, record, 0)
}

// MayDiscard checks that what has a name may be renamed to a temporary one and discarded, so that a
// replacement can be refused before it is built.
func (v *View) MayDiscard(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	d, path, err := v.at(ctx, dir, name)
	if err != nil {
		return err
	}
	m := d.moveOf(c, path, path, dentry{dir, name})
	return d.move(&m)
}

// move is a rename to be checked.
type move struct {
	c              *fsapi.Cred
	source, target string
	attr           fsapi.Attr // zero: nothing is there, or the decision does not depend on it
	lookupErr      error      // of reading attr
	topLevel       bool       // the source is in the root of the default volume
	prepared       bool       // the source is a temporary name for the target
	replacesBucket bool       // set by decision.move
	afterLink      bool       // an earlier operation of its batch gives a file another name
}

func (m *move) isDir() bool { return m.attr.Type == fsapi.TypeDirectory }

func (d *decision) moveOf(c *fsapi.Cred, source, target string, from dentry) move {
	m := move{c: c, source: source, target: target, topLevel: from.dir == fsapi.RootIno && d.v.checker.isDefault(d.v.volume)}
	if _, temp := d.v.judged(from.name); temp {
		m.prepared = source == target
	}
	if from.dir != 0 && (d.Confined() || m.topLevel) {
		m.attr, m.lookupErr = d.v.fs.Lookup(d.ctx, fsapi.Root, from.dir, from.name)
	}
	return m
}

// unlessMissing returns nil if a lookup's error proves that nothing has the name: the operation reports that, once it is
// allowed. After any other error, a directory must not be checked as if it were a file.
func unlessMissing(err error) error {
	switch fsapi.KindOf(err) {
	case fsapi.NotExist, fsapi.NotDir, fsapi.Stale, fsapi.Invalid, fsapi.NameTooLong:
		return nil
	}
	return err
}

func (d *decision) move(m *move) error {
	if err := unlessMissing(m.lookupErr); err != nil {
		return err
	}
	dir := m.isDir()
	if err := d.place(m.target, dir); err != nil {
		return err
	}
	if d.User != nil && dir && d.isBucket(m.target) {
		d.creating = m.target[1:]
		if m.replacesBucket = d.bucket.exists(); m.replacesBucket {
			if err := d.remove(m.target, true); err != nil {
				return err
			}
		}
	}
	if m.prepared {
		return nil
	}
	if d.User != nil && dir && !m.replacesBucket { // an empty directory that it replaces goes, and with it its quota
		_, there, err := d.resolve(fsapi.Root, m.target)
		if unlessMissing(err) != nil {
			return err
		}
		if there.Type == fsapi.TypeDirectory {
			if err := d.remove(m.target, true); err != nil {
				return err
			}
		}
	}
	if err := d.remove(m.source, dir); err != nil {
		return err
	}
	if m.topLevel && dir && d.Role != RoleAdmin {
		if policy, err := xattrOf(d.ctx, d.v.fs, m.attr.Ino, PolicyXattr); err != nil || policy != nil {
			return cmp.Or(err, fsapi.Errorf(fsapi.Conflict, "%s is a bucket with a policy that names it: delete the policy first", m.source))
		}
	}
	if d.User == nil {
		return nil
	}
	crosses, err := d.crossesShare(m.source, m.target, dir)
	if err != nil {
		return err
	}
	if crosses && m.afterLink {
		return fsapi.Errorf(fsapi.Invalid, "%s is moved into or out of a shared folder after a link in one batch: send two batches", m.source)
	}
	if _, err := d.bucketAt(m.source, dir); err != nil {
		return err
	}
	// Versions stay at their keys, unless the whole bucket moves.
	t := treeMove{decision: d, c: d.cred(m.c), aside: m.source == m.target, versionsStay: d.bucket.versioned && !m.topLevel, crosses: crosses}
	return t.content(m.source, m.target, m.attr.Ino, dir)
}

// treeMove checks what a user's rename takes with it.
type treeMove struct {
	*decision
	c            *fsapi.Cred
	aside        bool // to a temporary name, under which it is discarded
	versionsStay bool
	crosses      bool // see crossesShare
}

func (t *treeMove) content(source, target string, ino fsapi.Ino, dir bool) error {
	switch {
	case !dir && t.aside:
		return nil
	case !dir:
		t.at, t.ino = keyPath(source), ino
		if err := t.ask(t.at, false, GetObject); err != nil || !t.crosses || ino == 0 {
			return err
		}
		a, err := t.v.fs.Getattr(t.ctx, ino)
		if err == nil && a.Nlink > 1 {
			return errLinkCrosses(source)
		}
		return unlessMissing(err)
	case t.aside:
		if err := t.v.fs.Access(t.ctx, t.c, ino, mayWrite|maySearch); err != nil {
			return err
		}
	}
	return members(t.ctx, t.v.fs, ino, func(e fsapi.Dirent) error {
		from, to, dir := source+"/"+e.Name, target+"/"+e.Name, e.Type == fsapi.TypeDirectory
		if e.Name == vfs.VersionsName && t.versionsStay {
			return nil
		}
		err := cmp.Or(t.ask(keyPath(from), dir, DeleteObject), t.ask(keyPath(to), dir, PutObject))
		if err == nil && !dir && strings.Contains(from, "/"+vfs.VersionsName+"/") {
			err = cmp.Or(t.ask(keyPath(from), false, DeleteObjectVersion), t.ask(keyPath(from), false, getObjectVersion))
		}
		if err != nil {
			return err
		}
		return t.content(from, to, e.Ino, dir)
	})
}

// Files that S3 keeps under names of its own: versions beside an object, an object below whose key there
// are others, and parts of keys that begin as those names do.
var (
	oldVersion = regexp.MustCompile(`/\.s3~versions/([^/]+)(/[^/]*)?$`)
	keyItself  = regexp.MustCompile(`/\.s3~self$`)
	quoted     = regexp.MustCompile(`/\.s3~q([^/]+)`)
)

// keyPath is the path by which policies name what is at a path.
func keyPath(path string) string {
	if !strings.Contains(path, "/"+ownPrefix) {
		return path
	}
	path = oldVersion.ReplaceAllString(path, "/$1")
	return quoted.ReplaceAllString(keyItself.ReplaceAllString(path, ""), "/$1")
}
