package webdav

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// maxSymlinks limits the symlinks followed in one path, as in path_resolution(7).
const maxSymlinks = 40

// resource is a URL resolved to a path in a volume. The file need not exist. No directory in path is a symlink,
// so a client cannot evade a lock or a permission check by using another URL for the same path.
type resource struct {
	fs     *access.View
	volume string     // resolved volume name
	path   string     // from the volume's root, as /a/b; "" is the root
	href   string     // percent-encoded URL path, without a trailing slash
	slash  bool       // the URL had a trailing slash
	dir    fsapi.Attr // parent directory; Ino is 0 if it is missing, and for the root
	name   string     // in dir
	attr   fsapi.Attr // Ino is 0 if the resource does not exist
	leftBy string     // the path of a symlink on the way whose directory does not contain the resource; "" if there is none
	sums   string     // checksums in ownCloud's format, set by findSums; "" if unknown
}

func (p *resource) exists() bool { return p.attr.Ino != 0 }
func (p *resource) isDir() bool  { return p.attr.Type == fsapi.TypeDirectory }
func (p *resource) isRoot() bool { return p.path == "" }

// entry returns the resource as a directory entry.
func (p *resource) entry() *fsapi.Dirent { return &fsapi.Dirent{Name: p.name, Attr: p.attr} }

// key returns the resource's key in the lock table.
func (p *resource) key() key { return key{p.volume, p.path} }

func splitPath(path string) []string {
	return strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
}

func parentOf(path string) string { return path[:max(strings.LastIndexByte(path, '/'), 0)] }

// responseHref returns the href to use in responses. That of a collection ends in a slash.
func (p *resource) responseHref() string {
	if p.isDir() {
		return p.href + "/"
	}
	return p.href
}

// escape encodes the path of a URL.
func escape(path string) string { return (&url.URL{Path: path}).EscapedPath() }

// target resolves the request URL.
func (q *request) target(follow bool) (*resource, error) { return q.resolve(q.r.URL, follow) }

// existingTarget resolves the request URL, and returns fsapi.NotExist if it is unmapped.
func (q *request) existingTarget(follow bool) (*resource, error) {
	p, err := q.target(follow)
	if err == nil && !p.exists() {
		err = q.missing(p)
	}
	return p, err
}

// may checks that the caller may perform action on p. Handlers call it to fail early, before they read a body
// or start on a tree.
func (q *request) may(p *resource, action string) error {
	return p.fs.May(q.ctx, p.path, p.isDir(), action)
}

// missing returns the error for an unmapped URL.
func (q *request) missing(p *resource) error {
	return fsapi.Errorf(fsapi.NotExist, "%s is not there", q.displayPath(p))
}

// displayPath returns the decoded URL path of p, for error messages.
func (q *request) displayPath(p *resource) string {
	text, err := url.PathUnescape(p.href)
	if err != nil || text == "" {
		return "/"
	}
	return text
}

// resolve maps a URL to a resource. follow selects whether a symlink in the last component is followed.
func (q *request) resolve(u *url.URL, follow bool) (*resource, error) {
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
	p := &resource{slash: strings.HasSuffix(u.Path, "/")}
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
		// An S3 object ACL can grant read access to a caller who may not traverse the parent directories.
		path := "/" + strings.Join(names, "/")
		if a, err := p.fs.Find(q.ctx, cred, path); err == nil {
			p.path, p.name, p.attr = path, names[len(names)-1], a
			return p, nil
		}
	}
	return p, err
}

// view opens a volume with the caller's permissions. A request uses one view per volume, so comparing two views
// tells whether their resources are in the same volume.
func (q *request) view(volume string) (*access.View, error) {
	v, err := q.d.o.Access.Open(q.caller.principal, volume)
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

// walk resolves names into p. A concurrent request may replace a directory on the path and empty the old one,
// which would hide a path that existed at all times. A miss is therefore accepted only if two consecutive
// attempts end in the same directory.
func (q *request) walk(p *resource, names []string, follow bool) error {
	before := fsapi.Ino(0)
	for try := 1; ; try++ {
		w := &walk{ctx: q.ctx, p: p, follow: follow}
		err := w.run(names)
		p.leftBy = w.linkThatLeaves()
		if try == maxAttempts || len(w.attrs) == 0 || err != nil && !errors.Is(err, fsapi.Stale) {
			return err
		}
		last := w.attrs[len(w.names)].Ino
		if err == nil && (p.exists() || len(names) < 2 || last == before) {
			return nil
		}
		before = last
	}
}

// walk is one attempt to resolve a path, component by component.
type walk struct {
	ctx    context.Context
	p      *resource
	follow bool
	links  []string     // paths of the symlinks that were followed
	names  []string     // components resolved so far
	attrs  []fsapi.Attr // attributes of the root, and then of each of names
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
		switch name { // these occur only in symlink targets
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
			return w.endUnmapped(name, todo)
		}
		if err != nil {
			return err
		}
		if next.Type == fsapi.TypeSymlink && (w.follow || len(todo) > 0) {
			if todo, err = w.expandSymlink(name, &next, todo); err != nil {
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

// lookup looks up name in the current directory. It refuses the virtual tree and the names reserved for S3.
func (w *walk) lookup(name string) (fsapi.Attr, error) {
	at := w.attrs[len(w.names)]
	if at.Type != fsapi.TypeDirectory {
		return at, fsapi.Errorf(fsapi.NotExist, "%s is not a directory", strings.Join(w.names, "/"))
	}
	if len(w.names) == 0 && name == vfs.VirtualName {
		return at, fsapi.Errorf(fsapi.NotPermitted, "%s is not reachable over WebDAV", name)
	}
	if httpdoor.ReservedForS3(name) {
		return at, fsapi.Errorf(fsapi.NotPermitted, "%s is not reachable over WebDAV: it is reserved for S3", name)
	}
	return w.p.fs.Lookup(w.ctx, cred, at.Ino, name)
}

// endUnmapped ends the walk at a name that does not exist. It sets the resource's parent only if name is the
// last component and was looked up in a directory.
func (w *walk) endUnmapped(name string, todo []string) error {
	w.p.path = "/" + strings.Join(append(append(w.names, name), todo...), "/")
	if at := w.attrs[len(w.names)]; len(todo) == 0 && at.Type == fsapi.TypeDirectory {
		w.p.name, w.p.dir = name, at
	}
	return nil
}

// expandSymlink prepends the symlink's target to the remaining components.
func (w *walk) expandSymlink(name string, link *fsapi.Attr, todo []string) ([]string, error) {
	if w.links = append(w.links, "/"+strings.Join(append(slices.Clip(w.names), name), "/")); len(w.links) > maxSymlinks {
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

// linkThatLeaves returns the first symlink that led out of its own directory, or "".
func (w *walk) linkThatLeaves() string {
	for _, link := range w.links {
		if !strings.HasPrefix(w.p.path, parentOf(link)+"/") {
			return link
		}
	}
	return ""
}

// checkParent fails with 409 if p's parent collection does not exist.
func (q *request) checkParent(p *resource) error {
	if p.dir.Ino == 0 {
		return refuse(http.StatusConflict, "the directory that %s is to be in is not there: make it first", q.displayPath(p))
	}
	return nil
}

// checkListable returns the error that httpdoor.EachEntry would, without reading the whole directory.
func checkListable(ctx context.Context, fs vfs.FS, dir fsapi.Ino) error {
	dh, err := fs.OpenDir(ctx, cred, dir)
	if err != nil {
		return err
	}
	defer dh.Close()
	return dh.Read(ctx, 0, false, func(fsapi.Dirent) bool { return false })
}
