package webdav

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// maxSymlinks is how many symlinks a path may have, as path_resolution(7) has it.
const maxSymlinks = 40

// place is what a URL names, without symlinks on the way.
type place struct {
	fs     *access.View
	volume string     // as it is resolved
	path   string     // from the volume's root, as /a/b; "" is the root
	href   string     // the URL's path, encoded, without a slash at its end
	slash  bool       // the URL has one
	dir    fsapi.Attr // in which it is or would be; Ino 0: there is none, or it is the root
	name   string     // in dir
	attr   fsapi.Attr // Ino 0: it is not there
	sums   string     // of the content, as ownCloud shows them, if a PROPFIND asks; "": not known
}

func (p *place) there() bool  { return p.attr.Ino != 0 }
func (p *place) isDir() bool  { return p.attr.Type == fsapi.TypeDirectory }
func (p *place) isRoot() bool { return p.path == "" }

// entry is the place as a listing of its directory has it.
func (p *place) entry() *fsapi.Dirent { return &fsapi.Dirent{Name: p.name, Attr: p.attr} }

// key is the place as locks know it.
func (p *place) key() key { return key{p.volume, p.path} }

func splitPath(path string) []string {
	return strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
}

func parentOf(path string) string { return path[:max(strings.LastIndexByte(path, '/'), 0)] }

// shown is the path of a place within this door, encoded, with a slash at the end of a
// directory.
func (p *place) shown() string {
	if p.isDir() {
		return p.href + "/"
	}
	return p.href
}

// escape encodes the path of a URL.
func escape(path string) string { return (&url.URL{Path: path}).EscapedPath() }

// here finds what the request's URL names.
func (q *request) here(follow bool) (*place, error) { return q.find(q.r.URL, follow) }

// there is here, but for what must be there.
func (q *request) existing(follow bool) (*place, error) {
	p, err := q.here(follow)
	if err == nil && !p.there() {
		err = q.missing(p)
	}
	return p, err
}

// may asks whether the caller may do something to a place, before a body is taken or a tree is begun with.
func (q *request) may(p *place, action string) error {
	return p.fs.May(q.ctx, p.path, p.isDir(), action)
}

// missing is the error of a place where nothing is.
func (q *request) missing(p *place) error {
	return fsapi.Errorf(fsapi.NotExist, "%s is not there", q.shownPath(p))
}

// shownPath is a place for people.
func (q *request) shownPath(p *place) string {
	text, err := url.PathUnescape(p.href)
	if err != nil || text == "" {
		return "/"
	}
	return text
}

// find finds what a URL names; follow says whether a symlink at its end counts as what it
// points to.
func (q *request) find(u *url.URL, follow bool) (*place, error) {
	if sent := strings.ToLower(u.EscapedPath()); strings.Contains(sent, "%2f") || strings.Contains(sent, "%00") {
		return nil, fsapi.Errorf(fsapi.Invalid, "a name has no slash and no zero byte")
	}
	if !strings.HasPrefix(u.Path, "/") {
		return nil, fsapi.Errorf(fsapi.Invalid, "%q is not a path from the root", u.Path)
	}
	names := splitPath(u.Path)
	for _, n := range names {
		if n == "." || n == ".." {
			return nil, fsapi.Errorf(fsapi.Invalid, "%q has . or .. in it: send the path that is meant", u.Path)
		}
	}
	p := &place{slash: strings.HasSuffix(u.Path, "/")}
	if len(names) > 0 {
		p.href = escape("/" + strings.Join(names, "/"))
	}
	var err error
	if len(names) > 0 && len(names[0]) > 1 && names[0][0] == '@' {
		if p.fs, err = q.view(names[0][1:]); err == nil {
			names = names[1:]
		} else if !errors.Is(err, fsapi.NotExist) {
			return nil, err
		}
	}
	if p.fs == nil {
		if p.fs, err = q.view(""); err != nil {
			return nil, err
		}
	}
	p.volume = p.fs.Volume()
	err = q.walk(p, names, follow)
	if errors.Is(err, fsapi.Access) && (q.r.Method == http.MethodGet || q.r.Method == http.MethodHead) {
		// The ACL of an object lets people read it who see nothing on the way.
		path := "/" + strings.Join(names, "/")
		if a, err := p.fs.Find(q.ctx, cred, path); err == nil {
			p.path, p.name, p.attr = path, names[len(names)-1], a
			return p, nil
		}
	}
	return p, err
}

// view is a volume as the caller may use it. A request has one for each volume, however it is named.
func (q *request) view(volume string) (*access.View, error) {
	v, err := q.d.o.Access.Open(q.who.principal, volume)
	if err != nil {
		return nil, err
	}
	if known := q.views[v.Volume()]; known != nil {
		return known, nil
	}
	if q.views == nil {
		q.views = map[string]*access.View{}
	}
	q.views[v.Volume()] = v
	return v, nil
}

