package client

import (
	"context"
	"io"
	"net/http"

	"github.com/strakefs/strake/internal/core/apiv1"
)

// These functions call the routes that package apiv1 declares, so the compiler checks the types of the request and the
// response. Each wraps an untyped function that takes a literal path, which tests use to pin the released routes.

// Invoke sends req and returns the decoded response. An error from the server keeps its fsapi.Kind.
func Invoke[Req, Resp any](ctx context.Context, c *Client, route apiv1.JSON[Req, Resp], req Req) (Resp, error) {
	return Call[Resp](ctx, c, route.Method, route.Path, req)
}

// InvokeAt is Invoke for a route that has the path of a file in its URL and transfers no content.
func InvokeAt[Req, Resp any](ctx context.Context, c *Client, route apiv1.HTTP[Req, Resp], file string, req Req) (Resp, error) {
	return Call[Resp](ctx, c, route.Method, FilePath(route.Root(), file), req)
}

// Stream sends req and calls fn with each event of the response, as Follow describes.
func Stream[Req, Event any](ctx context.Context, c *Client, route apiv1.Stream[Req, Event], req Req, fn func(Event) error) error {
	return Follow(ctx, c, route.Method, route.Path, req, fn)
}

// Download copies the response of a GET route to w. A truncated response is an error.
func Download[Req any](ctx context.Context, c *Client, route apiv1.Raw[Req], req Req, w io.Writer) error {
	return c.Download(ctx, route.Path, req, w)
}

// Send makes a request with req as its query, as Client.Do describes. file is "" for a route that names no file.
func Send[Req, Resp any](ctx context.Context, c *Client, route apiv1.HTTP[Req, Resp], file string, req Req,
	header http.Header, body io.Reader,
) (*http.Response, error) {
	path := route.Path
	if root := route.Root(); root != path {
		path = FilePath(root, file)
	}
	return c.Do(ctx, route.Method, path, query(req), header, body)
}
