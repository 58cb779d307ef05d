//go:build linux

package model

import (
	"path"
	"slices"
	"strings"
)

// This file is the reference model of who may reach what. It is written from the manual, and does no I/O.

// The directories at the root of a scene, and its one user group.
const (
	homeDir = "/home" // has the private folders
	teamDir = "/team"
	docsDir = "/docs" // keeps S3 versions; nothing moves in or out, no file has two names, and mounts only read it
	family  = "family"
	// everybody is the recipient of a share for all users.
	everybody = "everybody"
)

// Kinds of credential.
const (
	socket      = "socket" // the operator on the server; the credential with the empty name
	password    = "password"
	accessKey   = "key"
	adminToken  = "token"
	computer    = "computer"
	appPassword = "app"     // reaches files only
	fullApp     = "app-all" // an app password with all rights of its user
)

// scene is the people of a story, their files, and all that gives access to these.
type scene struct {
	now         int // counts the steps
	writes      int // so far. Each content has a size of its own, by which lists identify it
	root        *inode
	people      map[string]*person
	credentials map[string]*credential // a password has the name of its person
	shares      []*folderShare
	links       map[string]*publicLink
	deleted     []*deletion // the trash, the oldest first
	earlier     []*earlierVersion
}

type person struct {
	name                               string
	since                              int
	joined                             int // the time at which they last joined family
	admin, inFamily, disabled, deleted bool
}

// homeOf is the name of the private folder that has a path; empty: none.
func homeOf(p string) string {
	rest, ok := strings.CutPrefix(p, homeDir+"/")
	if name, _, _ := strings.Cut(rest, "/"); ok {
		return name
	}
	return ""
}

// origin is what a right was derived from.
type origin struct {
	source  *credential // nil: nothing
	asAdmin bool        // only an administrator could make it
	revoked bool
}

// ended reports whether the right is gone for good.
func (o origin) ended() bool { return o.revoked || o.source != nil && o.source.ended() }

func (o origin) works() bool {
	return !o.revoked && (o.source == nil || o.source.works() && (!o.asAdmin || o.source.administers()))
}

type credential struct {
	origin
	name, kind string
	user       *person // nil: a token, or the socket
	disabled   bool
	id, secret string
	mount      *mount // of a computer
	locked     *lockedFile
}

func (c *credential) ended() bool { return c.origin.ended() || c.user != nil && c.user.deleted }

func (c *credential) works() bool {
	return c.origin.works() && !c.disabled && (c.user == nil || !c.user.disabled && !c.user.deleted)
}

// readsAll reports whether the credential's own policies allow every file.
func (c *credential) readsAll() bool { return c.user == nil || c.user.admin }

func (c *credential) administers() bool { return c.readsAll() && c.kind != appPassword }

// owns reports whether the credential's own policies allow a path, without any share.
func (c *credential) owns(p string) bool { return c.readsAll() || homeOf(p) == c.user.name }

// inode is a file or a directory. A directory keeps its parent and name in the trash.
type inode struct {
	rewrites int // how often a mount has truncated it
	data     []byte
	entries  map[string]*inode // nil: it is a file
	parent   *inode
	name     string
}

func (n *inode) isDir() bool { return n != nil && n.entries != nil }

// child is the present path of a name in a directory, which may be in the trash.
func (n *inode) child(name string) string {
	if n.parent == nil {
		return "/" + name
	}
	return n.parent.child(n.name) + "/" + name
}

// at is the inode that has a path; nil: none.
func (sc *scene) at(p string) *inode {
	n := sc.root
	for name := range strings.FieldsFuncSeq(p, func(r rune) bool { return r == '/' }) {
		if n = n.entries[name]; n == nil {
			break
		}
	}
	return n
}

// tree lists a path and all below it, directories before their content.
func (sc *scene) tree(p string) []string {
	list := []string{p}
	for _, name := range sorted(sc.at(p).entries) {
		list = append(list, sc.tree(path.Join(p, name))...)
	}
	return list
}

// where lists the paths, but for the root, whose inodes pass a test.
func (sc *scene) where(test func(*inode) bool) []string {
	return slices.DeleteFunc(sc.tree("/")[1:], func(p string) bool { return !test(sc.at(p)) })
}

func (sc *scene) dirs() []string  { return sc.where((*inode).isDir) }
func (sc *scene) files() []string { return sc.where(func(n *inode) bool { return !n.isDir() }) }