// walk fills in what names lead to. A directory on the way may be replaced meanwhile, and be
// emptied: then it is looked again, as something was there at every moment.
func (q *request) walk(p *place, names []string, follow bool) error {
	before := fsapi.Ino(0)
	for try := 1; ; try++ {
		w := &walk{ctx: q.ctx, p: p, follow: follow}
		err := w.run(names)
		if try == mostTries || len(w.attrs) == 0 || err != nil && !errors.Is(err, fsapi.Stale) {
			return err
		}
		last := w.attrs[len(w.names)].Ino
		if err == nil && (p.there() || len(names) < 2 || last == before) {
			return nil
		}
		before = last
	}
}

// walk goes to a place, one name after the other.
type walk struct {
	ctx    context.Context
	p      *place
	follow bool
	links  int
	names  []string     // from the root to where it is
	attrs  []fsapi.Attr // of the root and these
}

func (w *walk) run(todo []string) error {
	w.p.path, w.p.name, w.p.dir, w.p.attr = "", "", fsapi.Attr{}, fsapi.Attr{}
	root, err := w.p.fs.Getattr(w.ctx, fsapi.RootIno)
	if err != nil {
		return err
	}
	w.attrs = []fsapi.Attr{root}
	for len(todo) > 0 {
		name := todo[0]
		todo = todo[1:]
		switch name { // only targets of symlinks have these
		case "", ".":
			continue
		case "..":
			if len(w.names) > 0 {
				w.names, w.attrs = w.names[:len(w.names)-1], w.attrs[:len(w.attrs)-1]
			}
			continue
		}
		name, err := w.p.fs.Spelling(w.ctx, w.attrs[len(w.names)].Ino, name)
		if err != nil {
			return err
		}
		next, err := w.lookup(name)
		if errors.Is(err, fsapi.NotExist) {
			return w.nothing(name, todo)
		}
		if err != nil {
			return err
		}
		if next.Type == fsapi.TypeSymlink && (w.follow || len(todo) > 0) {
			if todo, err = w.link(&next, todo); err != nil {
				return err
			}
			continue
		}
		w.names, w.attrs = append(w.names, name), append(w.attrs, next)
	}
	if n := len(w.names); n > 0 {
		w.p.path, w.p.name, w.p.dir = "/"+strings.Join(w.names, "/"), w.names[n-1], w.attrs[n-1]
	}
	w.p.attr = w.attrs[len(w.names)]
	return nil
}

// lookup finds a name where the walk is. This door has neither the virtual tree nor the names of S3.
func (w *walk) lookup(name string) (fsapi.Attr, error) {
	at := w.attrs[len(w.names)]
	if at.Type != fsapi.TypeDirectory {
		return at, fsapi.Errorf(fsapi.NotExist, "%s is not a directory", strings.Join(w.names, "/"))
	}
	if len(w.names) == 0 && name == vfs.VirtualName {
		return at, fsapi.Errorf(fsapi.NotPermitted, "%s is not reachable over WebDAV", name)
	}
	if httpdoor.OfS3(name) {
		return at, fsapi.Errorf(fsapi.NotPermitted, "%s is not reachable over WebDAV: it is reserved for S3", name)
	}
	return w.p.fs.Lookup(w.ctx, cred, at.Ino, name)
}

// nothing ends the walk at a name that is not there. Where more should follow, or the last
// one is a file, the place has no directory either.
func (w *walk) nothing(name string, todo []string) error {
	w.p.path = "/" + strings.Join(append(append(w.names, name), todo...), "/")
	if at := w.attrs[len(w.names)]; len(todo) == 0 && at.Type == fsapi.TypeDirectory {
		w.p.name, w.p.dir = name, at
	}
	return nil
}

// link puts the target of a symlink before the names that are left.
func (w *walk) link(link *fsapi.Attr, todo []string) ([]string, error) {
	if w.links++; w.links > maxSymlinks {
		return nil, fsapi.Errorf(fsapi.Loop, "more than %d symbolic links in a path", maxSymlinks)
	}
	target, err := w.p.fs.Readlink(w.ctx, link.Ino)
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(target, "/") {
		w.names, w.attrs = w.names[:0], w.attrs[:1]
	}
	return append(strings.Split(target, "/"), todo...), nil
}

// mayMake says whether something can be made at a place: its directory must be there.
func (q *request) mayMake(p *place) error {
	if p.dir.Ino == 0 {
		return refuse(http.StatusConflict, "the directory that %s is to be in is not there: make it first", q.shownPath(p))
	}
	return nil
}

// readable fails as httpdoor.EachEntry would, without reading the directory.
func readable(ctx context.Context, fs vfs.FS, dir fsapi.Ino) error {
	dh, err := fs.OpenDir(ctx, cred, dir)
	if err != nil {
		return err
	}
	defer dh.Close()
	return dh.Read(ctx, 0, false, func(fsapi.Dirent) bool { return false })
}
