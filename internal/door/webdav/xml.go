package webdav

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

const (
	xmlType = "application/xml; charset=utf-8"
	xmlHead = `<?xml version="1.0" encoding="utf-8"?>` + "\n"
	davNS   = "DAV:"
	xmlNS   = "http://www.w3.org/XML/1998/namespace"
)

// Limits on XML request bodies.
const (
	maxBody  = 1 << 20 // bytes
	maxDepth = 100     // nesting levels
	maxNodes = 20_000  // elements and attributes
	maxBinds = 1000    // namespaces that are declared
	maxProps = 1000    // properties of a request
)

// name is the name of a property or element.
type name struct{ space, local string }

// element is an element of XML. Prefixes are kept, as text may use them (RFC 4918, 4.3).
type element struct {
	name
	prefix string
	attrs  []attribute
	nodes  []node
}

type attribute struct {
	name
	prefix, value string // a namespace declaration has the prefix xmlns, or no prefix and the name xmlns
}

// node is a child element or, if element is nil, character data.
type node struct {
	*element
	text string
}

// elements returns the child elements of e.
func (e *element) elements() (list []*element) {
	for _, n := range e.nodes {
		if n.element != nil {
			list = append(list, n.element)
		}
	}
	return list
}

// child returns the first child with the given name in the DAV: namespace, or nil.
func (e *element) child(local string) *element {
	for _, c := range e.elements() {
		if c.name == (name{davNS, local}) {
			return c
		}
	}
	return nil
}

// text returns the character data of e, without that of its descendants.
func (e *element) text() string {
	var b strings.Builder
	for _, n := range e.nodes {
		if n.element == nil {
			b.WriteString(n.text)
		}
	}
	return b.String()
}

// body parses the request body as XML. It returns nil for an empty body.
func (q *request) body() (*element, error) {
	b, err := httpdoor.ReadDocument(q.r, q.r.Body, maxBody)
	if errors.Is(err, fsapi.Busy) {
		return nil, &statusError{status: http.StatusServiceUnavailable, err: err}
	}
	if errors.Is(err, fsapi.TooBig) {
		return nil, err
	}
	if err != nil {
		return nil, httpdoor.BodyError(err)
	}
	if len(bytes.TrimSpace(b)) == 0 {
		return nil, nil // an empty body is not an error
	}
	var e *element
	err = httpdoor.ParseXML(q.ctx, b, maxNodes, func() (err error) {
		e, err = parseXML(b)
		return err
	})
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "the body is not the XML that %s takes: %v", q.r.Method, err)
	}
	return e, nil
}

// parser builds an element tree. It resolves namespaces itself, as encoding/xml accepts undeclared prefixes.
type parser struct {
	d     *xml.Decoder
	open  []*element
	bound []map[string]string // for each open element, the namespaces that it declares, by prefix
	binds int                 // namespaces that were declared
	root  *element
}

func parseXML(b []byte) (*element, error) {
	p := &parser{d: xml.NewDecoder(bytes.NewReader(b))}
	for {
		t, err := p.d.RawToken()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if err := p.token(t); err != nil {
			return nil, err
		}
	}
	if p.root == nil || len(p.open) > 0 {
		return nil, errors.New("it ends too early")
	}
	return p.root, nil
}

func (p *parser) token(t xml.Token) error {
	switch t := t.(type) {
	case xml.Directive:
		return errors.New("document types and entities are not taken")
	case xml.StartElement:
		return p.start(&t)
	case xml.EndElement:
		n := len(p.open)
		if n == 0 || p.open[n-1].prefix != t.Name.Space || p.open[n-1].local != t.Name.Local {
			return errors.New("</" + t.Name.Local + "> ends what did not begin")
		}
		p.open, p.bound = p.open[:n-1], p.bound[:n-1]
	case xml.CharData:
		if n := len(p.open); n > 0 {
			p.open[n-1].nodes = append(p.open[n-1].nodes, node{text: string(t)})
		} else if len(bytes.TrimSpace(t)) > 0 {
			return errors.New("there is text outside of the element")
		}
	}
	return nil
}

