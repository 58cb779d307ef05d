package access

import (
	"cmp"
	"context"
	"regexp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Rename implements vfs.FS. S3 has no rename, so it requires the rights to copy and delete the source,
// including every entry below a directory. A user who moves a directory to the root of the default volume
// becomes the owner of that bucket.
func (v *View) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	// Uploads need not wait for each other. Nor does a mount's deferred rename of a file within its directory, which crosses
	// no share: the holder of the lock may be waiting for it.
	if _, temp := v.temp(from); !temp && (fromDir != toDir || vfs.RecallModeOf(ctx) != vfs.RecallExempt) {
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
	err = d.allowMove(&m)
	exchange := flags&vfs.RenameExchange != 0
	if err == nil && exchange {
		back := d.moveOf(c, target, source, dentry{toDir, to})
		err = d.allowMove(&back)
	}
	if err != nil {
		return err
	}
	c = d.cred(c)
	bucket := d.User != nil && m.isDir() && d.isBucket(target) && !exchange
	if m.fromTemp && !exchange && (bucket || d.mayRewrite(c, fromDir, from)) {
		c = asServer(c)
	}
	if bucket && !m.replacesBucket { // do not replace a bucket that was created since the check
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

// MayDiscard checks that a file or tree may be renamed to a temporary name and then discarded. It lets a door
// refuse a replacement before building it.
func (v *View) MayDiscard(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	d, path, err := v.beginName(ctx, dir, name)
	if err != nil {
		return err
	}
	m := d.moveOf(c, path, path, dentry{dir, name})
	return d.allowMove(&m)
}

// move is a rename to be checked.
type move struct {
	c              *fsapi.Cred
	source, target string
	attr           fsapi.Attr // of the source; zero if it is missing or the check does not need it
	lookupErr      error      // of reading attr
	topLevel       bool       // the source is in the root of the default volume
	fromTemp       bool       // the source is a temporary name for the target
	replacesBucket bool       // set by decision.allowMove
	afterLink      bool       // an earlier operation of its batch gives a file another name
}

func (m *move) isDir() bool { return m.attr.Type == fsapi.TypeDirectory }

func (d *decision) moveOf(c *fsapi.Cred, source, target string, from dentry) move {
	m := move{c: c, source: source, target: target, topLevel: from.dir == fsapi.RootIno && d.v.checker.isDefault(d.v.volume)}
	if _, temp := d.v.finalName(from.name); temp {
		m.fromTemp = source == target
	}
	if from.dir != 0 && (d.Confined() || m.topLevel) {
		m.attr, m.lookupErr = d.v.fs.Lookup(d.ctx, fsapi.Root, from.dir, from.name)
	}
	return m
}

// unlessMissing returns nil if a lookup error proves that the name does not exist, and err otherwise. The check
// can go on for a missing name, which the operation itself will report. It must stop at any other error, or a
// directory could be checked as if it were a file.
func unlessMissing(err error) error {
	switch fsapi.KindOf(err) {
	case fsapi.NotExist, fsapi.NotDir, fsapi.Stale, fsapi.Invalid, fsapi.NameTooLong:
		return nil
	}
	return err
}

// allowMove checks the target, any directory that the rename would replace, the source, and then the source's
// contents.
func (d *decision) allowMove(m *move) error {
	if err := unlessMissing(m.lookupErr); err != nil {
		return err
	}
	dir := m.isDir()
	if err := d.allowNewName(m.target, dir); err != nil {
		return err
	}
	if d.User != nil && dir && d.isBucket(m.target) {
		d.creating = m.target[1:]
		if m.replacesBucket = d.bucket.exists(); m.replacesBucket {
			if err := d.allowRemove(m.target, true); err != nil {
				return err
			}
		}
	}
	if m.fromTemp {
		return nil
	}
	if d.User != nil && dir && !m.replacesBucket { // replacing an empty directory deletes it and its quota
		_, there, err := d.resolve(fsapi.Root, m.target)
		if unlessMissing(err) != nil {
			return err
		}
		if there.Type == fsapi.TypeDirectory {
			if err := d.allowRemove(m.target, true); err != nil {
				return err
			}
		}
	}
	if err := d.allowRemove(m.source, dir); err != nil {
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
	t := treeMove{decision: d, c: d.cred(m.c), discard: m.source == m.target, versionsStay: d.bucket.versioned && !m.topLevel, crosses: crosses}
	if err := t.allowContents(m.source, m.target, m.attr.Ino, dir); err != nil {
		return err
	}
	for _, f := range t.linked {
		if f.moved != f.names {
			return errLinkCrosses(f.path)
		}
	}
	return nil
}

// treeMove checks every entry that a user's rename moves.
type treeMove struct {
	*decision
	c            *fsapi.Cred
	discard      bool // the target is a temporary name, under which the tree will be discarded
	versionsStay bool
	crosses      bool // see crossesShare
	linked       map[fsapi.Ino]linkedFile
}

// linkedFile is a file with hard links in a tree that crosses a share. It may cross only with all its names.
type linkedFile struct {
	path         string
	names, moved uint32
}

func (t *treeMove) allowContents(source, target string, ino fsapi.Ino, dir bool) error {
	switch {
	case !dir && t.discard:
		return nil
	case !dir:
		t.cachedPath, t.cachedIno = keyPath(source), ino
		if err := t.checkPolicies(t.cachedPath, false, GetObject); err != nil || !t.crosses || ino == 0 {
			return err
		}
		a, err := t.v.fs.Getattr(t.ctx, ino)
		if err == nil && a.Nlink > 1 {
			if t.linked == nil {
				t.linked = map[fsapi.Ino]linkedFile{}
			}
			t.linked[ino] = linkedFile{source, a.Nlink, t.linked[ino].moved + 1}
		}
		return unlessMissing(err)
	case t.discard:
		if err := t.v.fs.Access(t.ctx, t.c, ino, mayWrite|maySearch); err != nil {
			return err
		}
	}
	return forEachChild(t.ctx, t.v.fs, ino, func(e fsapi.Dirent) error {
		from, to, dir := source+"/"+e.Name, target+"/"+e.Name, e.Type == fsapi.TypeDirectory
		if e.Name == vfs.VersionsName && t.versionsStay {
			return nil
		}
		err := cmp.Or(t.checkPolicies(keyPath(from), dir, DeleteObject), t.checkPolicies(keyPath(to), dir, PutObject))
		if err == nil && !dir && strings.Contains(from, "/"+vfs.VersionsName+"/") {
			err = cmp.Or(t.checkPolicies(keyPath(from), false, DeleteObjectVersion), t.checkPolicies(keyPath(from), false, getObjectVersion))
		}
		if err != nil {
			return err
		}
		return t.allowContents(from, to, e.Ino, dir)
	})
}

// These match the S3 door's internal names: noncurrent versions, an object whose key is also a directory, and
// key components that were escaped because they begin with s3Prefix.
var (
	oldVersion = regexp.MustCompile(`/\.s3~versions/([^/]+)(/[^/]*)?$`)
	keyItself  = regexp.MustCompile(`/\.s3~self$`)
	quoted     = regexp.MustCompile(`/\.s3~q([^/]+)`)
)

// keyPath maps a path with internal names to the path of its S3 key, which policies match.
func keyPath(path string) string {
	if !strings.Contains(path, "/"+s3Prefix) {
		return path
	}
	path = oldVersion.ReplaceAllString(path, "/$1")
	return quoted.ReplaceAllString(keyItself.ReplaceAllString(path, ""), "/$1")
}
