//go:build linux

package model

import (
	"cmp"
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
)

// actor is who does a step in a scene.
func (w *world) actor(s step) caller {
	return caller{credential: w.scene.credentials[s.by], w: w, door: s.door, node: w.nextNode()}
}

// fixed reports whether a path is outside the scene, or one of the directories that it begins with.
func (sc *scene) fixed(p string) bool {
	top, _, _ := strings.Cut(strings.TrimPrefix(p, "/"), "/")
	return top == "" || sc.at(top) == nil || path.Dir(p) == "/" || path.Dir(p) == homeDir
}

// fits reports whether a step may put something at a path: no file is in the way to it.
func (sc *scene) fits(p string) bool {
	dir := path.Dir(p)
	for sc.at(dir) == nil {
		dir = path.Dir(dir)
	}
	return !sc.fixed(p) && sc.at(dir).isDir() && dir != homeDir
}

// Variants of save.
const (
	aside    = "aside"    // renames the old file, writes a new one, and then deletes the old one, as editors do
	streamed = "streamed" // REST and WebDAV get no length, and so do as with a large file
)

// save writes new content to s.path. If that is allowed, the operator first makes its directory.
func save(w *world, s step) error {
	sc, by := w.scene, w.actor(s)
	old, backup := sc.at(s.path), s.path+"~"
	if !sc.fits(s.path) || old.isDir() || below(s.path, docsDir) && (s.door == ownMount || s.how == aside) ||
		s.how == aside && (old == nil || s.door == "s3" || sc.at(backup) != nil) ||
		s.door == ownMount && sc.writesSomeNames(by.credential, s.path) {
		return errSkip
	}
	// The trash keeps the old content under the primary name, which the model does not know, and thins out more than ten.
	if old != nil && s.door == ownMount && s.how != aside && (len(sc.names(old)) > 1 || old.rewrites == 10) {
		return errSkip
	}
	locked := s.door == "webdav" && sc.isLocked(old)
	if locked && !sc.keepsLock(old) {
		return errSkip
	}
	by.streams = s.how == streamed && s.door != "s3"
	sc.writes++
	data := content(sc.writes, sc.writes)
	if !sc.may(by.credential, writing, s.path) {
		if err := by.write(s.path, data); !hasStatus(err, http.StatusConflict) || sc.at(path.Dir(s.path)) != nil { // WebDAV's answer without a directory
			return expect(false, err)
		}
		return nil
	}
	if locked && s.how == aside {
		return expectLocked(by.rename(s.path, backup))
	}
	if locked {
		return expectLocked(by.write(s.path, data))
	}
	if err := w.makeSceneDir(path.Dir(s.path)); err != nil {
		return err
	}
	n := &inode{data: data}
	if s.how == aside {
		sc.attach(backup, old)
		sc.attach(s.path, n)
		sc.discard(backup)
		for _, l := range sc.linksTo(old) {
			l.target = n
		}
		return expect(true, errors.Join(by.rename(s.path, backup), by.write(s.path, data), by.remove(backup)))
	}
	if err := expect(true, by.write(s.path, data)); err != nil {
		return err
	}
	if old != nil && s.door == ownMount {
		sc.deleted = append(sc.deleted, &deletion{dirEntry: sc.entry(s.path), node: &inode{data: old.data}, then: sc.place(s.path), truncated: true})
		old.data, old.rewrites = data, old.rewrites+1
	} else {
		sc.replace(s.path, n)
	}
	return nil
}

// expectCrossing checks that a request that would take a hard link across the edge of a share fails as between file systems.
func expectCrossing(err error) error {
	if !isCrossDevice(err) {
		return violated("hard link", "it must fail with EXDEV: %v", err)
	}
	return nil
}

