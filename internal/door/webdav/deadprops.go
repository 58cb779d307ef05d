package webdav

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// deadPrefix starts the names of the extended attributes that store dead properties. In RFC 4918, a dead
// property is one that clients set and the server stores without interpreting it.
const deadPrefix = "user.dav."

// xattrName returns the name of the extended attribute that stores the dead property n.
func xattrName(n name) string {
	clark := "{" + n.space + "}" + n.local
	if len(deadPrefix)+len(clark) > fsapi.MaxXattrName || strings.Contains(clark, "\x00") {
		sum := sha256.Sum256([]byte(clark))
		return deadPrefix + "#" + hex.EncodeToString(sum[:])
	}
	return deadPrefix + clark
}

// fromXattr decodes a dead property, or returns nil if the attribute is not one. The attribute may have been
// set through another door, so a value that is not the property's XML element is treated as its text.
func fromXattr(attr string, value []byte) *element {
	clark, ok := strings.CutPrefix(attr, deadPrefix)
	if !ok {
		return nil
	}
	if e, err := parseXML(value); err == nil && xattrName(e.name) == attr {
		return e
	}
	end := strings.LastIndexByte(clark, '}')
	if !strings.HasPrefix(clark, "{") || end < 0 || !isXMLName(clark[end+1:]) {
		return nil
	}
	e := &element{nodes: []node{{text: string(value)}}}
	e.name = name{clark[1:end], clark[end+1:]}
	return e
}

// isXMLName reports whether the untrusted string s is a valid element name without a prefix.
func isXMLName(s string) bool {
	e, err := parseXML([]byte("<" + s + "/>"))
	return err == nil && e.local == s && len(e.attrs) == 0
}

// getDeadProp returns the dead property n of p, or nil if it is not set.
func getDeadProp(ctx context.Context, p *resource, n name) (*element, error) {
	attr := xattrName(n)
	v, err := p.fs.Getxattr(ctx, cred, p.attr.Ino, attr)
	if errors.Is(err, fsapi.NoAttr) || errors.Is(err, fsapi.NotSupported) {
		return nil, nil // an unset property is not an error
	}
	if err != nil {
		return nil, err
	}
	return fromXattr(attr, v), nil
}

// eachDeadProp calls fn for each dead property of p.
func eachDeadProp(ctx context.Context, p *resource, fn func(e *element)) error {
	list, err := p.fs.Listxattr(ctx, cred, p.attr.Ino)
	if err != nil {
		return err
	}
	for _, attr := range list {
		if !strings.HasPrefix(attr, deadPrefix) {
			continue
		}
		v, err := p.fs.Getxattr(ctx, cred, p.attr.Ino, attr)
		if errors.Is(err, fsapi.NoAttr) { // removed meanwhile
			continue
		}
		if err != nil {
			return err
		}
		if e := fromXattr(attr, v); e != nil {
			fn(e)
		}
	}
	return nil
}

// toXattr encodes a dead property as a self-contained XML element: it declares every namespace that it uses,
// and carries lang, the inherited xml:lang, unless it has its own.
func toXattr(e *element, lang string) ([]byte, error) {
	has := false
	for _, a := range e.attrs {
		has = has || a.prefix == "xml" && a.local == "lang"
	}
	if !has && lang != "" {
		c := *e
		c.attrs = append([]attribute{{name: name{xmlNS, "lang"}, prefix: "xml", value: lang}}, e.attrs...)
		e = &c
	}
	var b strings.Builder
	x := &writer{w: &b}
	x.tree(e, nil)
	if b.Len() > fsapi.MaxXattr {
		return nil, refuse(http.StatusInsufficientStorage, "the property %s has %d bytes, and %d are the most", e.local, b.Len(), fsapi.MaxXattr)
	}
	return []byte(b.String()), x.err
}
