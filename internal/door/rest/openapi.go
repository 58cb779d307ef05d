package rest

import (
	"cmp"
	"encoding/json"
	"net/http"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// serveOpenAPI serves an OpenAPI 3.1 document made from the table of endpoints.
func (d *Door) serveOpenAPI(w http.ResponseWriter, _ *http.Request, _ api.Empty) error {
	return writeJSON(w, http.StatusOK, Document(d.table, d.o.Version))
}

type object = map[string]any

var pathParam = regexp.MustCompile(`\{([a-z]+)(\.\.\.)?\}`)

// Document returns the OpenAPI document for a table of endpoints.
func Document(table []Endpoint, version string) map[string]any {
	s := schemaSet{defs: object{}}
	paths := map[string]object{}
	for i := range table {
		e := &table[i]
		if e.undocumented {
			continue
		}
		p := pathParam.ReplaceAllString(e.Path, "{$1}")
		if paths[p] == nil {
			paths[p] = object{}
		}
		paths[p][strings.ToLower(e.Method)] = operationObject(e, &s)
	}
	return object{
		"openapi": "3.1.0",
		"info":    object{"title": "Strake", "version": version, "license": object{"name": "Apache-2.0", "identifier": "Apache-2.0"}},
		"paths":   paths,
		"components": object{
			"schemas":         s.defs,
			"securitySchemes": object{"bearer": object{"type": "http", "scheme": "bearer"}},
		},
	}
}

func operationObject(e *Endpoint, s *schemaSet) object {
	op := object{
		"summary":     e.Summary,
		"operationId": operationID(e),
	}
	responses := object{"default": object{"description": "An error.", "content": jsonContent(s.ref(reflect.TypeFor[api.Error]()), false)}}
	op["responses"] = responses
	statuses := e.http.statuses
	if statuses == nil {
		statuses = []int{http.StatusOK}
	}
	for _, status := range statuses {
		responses[strconv.Itoa(status)] = responseObject(e, status, s)
	}
	if e.Role > RoleNone {
		op["security"] = []object{{"bearer": []string{}}}
	}
	var params []object
	for _, m := range pathParam.FindAllStringSubmatch(e.Path, -1) {
		params = append(params, object{"name": m[1], "in": "path", "required": true, "schema": object{"type": "string"}})
	}
	inQuery := e.http.custom || takesQuery(e.Method)
	for i := range e.Req.NumField() {
		if f := e.Req.Field(i); inQuery {
			p := object{"name": jsonName(f), "in": "query", "schema": s.schemaOf(f.Type)}
			if text := f.Tag.Get("doc"); text != "" {
				p["description"] = text
			}
			if f.Tag.Get("need") != "" {
				p["required"] = true
			}
			params = append(params, p)
		}
	}
	for _, name := range e.http.headers {
		params = append(params, object{"name": name, "in": "header", "schema": object{"type": "string"}})
	}
	if len(params) > 0 {
		op["parameters"] = params
	}
	switch {
	case e.http.body != "":
		op["requestBody"] = object{"content": bytesContent(e.http.body)}
	case !inQuery && e.Req.NumField() > 0:
		op["requestBody"] = object{"content": jsonContent(s.ref(e.Req), false)}
	}
	return op
}

func operationID(e *Endpoint) string {
	id := strings.ToLower(e.Method)
	for _, part := range strings.Split(pathParam.ReplaceAllString(e.Path, ""), "/") {
		if part = strings.NewReplacer(".", "", "-", "").Replace(part); part != "" && part != "v1" {
			id += strings.ToUpper(part[:1]) + part[1:]
		}
	}
	return id
}

// statusDescriptions describes the success statuses other than 200.
var statusDescriptions = map[int]string{
	http.StatusCreated:        "There was none, and it was made.",
	http.StatusNoContent:      "Done. There is no body.",
	http.StatusPartialContent: "The parts that Range names.",
	http.StatusNotModified:    "It is as the condition says. There is no body.",
}

func responseObject(e *Endpoint, status int, s *schemaSet) object {
	r := object{"description": cmp.Or(statusDescriptions[status], "Done.")}
	switch {
	case status == http.StatusNoContent || status == http.StatusNotModified:
	case e.Raw:
		r["content"] = bytesContent(bytesType)
	case e.http.response != "" && e.Resp != emptyType:
		// Clients made from the documents of earlier versions know the data as JSON only.
		r["content"] = object{e.http.response: object{"schema": s.ref(e.Resp)}, jsonType: object{"schema": s.ref(e.Resp)}}
	case e.http.response == jsonType:
		r["content"] = jsonContent(object{"type": "object"}, false)
	case e.http.response != "":
		r["content"] = bytesContent(e.http.response)
	case e.Resp != emptyType:
		r["content"] = jsonContent(s.ref(e.Resp), e.Stream)
	}
	return r
}

// bytesContent describes an unstructured body of a media type.
func bytesContent(media string) object {
	schema := object{"type": "string"}
	if media != textType {
		schema["format"] = "binary"
	}
	return object{media: object{"schema": schema}}
}

func jsonContent(schema object, stream bool) object {
	if stream {
		return object{"application/x-ndjson": object{"schema": schema}}
	}
	return object{jsonType: object{"schema": schema}}
}

// schemaSet collects JSON Schemas of Go types by name.
type schemaSet struct{ defs object }

func (s *schemaSet) ref(t reflect.Type) object {
	if t.Name() == "" { // a component must have a name
		return s.structSchema(t)
	}
	if _, ok := s.defs[t.Name()]; !ok {
		s.defs[t.Name()] = nil // ends the recursion of a recursive type
		s.defs[t.Name()] = s.structSchema(t)
	}
	return object{"$ref": "#/components/schemas/" + t.Name()}
}

func (s *schemaSet) structSchema(t reflect.Type) object {
	props, required := object{}, []string{}
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous { // its promoted fields are listed separately, as in JSON
			continue
		}
		props[jsonName(f)] = s.schemaOf(f.Type)
		if !strings.Contains(f.Tag.Get("json"), ",omit") {
			required = append(required, jsonName(f))
		}
	}
	return object{"type": "object", "properties": props, "required": required}
}

func (s *schemaSet) schemaOf(t reflect.Type) object {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case t == reflect.TypeFor[json.RawMessage]():
		return object{} // any value
	case t == reflect.TypeFor[[]byte]():
		return object{"type": "string", "contentEncoding": "base64"}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return s.schemaOf(t.Elem())
	case reflect.Struct:
		return s.ref(t)
	case reflect.Slice:
		return object{"type": "array", "items": s.schemaOf(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": s.schemaOf(t.Elem())}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Float32, reflect.Float64:
		return object{"type": "number"}
	case reflect.Int, reflect.Int32, reflect.Int64:
		return object{"type": "integer", "format": "int64"}
	case reflect.Uint8, reflect.Uint32, reflect.Uint64:
		return object{"type": "integer", "minimum": 0}
	default:
		return object{"type": "string"}
	}
}