// move renames a file or a directory. A file may replace another.
func move(w *world, s step) error {
	sc, by := w.scene, w.actor(s)
	n, old := sc.at(s.path), sc.at(s.to)
	if n == nil || sc.fixed(s.path) || sc.fixed(s.to) || !sc.at(path.Dir(s.to)).isDir() || below(s.to, s.path) ||
		old != nil && (old == n || old.isDir() || n.isDir()) ||
		below(s.path, docsDir) != below(s.to, docsDir) || below(s.path, docsDir) && s.door == ownMount {
		return errSkip
	}
	locked := s.door == "webdav" && (sc.keepsLock(old) || sc.keepsLock(n))
	if s.door == "webdav" && !locked && (sc.isLocked(old) || sc.hasLocks(s.path)) {
		return errSkip // the lock may have ended, or is below a directory
	}
	err := by.rename(s.path, s.to)
	crossing := sc.hasLinksOutside(s.path) && sc.crosses(by.credential, path.Dir(s.path), path.Dir(s.to))
	switch {
	case !sc.mayRemove(by.credential, s.path) || !sc.may(by.credential, writing, s.to):
		if crossing && isCrossDevice(err) {
			return nil
		}
		return expect(false, err)
	case locked && (!crossing || !isCrossDevice(err)):
		return expectLocked(err)
	case crossing:
		return expectCrossing(err)
	case isCrossDevice(err) && sc.hasLinksOutside(s.path) && sc.crosses(by.credential, s.path, s.to):
		return nil // the directory has a share of its own, which may count as left behind
	}
	for _, l := range sc.linksTo(n) {
		l.former = append(l.former, sc.entry(s.path))
	}
	sc.supersede(s.path)
	sc.detach(s.path)
	sc.replace(s.to, n)
	return expect(true, err)
}

func hardLink(w *world, s step) error {
	sc, by := w.scene, w.actor(s)
	n := sc.at(s.path)
	if n == nil || n.isDir() || sc.at(s.to) != nil || sc.fixed(s.to) || !sc.at(path.Dir(s.to)).isDir() || below(s.path, docsDir) || below(s.to, docsDir) {
		return errSkip
	}
	crosses := func(from string) bool { return sc.crosses(by.credential, from, s.to) }
	if s.door == ownMount && (sc.writesSomeNames(by.credential, s.path) || sc.namesDiffer(s.path, crosses)) {
		return errSkip
	}
	err := by.link(s.path, s.to)
	switch crossing := crosses(s.path); {
	case !sc.may(by.credential, writing, s.path) || !sc.may(by.credential, writing, s.to):
		if crossing && isCrossDevice(err) {
			return nil
		}
		return expect(false, err)
	case crossing:
		return expectCrossing(err)
	}
	sc.addName(s.to, n)
	return expect(true, err)
}

// addName gives an inode a further path, or one again.
func (sc *scene) addName(p string, n *inode) {
	sc.attach(p, n)
	for _, l := range sc.linksTo(n) {
		l.vague = l.vague || len(sc.names(n)) > 1
	}
}

// deletePath deletes a file, or a directory with all in it.
func deletePath(w *world, s step) error {
	sc, by := w.scene, w.actor(s)
	n, dir := sc.at(s.path), sc.at(path.Dir(s.path))
	if n == nil || sc.fixed(s.path) || below(s.path, docsDir) && (n.isDir() || s.door == ownMount) ||
		s.door == "webdav" && sc.hasLocks(s.path) || // as in save
		s.door == "s3" && (n.isDir() || len(dir.entries) == 1 && !sc.isShared(dir)) { // S3 removes other directories with their last object
		return errSkip
	}
	if !sc.mayRemove(by.credential, s.path) {
		if slices.ContainsFunc(sc.tree(s.path)[1:], func(p string) bool { return sc.mayRemove(by.credential, p) }) { // a part of it would go
			return errSkip
		}
		return expect(false, by.remove(s.path))
	}
	for _, p := range sc.tree(s.path) {
		for _, l := range sc.linksTo(sc.at(p)) { // with a new file at an earlier name, this may be the end of a slow save
			l.vague = l.vague || !l.target.isDir() && slices.ContainsFunc(l.former, func(e dirEntry) bool { return e.path() != p && e.dir.entries[e.name] != nil })
		}
	}
	sc.discard(s.path)
	return expect(true, by.remove(s.path))
}

// undelete restores what was last deleted at s.path: there, or a file as s.to.
func undelete(w *world, s step) error {
	sc, by, to := w.scene, w.rest(w.scene.credentials[s.by]), cmp.Or(s.to, s.path)
	there := slices.DeleteFunc(slices.Clone(sc.deleted), func(d *deletion) bool { return d.path() != s.path })
	if len(there) == 0 || by.kind == appPassword {
		return errSkip
	}
	d := there[len(there)-1]
	sees := func(d *deletion) bool { return sc.seesDeleted(by.credential, d) }
	relinks, sure := sc.mayRelink(by.credential, d, to)
	if dir := sc.at(path.Dir(to)); !sure || !dir.isDir() || sc.at(to) != nil || sc.fixed(to) || below(to, docsDir) ||
		s.to == "" && dir != d.dir || s.to != "" && d.node.isDir() || !sees(d) && slices.ContainsFunc(there, sees) {
		return errSkip
	}
	content, sure := sc.restoredWith(by.credential, d)
	if !sure {
		return errSkip
	}
	err := by.post("/v1/admin/trash/restore", api.TrashRestore{Path: s.path, To: s.to}, nil)
	if !sees(d) || !sc.may(by.credential, writing, to) || !relinks {
		if !relinks && isCrossDevice(err) {
			return nil
		}
		return expect(false, err)
	}
	sc.addName(to, d.node)
	for _, l := range sc.linksTo(d.node) { // a link is promised to return only with the name that it had
		l.vague = l.vague || to != s.path
	}
	for _, e := range content {
		sc.addName(e.path(), e.node)
	}
	sc.deleted = except(sc.deleted, append(content, d)...)
	return expect(true, err)
}

