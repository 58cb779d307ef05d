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

// asked is what a PROPFIND wants to know.
type asked struct {
	names   []name // besides those of all; or only these
	all     bool   // the properties of allprop
	justThe bool   // names of all properties, without their values
	lives   []live
}

func (q *request) asked() (*asked, error) {
	a := &asked{lives: lives()}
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
			a.justThe = true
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

// propfind answers while it reads, so that a large directory takes no memory.
func (q *request) propfind() error {
	p, err := q.existing(true)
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
			return &refusal{status: http.StatusForbidden, cond: "propfind-finite-depth", err: fsapi.NotPermitted}
		}
		depth = "0"
	default:
		return fsapi.Errorf(fsapi.Invalid, "Depth is 0, 1 or infinity, and not %q", depth)
	}
	if err := q.checkIf(); err != nil {
		return err
	}
	a, err := q.asked()
	if err != nil {
		return err
	}
	if depth == "1" && p.isDir() {
		if err := readable(q.ctx, p.fs, p.attr.Ino); err != nil {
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
	return cut(errors.Join(err, x.err, out.Flush()))
}

// list describes what is in a directory.
func (q *request) list(x *writer, dir *place, a *asked) error {
	return httpdoor.EachEntry(q.ctx, dir.fs, cred, dir.attr.Ino, func(e *fsapi.Dirent) error {
		if x.err != nil || httpdoor.OfS3(e.Name) {
			return x.err
		}
		m := dir.member(e)
		switch e.Type {
		case fsapi.TypeRegular, fsapi.TypeDirectory:
		case fsapi.TypeSymlink:
			if !q.follow(m) {
				return nil
			}
		default: // nothing that could be read here
			return nil
		}
		err := q.describe(x, m, a)
		if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access) { // it went meanwhile
			return nil
		}
		return err
	})
}

// follow makes of a symlink in a list what it leads to. False: it leads to nothing that the
// caller may see.
func (q *request) follow(m *place) bool {
	to := &place{fs: m.fs}
	if err := q.walk(to, splitPath(m.path), true); err != nil {
		return false
	}
	if to.attr.Type != fsapi.TypeRegular && to.attr.Type != fsapi.TypeDirectory || m.fs.MayDescribe(q.ctx, to.path, to.isDir()) != nil {
		return false
	}
	m.path, m.attr = to.path, to.attr
	return true
}

// describe writes the response of one place. It writes nothing where there is an error.
func (q *request) describe(x *writer, p *place, a *asked) error {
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

func describeOnce(q *request, x *writer, p *place, a *asked) error {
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
	href := cmp.Or(p.shown(), "/")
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

// properties writes those that there are to f and the names of the others to m.
func (q *request) properties(f, m *writer, p *place, a *asked) error {
	for i := range a.lives {
		l := &a.lives[i]
		if a.justThe || a.all && l.all {
			if _, err := q.value(f, p, l, a.justThe); err != nil {
				return err
			}
		}
	}
	if a.all || a.justThe {
		err := deads(q.ctx, p, func(e *element) {
			if a.justThe {
				e = &element{name: e.name}
			}
			f.tree(e, map[string]string{"D": davNS})
		})
		if err != nil && !errors.Is(err, fsapi.Access) { // who may not read a file sees that it is there
			return err
		}
	}
	for _, n := range a.names {
		l := findLive(a.lives, n)
		if a.all && l != nil && l.all {
			continue
		}
		ok, err := false, error(nil)
		if l != nil {
			ok, err = q.value(f, p, l, false)
		} else {
			var e *element
			if e, err = dead(q.ctx, p, n); e != nil {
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

// value writes a live property, if the place has it.
func (q *request) value(x *writer, p *place, l *live, justName bool) (bool, error) {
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

// propstat writes properties that have one status.
func (x *writer) propstat(props string, status int, cond string) {
	x.raw("<D:propstat><D:prop>" + props + "</D:prop>")
	x.status(status)
	if cond != "" {
		x.raw("<D:error><D:" + cond + "/></D:error>")
	}
	x.raw("</D:propstat>")
}
