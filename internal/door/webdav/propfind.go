package webdav

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// propQuery is the parsed body of a PROPFIND.
type propQuery struct {
	names     []name // the children of prop, or of include
	all       bool   // allprop
	namesOnly bool   // propname: list all properties without their values
	live      []liveProp
}

func (q *request) parsePropfind() (*propQuery, error) {
	a := &propQuery{live: liveProps()}
	body, err := q.body()
	if err != nil {
		return nil, err
	}
	if body == nil {
		a.all = true
		return a, nil
	}
	if body.name != (name{davNS, "propfind"}) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the body is not a propfind")
	}
	forms := 0
	for _, e := range body.elements() {
		if e.space != davNS {
			continue
		}
		switch e.local {
		case "allprop":
			a.all = true
			forms++
		case "propname":
			a.namesOnly = true
			forms++
		case "prop", "include":
			for _, p := range e.elements() {
				a.names = append(a.names, p.name)
			}
			if e.local == "prop" {
				forms++
			}
		}
	}
	if len(a.names) > maxProps {
		return nil, fsapi.Errorf(fsapi.Invalid, "a propfind names at most %d properties", maxProps)
	}
	if forms != 1 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a propfind has one of allprop, propname and prop")
	}
	return a, nil
}

// propfind handles PROPFIND. It streams the response, so memory does not grow with the size of the directory.
// Permissions are checked first, because an error after the 207 header can only abort the connection.
func (q *request) propfind() error {
	p, err := q.existingTarget(true)
	if err != nil {
		return err
	}
	if err := p.fs.MayDescribe(q.ctx, p.path, p.isDir()); err != nil {
		return err
	}
	depth, noRoot := strings.CutSuffix(q.r.Header.Get("Depth"), ",noroot") // as Microsoft's clients send it
	switch depth {
	case "0", "1":
	case "", "infinity", "Infinity":
		if p.isDir() {
			return &statusError{status: http.StatusForbidden, cond: "propfind-finite-depth", err: fsapi.NotPermitted}
		}
		depth = "0"
	default:
		return fsapi.Errorf(fsapi.Invalid, "Depth is 0, 1 or infinity, and not %q", depth)
	}
	if err := q.checkIf(); err != nil {
		return err
	}
	a, err := q.parsePropfind()
	if err != nil {
		return err
	}
	if depth == "1" && p.isDir() {
		if err := checkListable(q.ctx, p.fs, p.attr.Ino); err != nil {
			return err
		}
	}
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(http.StatusMultiStatus)
	out := bufio.NewWriterSize(q.w, 32<<10)
	x := &writer{w: out}
	x.raw(xmlHead + `<D:multistatus xmlns:D="DAV:">`)
	if !noRoot {
		err = q.describe(x, p, a)
	}
	if err == nil && depth == "1" && p.isDir() {
		err = q.list(x, p, a)
	}
	x.raw("</D:multistatus>")
	return abortResponse(errors.Join(err, x.err, out.Flush()))
}

// list writes a response element for each member of dir.
func (q *request) list(x *writer, dir *resource, a *propQuery) error {
	return httpdoor.EachEntry(q.ctx, dir.fs, cred, dir.attr.Ino, func(e *fsapi.Dirent) error {
		if x.err != nil || httpdoor.ReservedForS3(e.Name) {
			return x.err
		}
		m := dir.member(e)
		switch e.Type {
		case fsapi.TypeRegular, fsapi.TypeDirectory:
		case fsapi.TypeSymlink:
			if !q.follow(m) {
				return nil
			}
		default: // special files cannot be read over WebDAV
			return nil
		}
		err := q.describe(x, m, a)
		if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access) { // gone since it was listed
			return nil
		}
		return err
	})
}

// follow replaces the path and attributes of the symlink m with those of its target. It returns false unless
// the target is a file or directory that the caller may see.
func (q *request) follow(m *resource) bool {
	to := &resource{fs: m.fs}
	if err := q.walk(to, splitPath(m.path), true); err != nil {
		return false
	}
	if to.attr.Type != fsapi.TypeRegular && to.attr.Type != fsapi.TypeDirectory || m.fs.MayDescribe(q.ctx, to.path, to.isDir()) != nil {
		return false
	}
	m.path, m.attr = to.path, to.attr
	return true
}