func (p *parser) start(t *xml.StartElement) error {
	if len(p.open) == maxDepth {
		return errors.New("there are too many elements within each other")
	}
	if p.root != nil && len(p.open) == 0 {
		return errors.New("there is more than one element")
	}
	e := &element{prefix: t.Name.Space}
	e.local = t.Name.Local
	binds := map[string]string{}
	for _, a := range t.Attr {
		switch {
		case a.Name.Space == "xmlns" && a.Value == "":
			return errors.New("the prefix " + a.Name.Local + " has no namespace")
		case a.Name.Space == "xmlns":
			binds[a.Name.Local] = a.Value
		case a.Name.Space == "" && a.Name.Local == "xmlns":
			binds[""] = a.Value
		}
	}
	if p.binds += len(binds); p.binds > maxBinds {
		return errors.New("there are too many namespaces")
	}
	p.bound = append(p.bound, binds)
	var err error
	if e.space, err = p.space(e.prefix); err != nil {
		return err
	}
	for _, a := range t.Attr {
		at := attribute{name: name{local: a.Name.Local}, prefix: a.Name.Space, value: a.Value}
		if at.prefix != "" && at.prefix != "xmlns" {
			if at.space, err = p.space(at.prefix); err != nil {
				return err
			}
		}
		e.attrs = append(e.attrs, at)
	}
	if n := len(p.open); n > 0 {
		p.open[n-1].nodes = append(p.open[n-1].nodes, node{element: e})
	} else {
		p.root = e
	}
	p.open = append(p.open, e)
	return nil
}

func (p *parser) space(prefix string) (string, error) {
	if prefix == "xml" {
		return xmlNS, nil
	}
	for i := len(p.bound) - 1; i >= 0; i-- {
		if s, ok := p.bound[i][prefix]; ok {
			return s, nil
		}
	}
	if prefix != "" {
		return "", errors.New("the prefix " + prefix + " has no namespace")
	}
	return "", nil
}

// writer writes XML and remembers the first error.
type writer struct {
	w   io.Writer
	err error
}

func (x *writer) raw(s string) {
	if x.err == nil {
		_, x.err = io.WriteString(x.w, s)
	}
}

func (x *writer) text(s string) {
	if x.err == nil {
		x.err = xml.EscapeText(x.w, []byte(s))
	}
}

// element writes a text element in the DAV: namespace.
func (x *writer) element(local, text string) {
	x.raw("<D:" + local + ">")
	x.text(text)
	x.raw("</D:" + local + ">")
}

// tree writes e and its descendants with their original prefixes. known maps the prefixes already in scope to
// their namespaces, and tree declares any others that it needs.
func (x *writer) tree(e *element, known map[string]string) {
	inner, own := known, false
	x.raw("<" + qualified(e.prefix, e.local))
	bind := func(prefix, space string) {
		if was, ok := inner[prefix]; prefix == "xml" || ok && was == space || !ok && prefix == "" && space == "" {
			return
		}
		if !own {
			if inner, own = maps.Clone(known), true; inner == nil {
				inner = map[string]string{}
			}
		}
		inner[prefix] = space
		if prefix == "" {
			x.attribute("xmlns", space)
		} else {
			x.attribute("xmlns:"+prefix, space)
		}
	}
	for _, a := range e.attrs {
		switch {
		case a.prefix == "xmlns":
			bind(a.local, a.value)
		case a.prefix == "" && a.local == "xmlns":
			bind("", a.value)
		}
	}
	bind(e.prefix, e.space)
	for _, a := range e.attrs {
		if a.prefix == "xmlns" || a.prefix == "" && a.local == "xmlns" {
			continue
		}
		if a.prefix != "" {
			bind(a.prefix, a.space)
		}
		x.attribute(qualified(a.prefix, a.local), a.value)
	}
	if len(e.nodes) == 0 {
		x.raw("/>")
		return
	}
	x.raw(">")
	for _, n := range e.nodes {
		if n.element != nil {
			x.tree(n.element, inner)
		} else {
			x.text(n.text)
		}
	}
	x.raw("</" + qualified(e.prefix, e.local) + ">")
}

func (x *writer) attribute(name, value string) {
	x.raw(" " + name + `="`)
	x.text(value)
	x.raw(`"`)
}

func qualified(prefix, local string) string {
	if prefix == "" {
		return local
	}
	return prefix + ":" + local
}
