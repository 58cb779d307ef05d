package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"reflect"
	"strings"

	"github.com/strakefs/strake/internal/door/httpdoor"
)

// decodeXML unmarshals a client's document into the struct that v points to.
//
// Package xml skips elements that v has no field for, and keeps only the last of repeated ones. Either could
// drop a lock or a filter, so decodeXML returns NotImplemented for the former and MalformedXML for the latter.
// To accept an element without using it, declare a field for it.
func decodeXML(ctx context.Context, text []byte, v any) error {
	err := httpdoor.ParseXML(ctx, text, maxXMLNodes, func() error {
		if err := xml.Unmarshal(text, v); err != nil {
			return err
		}
		d := xml.NewDecoder(bytes.NewReader(text))
		for {
			token, err := d.Token()
			if err != nil {
				return err
			}
			if root, ok := token.(xml.StartElement); ok {
				return xmlSchemas{}.of(reflect.TypeOf(v)).check(d, root.Name.Local)
			}
		}
	})
	if _, own := errors.AsType[*apiError](err); err == nil || own {
		return err
	}
	return errMalformedXML("%v", err)
}

// errMalformedXML returns AWS's message for an invalid document, followed by the cause.
func errMalformedXML(format string, args ...any) error {
	const message = "The XML you provided was not well-formed or did not validate against our published schema: "
	return apiErrorf("MalformedXML", message+format, args...)
}

// xmlSchema lists the child elements that a Go type decodes, by name or as anyChild.
type xmlSchema map[string]xmlChild

const anyChild = "*"

type xmlChild struct {
	schema   xmlSchema
	repeated bool
}

// xmlSchemas holds the schemas that have been derived, because a type may contain itself.
type xmlSchemas map[reflect.Type]xmlSchema

// of derives the schema of t from its fields and their xml tags.
func (known xmlSchemas) of(t reflect.Type) xmlSchema {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || known[t] != nil {
		return known[t]
	}
	schema := xmlSchema{}
	known[t] = schema
	for _, f := range reflect.VisibleFields(t) {
		name, option, _ := strings.Cut(f.Tag.Get("xml"), ",")
		if f.Anonymous || !f.IsExported() || f.Name == "XMLName" || option == "chardata" || strings.HasPrefix(option, "attr") {
			continue
		}
		if option == "any" {
			name = anyChild
		}
		child := xmlChild{known.of(f.Type), f.Type.Kind() == reflect.Slice}
		if outer, inner, nested := strings.Cut(name, ">"); nested {
			name, child = outer, xmlChild{schema: xmlSchema{inner: child}}
		}
		schema[cmp.Or(name, f.Name)] = child
	}
	return schema
}

// check reads the rest of the element parent, whose start tag d has just returned.
func (s xmlSchema) check(d *xml.Decoder, parent string) error {
	seen := map[string]bool{}
	for {
		token, err := d.Token()
		if _, end := token.(xml.EndElement); end || err != nil {
			return err
		}
		start, ok := token.(xml.StartElement)
		if !ok {
			continue
		}
		name := start.Name.Local
		child, known := s[name]
		if !known {
			child, known = s[anyChild]
		}
		switch {
		case !known:
			err = refuseIfSet(d, &start, parent)
		case seen[name] && !child.repeated:
			err = errMalformedXML("give %s only once in %s", name, parent)
		default:
			seen[name] = true
			err = child.schema.check(d, name)
		}
		if err != nil {
			return err
		}
	}
}

// refuseIfSet reads an unknown element. It accepts one that is empty or false, as clients send for unused features.
func refuseIfSet(d *xml.Decoder, start *xml.StartElement, parent string) error {
	var element struct {
		Content string `xml:",innerxml"`
	}
	if err := d.DecodeElement(&element, start); err != nil {
		return err
	}
	if text := strings.TrimSpace(element.Content); text != "" && text != "false" {
		return apiErrorf("NotImplemented", "Strake does not implement %s in %s: leave it out", start.Name.Local, parent)
	}
	return nil
}