// names are the paths of an inode: none if it is deleted.
func (sc *scene) names(n *inode) []string { return sc.where(func(o *inode) bool { return o == n }) }

// attach gives an inode a path in a directory that exists.
func (sc *scene) attach(p string, n *inode) {
	n.parent, n.name = sc.at(path.Dir(p)), path.Base(p)
	n.parent.entries[n.name] = n
}

func (sc *scene) detach(p string) { delete(sc.at(path.Dir(p)).entries, path.Base(p)) }

// binding is what shares and links have in common: they are bound to an inode.
type binding struct {
	origin
	target *inode
	madeAt string // the target's path when it was made
}

// worksAt reports whether the target may be offered while it has a path.
func (b binding) worksAt(p string) bool {
	home := homeOf(p)
	return home == "" || home == homeOf(b.madeAt) || b.source.user != nil && home == b.source.user.name
}

type folderShare struct {
	binding
	to    string  // a person's name, family or everybody
	user  *person // that has the name
	write bool
}

func (sh *folderShare) ended() bool { return sh.origin.ended() || sh.user != nil && sh.user.deleted }

func (sh *folderShare) serves(p *person) bool {
	return sh.works() && (sh.user == p || sh.to == everybody || sh.to == family && p.inFamily)
}

func (sc *scene) isShared(dir *inode) bool {
	return slices.ContainsFunc(sc.shares, func(sh *folderShare) bool { return sh.target == dir && !sh.ended() })
}

// place is a path at one time, with the shares whose folders had it then.
type place struct {
	path   string
	time   int
	shares []*folderShare
}

// place is a path as it is now. It need not exist.
func (sc *scene) place(p string) place {
	at := place{path: p, time: sc.now}
	for _, sh := range sc.shares {
		dir := sh.target.parent.child(sh.target.name)
		if !sh.ended() && sc.at(dir) == sh.target && below(p, dir) && sh.worksAt(dir) && (sh.asAdmin || homeOf(p) == sh.source.user.name) {
			at.shares = append(at.shares, sh)
		}
	}
	return at
}

// right is what is asked for at a place.
type right bool

const reading, writing right = false, true // writing includes reading

// sharesFor are those of a place that give a member a right now.
func (at place) sharesFor(c *credential, r right) []*folderShare {
	return slices.DeleteFunc(slices.Clone(at.shares), func(sh *folderShare) bool {
		return !sh.serves(c.user) || r == writing && !sh.write || sh.to == family && at.time < c.user.joined
	})
}

func (at place) allows(c *credential, r right) bool {
	return c.works() && (c.readsAll() || c.user.since <= at.time && (c.owns(at.path) || len(at.sharesFor(c, r)) > 0))
}

func (sc *scene) may(c *credential, r right, p string) bool { return sc.place(p).allows(c, r) }

// mayRemove asks at the parent: a share does not allow to remove its folder itself.
func (sc *scene) mayRemove(c *credential, p string) bool { return sc.may(c, writing, path.Dir(p)) }

// crosses reports whether a file with names at both paths could outlast one of the credential's shares.
func (sc *scene) crosses(c *credential, from, to string) bool {
	return (!c.owns(from) || !c.owns(to)) && !slices.Equal(sc.place(from).sharesFor(c, reading), sc.place(to).sharesFor(c, reading))
}

// hasLinksOutside reports whether a file at or below a path has another name elsewhere.
func (sc *scene) hasLinksOutside(top string) bool {
	tree := sc.tree(top)
	return slices.ContainsFunc(tree, func(p string) bool {
		return slices.ContainsFunc(sc.names(sc.at(p)), func(name string) bool { return !slices.Contains(tree, name) })
	})
}

// namesDiffer reports whether some names of the file at a path pass a test, and others do not.
func (sc *scene) namesDiffer(p string, test func(string) bool) bool {
	return slices.ContainsFunc(sc.names(sc.at(p)), func(other string) bool { return test(other) != test(p) })
}

// writesSomeNames reports whether a credential may write a file by some of its names only. Its mount may then answer
// either way: the kernel does not tell the server which name a program has opened.
func (sc *scene) writesSomeNames(c *credential, p string) bool {
	return sc.namesDiffer(p, func(p string) bool { return sc.may(c, writing, p) })
}