// restoredWith lists the entries that come back with a directory, the newest first: of each name the last one
// that the credential sees. It is not sure if mayRelink is not.
func (sc *scene) restoredWith(c *credential, top *deletion) (list []*deletion, sure bool) {
	for _, d := range slices.Backward(sc.deleted[:slices.Index(sc.deleted, top)]) {
		inRestored := d.dir == top.node || slices.ContainsFunc(list, func(e *deletion) bool { return e.node == d.dir })
		if !inRestored || d.truncated || !sc.seesDeleted(c, d) || slices.ContainsFunc(list, func(e *deletion) bool { return e.dirEntry == d.dirEntry }) {
			continue
		}
		may, sure := sc.mayRelink(c, d, d.path())
		if !sure {
			return nil, false
		}
		if may {
			list = append(list, d)
		}
	}
	return list, true
}

func snapshotScene(w *world, s step) error {
	sc, id := w.scene, snapshotVersion+s.name
	if len(sc.files()) == 0 || slices.ContainsFunc(sc.earlier, func(v *earlierVersion) bool { return v.id == id }) {
		return errSkip
	}
	for _, p := range sc.files() {
		sc.earlier = append(sc.earlier, &earlierVersion{then: sc.place(p), data: sc.at(p).data, id: id})
	}
	return post(w.front, "/v1/admin/snapshots", api.SnapshotCreate{Name: s.name})
}

// lockedFile is a file that a computer keeps open and locked in its mount.
type lockedFile struct {
	mountFile
	node *inode
}

// holdLock has the computer s.by open and lock s.path, until it loses the right to.
func holdLock(w *world, s step) error {
	sc, c := w.scene, w.scene.credentials[s.by]
	n := sc.at(s.path)
	if n == nil || n.isDir() || below(s.path, docsDir) || c.mount == nil || c.locked != nil || !sc.may(c, writing, s.path) ||
		sc.writesSomeNames(c, s.path) || sc.isLocked(n) {
		return errSkip
	}
	h, err := c.mount.open(s.path)
	if err != nil {
		return expect(true, err)
	}
	c.locked = &lockedFile{h.(mountFile), n}
	// A lock of the process would end when a check closes the same file.
	if err := unix.FcntlFlock(c.locked.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return violated("locks", "nobody has the lock, but it is refused: %v", err)
	}
	return nil
}

// keepsLock reports whether a computer has locked n, and may still write it. Otherwise the lock may have ended.
func (sc *scene) keepsLock(n *inode) bool {
	for _, c := range sc.credentials {
		if c.locked != nil && c.locked.node == n {
			return !slices.ContainsFunc(sc.names(n), func(p string) bool { return !sc.may(c, writing, p) })
		}
	}
	return false
}

// expectLocked checks WebDAV's answer to a change of a file that a computer has locked.
func expectLocked(err error) error {
	if !hasStatus(err, http.StatusLocked) {
		return violated("locks", "a computer has the lock, so WebDAV must answer 423: %v", err)
	}
	return nil
}

// hasLocks reports whether a computer has locked a file at or below p.
func (sc *scene) hasLocks(p string) bool {
	return slices.ContainsFunc(sc.tree(p), func(name string) bool { return sc.isLocked(sc.at(name)) })
}

func (sc *scene) isLocked(n *inode) bool {
	for _, c := range sc.credentials {
		if c.locked != nil && c.locked.node == n {
			return true
		}
	}
	return false
}

func (c *credential) closeLocked() {
	if c.locked != nil {
		_ = c.locked.Close() // it fails once the rights have ended
		c.locked = nil
	}
}

func (c *credential) unmount() {
	c.closeLocked()
	c.mount.detach()
}
