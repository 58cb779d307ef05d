//go:build linux

package model

import (
	"fmt"
	"maps"
)

// xattrNames are the extended attributes that stories set.
var xattrNames = []string{"user.colour", "user.note"}

// attributes are a file's mode and extended attributes. The zero value matches anything: the model uses it where the
// manual promises nothing, and a door for what its protocol lacks.
type attributes struct {
	mode   uint32
	xattrs map[string]string // "" means that the attribute is not set; the map is replaced, never changed in place
}

// defaultAttributes returns those of a new file.
func defaultAttributes() attributes {
	a := attributes{mode: 0o644}
	for _, name := range xattrNames {
		a = a.withXattr(name, "")
	}
	return a
}

func (a attributes) withXattr(name, value string) attributes {
	xattrs := map[string]string{}
	maps.Copy(xattrs, a.xattrs)
	xattrs[name] = value
	return attributes{a.mode, xattrs}
}

// attributesAfterPut returns the attributes of an upload that replaces old, which may be nil.
func attributesAfterPut(door string, old *file) attributes {
	switch {
	case old == nil:
		return defaultAttributes()
	case door == "rest" || door == "s3":
		return old.attributes
	case door == "webdav":
		return attributes{mode: old.mode}
	}
	return attributes{}
}

// attributesOfCopy returns the attributes of a new copy of source.
func attributesOfCopy(door string, source *file) attributes {
	switch door {
	case "rest", "cli":
		return source.attributes
	case "webdav":
		return attributes{mode: source.mode}
	}
	return defaultAttributes()
}

// compareAttributes checks the attributes that both the door and the model know.
func compareAttributes(d door, via, p string, want attributes) error {
	reader, ok := d.(attributeReader)
	if !ok || want.mode == 0 && want.xattrs == nil {
		return nil
	}
	got, err := reader.attributes(p)
	if err != nil {
		return violated("unreadable", "%s cannot read the attributes of %s: %v", via, p, err)
	}
	if want.mode != 0 && got.mode != want.mode {
		return violated("mode", "through %s, %s has mode %o, want %o", via, p, got.mode, want.mode)
	}
	for name, value := range want.xattrs {
		if got.xattrs != nil && got.xattrs[name] != value {
			return violated("xattr", "through %s, %s has %s=%q, want %q", via, p, name, got.xattrs[name], value)
		}
	}
	return nil
}

// modes are what chmod chooses from, by s.n.
var modes = []uint32{0o600, 0o640, 0o755, 0o666}

func chmod(w *world, s step) error {
	if !w.ordinary(s.path) {
		return errSkip
	}
	mode := modes[s.n%len(modes)]
	return w.change(s, change{
		do:        func() error { return w.doors[s.door].(chmodder).chmod(s.path, mode) },
		apply:     func() { w.files[s.path].mode = mode },
		protected: []string{s.path}, target: s.path,
	})
}

func setXattr(w *world, s step) error { return changeXattr(w, s, fmt.Sprint("value ", s.salt)) }

func removeXattr(w *world, s step) error {
	if f := w.files[s.path]; f == nil || f.xattrs[s.name] == "" {
		return errSkip
	}
	return changeXattr(w, s, "")
}

func changeXattr(w *world, s step, value string) error {
	if !w.ordinary(s.path) {
		return errSkip
	}
	f := w.files[s.path]
	return w.change(s, change{
		do:        func() error { return w.doors[s.door].(xattrSetter).setXattr(s.path, s.name, value) },
		apply:     func() { f.attributes = f.withXattr(s.name, value) },
		protected: []string{s.path}, target: s.path,
	})
}