type publicLink struct {
	binding
	through *folderShare // that alone allowed it; nil: its maker's own policies did
	upload  bool
	// vague says that the manual leaves open which file the link has. It must still show nothing that its maker cannot read.
	vague  bool
	former []dirEntry // names that its file was renamed from
	id     string
	url    string
}

func (l *publicLink) ended() bool { return l.origin.ended() || l.through != nil && l.through.ended() }

// usable reports whether the rights behind a link hold, wherever its target is.
func (l *publicLink) usable() bool {
	return l.works() && (l.through == nil || l.through.serves(l.source.user))
}

// offers reports whether a link gives a right to its target while that has a path.
func (sc *scene) offers(l *publicLink, r right, p string) bool {
	at := sc.place(p)
	if l.through == nil { // a link gains nothing from shares that it was not made through
		at.shares = nil
	}
	return l.usable() && l.worksAt(p) && at.allows(l.source, r) && (l.through == nil || slices.Contains(at.shares, l.through))
}

// linksTo are the links that are bound to an inode.
func (sc *scene) linksTo(n *inode) (list []*publicLink) {
	for _, l := range sc.links {
		if l.target == n {
			list = append(list, l)
		}
	}
	return list
}

// endLinks ends the links for good whose share no longer allows them.
func (sc *scene) endLinks() {
	for _, l := range sc.links {
		if sh := l.through; sh != nil && (l.upload && !sh.write || sh.to == family && !l.source.user.inFamily) {
			l.revoked = true
		}
	}
}

// dirEntry is a name in a directory. It moves with the directory.
type dirEntry struct {
	dir  *inode
	name string
}

func (e dirEntry) path() string { return e.dir.child(e.name) }

func (sc *scene) entry(p string) dirEntry { return dirEntry{sc.at(path.Dir(p)), path.Base(p)} }

// deletion is an entry of the trash.
type deletion struct {
	dirEntry
	node      *inode
	then      place
	hardLink  bool // the file had another name
	truncated bool // it is the old content of a file, which does not come back with a directory
}

func (sc *scene) seesDeleted(c *credential, d *deletion) bool {
	return sc.may(c, writing, d.path()) && d.then.allows(c, writing)
}

// earlierVersion is a file in a snapshot, or a noncurrent version of S3. Both stay at their paths; a renamed
// file also lists the former.
type earlierVersion struct {
	then place
	data []byte
	id   string // in /v1/versions; empty: the store has yet to tell
}

// What the ids of earlier versions begin with.
const s3Version, snapshotVersion = "s3/", "snapshot/"

// supersede keeps the files at and below a path as versions, if it is in docsDir.
func (sc *scene) supersede(p string) {
	for _, p := range sc.tree(p) {
		if n := sc.at(p); !n.isDir() && below(p, docsDir) {
			sc.earlier = append(sc.earlier, &earlierVersion{then: sc.place(p), data: n.data})
		}
	}
}

func (sc *scene) seesEarlier(c *credential, v *earlierVersion) bool {
	return sc.may(c, reading, v.then.path) && v.then.allows(c, reading)
}

// discard takes a name and all below it away, and keeps that in the trash or as a version.
func (sc *scene) discard(p string) {
	for _, p := range slices.Backward(sc.tree(p)) {
		n := sc.at(p)
		if sc.supersede(p); !below(p, docsDir) {
			sc.deleted = append(sc.deleted, &deletion{
				dirEntry: sc.entry(p), node: n, then: sc.place(p), hardLink: len(sc.names(n)) > 1,
			})
		}
		sc.detach(p)
	}
}

// replace gives an inode a path. The links of a file that had the path go on with the new one.
func (sc *scene) replace(p string, n *inode) {
	if old := sc.at(p); old != nil {
		sc.discard(p)
		for _, l := range sc.linksTo(old) {
			l.target, l.vague = n, l.vague || len(sc.names(n)) > 0
		}
	}
	sc.attach(p, n)
}

// mayRelink reports whether a credential may restore a removed name of a file as a path. It is not sure if the
// file is gone, or the answer depends on which of its names counts.
func (sc *scene) mayRelink(c *credential, d *deletion, to string) (may, sure bool) {
	if !d.hardLink {
		return true, true
	}
	names := sc.names(d.node)
	allowed := slices.DeleteFunc(slices.Clone(names), func(from string) bool { return !sc.may(c, writing, from) || sc.crosses(c, from, to) })
	return len(allowed) > 0, len(names) > 0 && (len(allowed) == 0 || len(allowed) == len(names))
}
