// Package apiv1 declares every route of the REST API once: its method, its path, its summary for the OpenAPI document,
// and the types of its request and response. Package rest binds a handler and a role to a declaration, and package
// client calls it, so the compiler checks both ends against the same types.
//
// Released routes must keep working. Tests therefore spell paths out instead of using these declarations.
package apiv1

import "strings"

// Prefix begins the path of every route except Healthz, Readyz and Metrics.
const Prefix = "/v1"

// Route is the part of a declaration that does not depend on its types.
type Route struct {
	Method  string
	Path    string // an http.ServeMux pattern; the only wildcard is a final "/{path...}"
	Summary string
}

// The kinds of routes. Req is a struct, which GET and DELETE carry in the query and other methods as a JSON body.
type (
	// JSON is a route that responds with one JSON value.
	JSON[Req, Resp any] struct{ Route }
	// Stream is a route that responds with one JSON value on each line.
	Stream[Req, Event any] struct{ Route }
	// Raw is a route that responds with bytes.
	Raw[Req any] struct{ Route }
	// HTTP is a route that uses more of HTTP: a file's path in the URL, headers, or file content as the body. PUT and
	// PATCH carry Req in the query, too. Resp is api.Empty if the response has no JSON schema.
	HTTP[Req, Resp any] struct{ Route }
)

func get(path, summary string) Route   { return Route{"GET", path, summary} }
func post(path, summary string) Route  { return Route{"POST", path, summary} }
func put(path, summary string) Route   { return Route{"PUT", path, summary} }
func patch(path, summary string) Route { return Route{"PATCH", path, summary} }
func del(path, summary string) Route   { return Route{"DELETE", path, summary} }

// Pattern returns the method and the path as an http.ServeMux pattern, such as "GET /v1/status".
func (r Route) Pattern() string { return r.Method + " " + r.Path }

// Root returns the path without its wildcard, such as "/v1/files".
func (r Route) Root() string { return strings.TrimSuffix(r.Path, "/{path...}") }
