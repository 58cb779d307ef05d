package webdav

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// status writes a status element of a multistatus response.
func (x *writer) status(code int) {
	x.element("status", "HTTP/1.1 "+strconv.Itoa(code)+" "+http.StatusText(code))
}

// patch is one property that is to be set or removed.
type patch struct {
	name  name
	value *element // nil: remove it
	lang  string
	err   error
}

// proppatch handles PROPPATCH. If one instruction fails, it rolls back the earlier ones. The instructions are
// not one transaction, so other clients can observe the steps.
func (q *request) proppatch() error {
	p, err := q.existingTarget(true)
	if err != nil {
		return err
	}
	if err := q.may(p, access.PutObject); err != nil {
		return err
	}
	if err := q.checkPreconditions(p); err != nil {
		return err
	}
	if err := q.checkLocks(p, scopeSelf); err != nil {
		return err
	}
	patches, err := q.parsePropertyUpdate()
	if err != nil {
		return err
	}
	failed := q.apply(p, patches)
	if err := p.fs.SyncDir(q.ctx, cred, cmp.Or(p.dir.Ino, p.attr.Ino)); err != nil { // the root has no parent
		return err
	}
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(http.StatusMultiStatus)
	x := &writer{w: q.w}
	x.raw(xmlHead + `<D:multistatus xmlns:D="DAV:"><D:response>`)
	x.element("href", p.responseHref())
	for i := range patches {
		code, cond := http.StatusOK, ""
		if patches[i].err != nil {
			code = status(patches[i].err)
			if f, ok := errors.AsType[*statusError](patches[i].err); ok {
				cond = f.cond
			}
		} else if failed {
			code = http.StatusFailedDependency
		}
		var props strings.Builder
		(&writer{w: &props}).tree(&element{name: patches[i].name}, nil)
		x.propstat(props.String(), code, cond)
	}
	if i := slices.IndexFunc(patches, func(p patch) bool { return p.err != nil }); i >= 0 {
		x.element("responsedescription", errorText(patches[i].err))
	}
	x.raw("</D:response></D:multistatus>")
	return abortResponse(x.err)
}

// parsePropertyUpdate returns the set and remove instructions of the request body in document order.
func (q *request) parsePropertyUpdate() (list []patch, err error) {
	body, err := q.body()
	if err != nil {
		return nil, err
	}
	if body == nil || body.name != (name{davNS, "propertyupdate"}) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the body is not a propertyupdate")
	}
	for _, e := range body.elements() {
		set := e.name == name{davNS, "set"}
		if !set && e.name != (name{davNS, "remove"}) {
			continue
		}
		for _, prop := range e.elements() {
			if prop.name != (name{davNS, "prop"}) {
				continue
			}
			for _, v := range prop.elements() {
				p := patch{name: v.name, lang: language(body, e, prop)}
				if set {
					p.value = v
				}
				list = append(list, p)
			}
		}
	}
	if len(list) == 0 || len(list) > maxProps {
		return nil, fsapi.Errorf(fsapi.Invalid, "the propertyupdate has %d properties: want 1 to %d", len(list), maxProps)
	}
	return list, nil
}

// language returns the xml:lang in scope within the given elements, which are listed outermost first.
func language(around ...*element) (lang string) {
	for _, e := range around {
		for _, a := range e.attrs {
			if a.prefix == "xml" && a.local == "lang" {
				lang = a.value
			}
		}
	}
	return lang
}

// apply applies the patches in order. At the first failure it records the error in that patch, and undoes the
// earlier ones.
func (q *request) apply(p *resource, patches []patch) (failed bool) {
	var undo []func() error
	for i := range patches {
		back, err := q.applyOne(p, &patches[i])
		if err == nil {
			undo = append(undo, back)
			continue
		}
		patches[i].err = err
		for _, back := range slices.Backward(undo) {
			if err := back(); err != nil {
				q.d.o.Log.Warn("webdav: a property could not be taken back", "path", p.path, "err", err)
			}
		}
		return true
	}
	return false
}

// applyOne applies one patch and returns a function that undoes it, even after the request is cancelled.
func (q *request) applyOne(p *resource, c *patch) (undo func() error, err error) {
	ctx := context.WithoutCancel(q.ctx)
	l := findLive(liveProps(), c.name)
	if l != nil {
		return q.changeLive(ctx, p, c, l)
	}
	if c.name.space == davNS {
		return nil, protected(c)
	}
	attr := xattrName(c.name)
	old, err := p.fs.Getxattr(q.ctx, cred, p.attr.Ino, attr)
	existed := err == nil
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return nil, err
	}
	undo = func() error {
		if existed {
			return p.fs.Setxattr(ctx, cred, p.attr.Ino, attr, old, 0)
		}
		if err := p.fs.Removexattr(ctx, cred, p.attr.Ino, attr); !errors.Is(err, fsapi.NoAttr) {
			return err
		}
		return nil
	}
	if c.value == nil {
		if existed { // removing an unset property is not an error (RFC 4918, 14.23)
			err = p.fs.Removexattr(q.ctx, cred, p.attr.Ino, attr)
		} else {
			err = nil
		}
		return undo, err
	}
	value, err := toXattr(c.value, c.lang)
	if err == nil {
		err = p.fs.Setxattr(q.ctx, cred, p.attr.Ino, attr, value, 0)
	}
	if k := fsapi.KindOf(err); k == fsapi.TooBig || k == fsapi.Range || k == fsapi.NoSpace {
		err = refuse(http.StatusInsufficientStorage,
			"there is no room for the property %s: one has at most %d bytes, and the names of all together at most %d",
			c.name.local, fsapi.MaxXattr, fsapi.MaxXattrList)
	}
	return undo, err
}

func protected(c *patch) error {
	err := fsapi.Errorf(fsapi.NotPermitted, "%s is set by Strake", c.name.local)
	return &statusError{status: http.StatusForbidden, cond: "cannot-modify-protected-property", err: err}
}

func (q *request) changeLive(ctx context.Context, p *resource, c *patch, l *liveProp) (undo func() error, err error) {
	var set vfs.SetAttr
	switch {
	case c.value == nil:
		return nil, protected(c)
	case c.name == name{apacheNS, "executable"}:
		set, err = executable(ctx, p, c.value.text())
	case l.set == nil:
		return nil, protected(c)
	default:
		set, err = l.set(c.value.text())
	}
	if err != nil {
		return nil, err
	}
	back := vfs.SetAttr{}
	old := p.attr
	if set.Mode != nil {
		back.Mode = &old.Mode
	}
	if set.Mtime != nil {
		back.Mtime = &old.Mtime
	}
	if set.Atime != nil {
		back.Atime = &old.Atime
	}
	_, err = p.fs.Setattr(q.ctx, cred, p.attr.Ino, set)
	return func() error {
		_, err := p.fs.Setattr(ctx, cred, p.attr.Ino, back)
		return err
	}, err
}
