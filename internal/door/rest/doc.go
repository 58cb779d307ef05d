// Package rest serves the HTTP API under /v1: files, metadata, listings, batches, the change feed and administration.
// Package apiv1 declares the routes. One table binds them to handlers, and also yields the OpenAPI document.
//
// It owns the mapping of HTTP to vfs, and the role that each endpoint requires. Package access authorizes file operations. It must
// not know how administration is implemented (the daemon supplies those endpoints), nor meta, blob or drives.
package rest