// describe writes the response element for p, and retries if the file is replaced meanwhile. It writes nothing
// if the properties cannot be read.
func (q *request) describe(x *writer, p *resource, a *propQuery) error {
	first := true
	return vfs.ReadCurrent(q.ctx, func() (fsapi.Attr, error) {
		if first {
			first = false
			return p.attr, nil
		}
		return vfs.Walk(q.ctx, p.fs, cred, p.path, false) // p.name may be that of a symlink to it
	}, func(now *fsapi.Attr) error {
		p.attr = *now
		return describeOnce(q, x, p, a)
	})
}

func describeOnce(q *request, x *writer, p *resource, a *propQuery) error {
	if p.attr.Type == fsapi.TypeRegular && slices.Contains(a.names, name{ownCloudNS, "checksums"}) {
		if err := findSums(q, x, p); err != nil {
			return err
		}
	}
	var found, missing bytes.Buffer
	f, m := &writer{w: &found}, &writer{w: &missing}
	if err := q.properties(f, m, p, a); err != nil {
		return err
	}
	x.raw("<D:response>")
	href := cmp.Or(p.responseHref(), "/")
	x.element("href", href)
	if found.Len() > 0 || missing.Len() == 0 {
		x.propstat(found.String(), http.StatusOK, "")
	}
	if missing.Len() > 0 {
		x.propstat(missing.String(), http.StatusNotFound, "")
	}
	x.raw("</D:response>\n")
	return x.err
}

// properties writes the requested properties that p has to f, and the names of the missing ones to m.
func (q *request) properties(f, m *writer, p *resource, a *propQuery) error {
	for i := range a.live {
		l := &a.live[i]
		if a.namesOnly || a.all && l.all {
			if _, err := q.writeLiveProp(f, p, l, a.namesOnly); err != nil {
				return err
			}
		}
	}
	if a.all || a.namesOnly {
		err := eachDeadProp(q.ctx, p, func(e *element) {
			if a.namesOnly {
				e = &element{name: e.name}
			}
			f.tree(e, map[string]string{"D": davNS})
		})
		if err != nil && !errors.Is(err, fsapi.Access) { // an unreadable file is still listed
			return err
		}
	}
	for _, n := range a.names {
		l := findLive(a.live, n)
		if a.all && l != nil && l.all {
			continue
		}
		ok, err := false, error(nil)
		if l != nil {
			ok, err = q.writeLiveProp(f, p, l, false)
		} else {
			var e *element
			if e, err = getDeadProp(q.ctx, p, n); e != nil {
				f.tree(e, map[string]string{"D": davNS})
				ok = true
			}
		}
		if err != nil && !errors.Is(err, fsapi.Access) {
			return err
		}
		if !ok {
			m.tree(&element{name: n}, nil)
		}
	}
	return nil
}

// writeLiveProp writes the live property l, and reports whether p has it.
func (q *request) writeLiveProp(x *writer, p *resource, l *liveProp, justName bool) (bool, error) {
	var b bytes.Buffer
	ok, err := l.write(q, &writer{w: &b}, p)
	if !ok || err != nil {
		return false, err
	}
	start, end := "<D:"+l.name.local+">", "</D:"+l.name.local+">"
	if l.name.space != davNS {
		start, end = "<"+l.name.local+` xmlns="`+l.name.space+`">`, "</"+l.name.local+">"
	}
	x.raw(start)
	if !justName {
		x.raw(b.String())
	}
	x.raw(end)
	return true, nil
}

// propstat writes a propstat element. props is encoded XML, and cond an optional precondition code.
func (x *writer) propstat(props string, status int, cond string) {
	x.raw("<D:propstat><D:prop>" + props + "</D:prop>")
	x.status(status)
	if cond != "" {
		x.raw("<D:error><D:" + cond + "/></D:error>")
	}
	x.raw("</D:propstat>")
}
