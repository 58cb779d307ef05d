package webdav

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// Vendor namespaces that contain live properties.
const (
	windowsNS  = "urn:schemas-microsoft-com:"
	ownCloudNS = "http://owncloud.org/ns"
	apacheNS   = "http://apache.org/dav/props/"
)

// liveProp is a live property (RFC 4918): the server derives its value from the state of the file.
type liveProp struct {
	name name
	all  bool // included in allprop
	// write writes the value, and reports whether p has the property.
	write func(q *request, x *writer, p *resource) (bool, error)
	// set translates a new value into a change of attributes. It is nil for a protected property.
	set func(value string) (vfs.SetAttr, error)
}

// liveProps returns all supported live properties.
func liveProps() []liveProp {
	return []liveProp{
		{name: name{davNS, "resourcetype"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			if p.isDir() {
				x.raw("<D:collection/>")
			}
			return true, nil
		}},
		{name: name{davNS, "displayname"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			x.text(p.name)
			return p.name != "", nil
		}},
		{name: name{davNS, "getcontentlength"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			return writeFileOnly(x, p, strconv.FormatInt(p.attr.Size, 10))
		}},
		{name: name{davNS, "getcontenttype"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			return writeFileOnly(x, p, mediaType(p.name))
		}},
		{name: name{davNS, "getetag"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			x.text(httpdoor.ETag(&p.attr))
			return true, nil
		}},
		{name: name{davNS, "creationdate"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			x.raw(api.ClampTime(p.attr.Btime).UTC().Format("2006-01-02T15:04:05Z"))
			return true, nil
		}},
		{name: name{davNS, "getlastmodified"}, all: true, write: modified, set: setModified},
		{name: name{davNS, "lastmodified"}, write: modified, set: setModified}, // rclone sets the mtime through this on ownCloud servers
		{name: name{ownCloudNS, "checksums"}, write: showSums, set: func(string) (vfs.SetAttr, error) {
			return vfs.SetAttr{}, nil // ignored: rclone resends the checksums when it sets the mtime
		}},
		{name: name{windowsNS, "Win32LastModifiedTime"}, write: modified, set: setModified},
		{name: name{windowsNS, "Win32LastAccessTime"}, write: func(_ *request, x *writer, p *resource) (bool, error) {
			x.raw(httpTime(p.attr.Atime))
			return true, nil
		}, set: func(value string) (vfs.SetAttr, error) {
			t, err := parseTime(value)
			return vfs.SetAttr{Atime: &t}, err
		}},
		{name: name{apacheNS, "executable"}, all: true, write: func(_ *request, x *writer, p *resource) (bool, error) {
			return writeFileOnly(x, p, map[bool]string{true: "T", false: "F"}[p.attr.Mode&0o100 != 0])
		}}, // changeLive sets this one, because it needs the current mode
		{name: name{davNS, "supportedlock"}, all: true, write: func(_ *request, x *writer, _ *resource) (bool, error) {
			for _, scope := range []string{"exclusive", "shared"} {
				x.raw("<D:lockentry><D:lockscope><D:" + scope + "/></D:lockscope><D:locktype><D:write/></D:locktype></D:lockentry>")
			}
			return true, nil
		}},
		{name: name{davNS, "lockdiscovery"}, all: true, write: func(q *request, x *writer, p *resource) (bool, error) {
			now := q.d.o.Clock.Now()
			for _, l := range q.d.locks.covering(p.key()) {
				x.lock(&l, l.expires.Sub(now))
			}
			return true, nil
		}},
		{name: name{davNS, "quota-available-bytes"}, write: func(q *request, x *writer, p *resource) (bool, error) {
			s, err := p.fs.Statfs(q.ctx, p.attr.Ino)
			x.raw(strconv.FormatInt(s.Avail, 10))
			return true, err
		}},
		{name: name{davNS, "quota-used-bytes"}, write: func(q *request, x *writer, p *resource) (bool, error) {
			s, err := p.fs.Statfs(q.ctx, p.attr.Ino)
			x.raw(strconv.FormatInt(s.Used, 10))
			return true, err
		}},
	}
}

func findLive(list []liveProp, n name) *liveProp {
	for i := range list {
		if list[i].name == n {
			return &list[i]
		}
	}
	return nil
}

// writeFileOnly writes the value of a property that collections do not have.
func writeFileOnly(x *writer, p *resource, value string) (bool, error) {
	if p.isDir() {
		return false, nil
	}
	x.text(value)
	return true, nil
}

func modified(_ *request, x *writer, p *resource) (bool, error) {
	x.raw(httpTime(p.attr.Mtime))
	return true, nil
}

func setModified(value string) (vfs.SetAttr, error) {
	t, err := parseTime(value)
	return vfs.SetAttr{Mtime: &t}, err
}

func httpTime(t time.Time) string { return api.ClampTime(t).UTC().Format(http.TimeFormat) }

// parseTime accepts the formats that clients send: an HTTP date, RFC 3339, or Unix seconds.
func parseTime(s string) (time.Time, error) {
	s = strings.TrimSpace(s)
	if t, err := http.ParseTime(s); err == nil {
		return t, nil
	}
	if t, err := time.Parse(time.RFC3339Nano, s); err == nil {
		return t, nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < -1e12 || n > 1e12 {
		return time.Time{}, refuse(http.StatusConflict, "%q is not a valid time, as in Mon, 21 Dec 2026 13:44:18 GMT", s)
	}
	return time.Unix(n, 0), nil
}

// executable translates a value of Apache's "executable" property into a change of mode. "T" sets the execute
// bit for each class that has the read bit.
func executable(ctx context.Context, p *resource, value string) (vfs.SetAttr, error) {
	now, err := p.fs.Getattr(ctx, p.attr.Ino)
	mode := now.Mode
	switch strings.TrimSpace(value) {
	case "T":
		mode |= mode & 0o444 >> 2
	case "F":
		mode &^= 0o111
	default:
		return vfs.SetAttr{}, refuse(http.StatusConflict, "executable is T or F")
	}
	if now.Type == fsapi.TypeDirectory {
		return vfs.SetAttr{}, refuse(http.StatusForbidden, "directories are not made executable")
	}
	return vfs.SetAttr{Mode: &mode}, err
}
