package provider

import (
	"context"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
)

// Request describes a finished request to Options.OnRequest.
type Request struct {
	Op    string // get, head, put, delete, list, begin, part, complete, abort
	Key   string // including the store's prefix; for a batch deletion, the first key
	Bytes int64  // body bytes requested or sent
	Start time.Time
	Took  time.Duration // for a get, the time until the body began
	Err   error
}

// Ops returns all values of Request.Op.
func Ops() []string {
	return []string{"get", "head", "put", "delete", "list", "begin", "part", "complete", "abort"}
}

// observedAPI wraps an API to report each request to Options.OnRequest.
type observedAPI struct {
	API
	onRequest func(context.Context, Request)
}

func (t observedAPI) end(ctx context.Context, op, key string, n int64, start time.Time, err error) {
	t.onRequest(ctx, Request{Op: op, Key: key, Bytes: n, Start: start, Took: time.Since(start), Err: err})
}

// Get implements API.
func (t observedAPI) Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error) {
	start := time.Now()
	body, o, err := t.API.Get(ctx, key, off, n)
	t.end(ctx, "get", key, n, start, err)
	return body, o, err
}

// Head implements API.
func (t observedAPI) Head(ctx context.Context, key string) (object.Object, Mark, error) {
	start := time.Now()
	o, m, err := t.API.Head(ctx, key)
	t.end(ctx, "head", key, 0, start, err)
	return o, m, err
}

// Put implements API.
func (t observedAPI) Put(ctx context.Context, key string, body *io.SectionReader, o PutOptions) (object.Version, error) {
	start := time.Now()
	v, err := t.API.Put(ctx, key, body, o)
	t.end(ctx, "put", key, body.Size(), start, err)
	return v, err
}

// Delete implements API.
func (t observedAPI) Delete(ctx context.Context, keys []string) error {
	start := time.Now()
	err := t.API.Delete(ctx, keys)
	first := ""
	if len(keys) > 0 {
		first = keys[0]
	}
	t.end(ctx, "delete", first, 0, start, err)
	return err
}

// List implements API.
func (t observedAPI) List(ctx context.Context, prefix, after, token string) (Page, error) {
	start := time.Now()
	p, err := t.API.List(ctx, prefix, after, token)
	t.end(ctx, "list", prefix, 0, start, err)
	return p, err
}

// Begin implements API.
func (t observedAPI) Begin(ctx context.Context, key string, o PutOptions) (Upload, error) {
	start := time.Now()
	u, err := t.API.Begin(ctx, key, o)
	t.end(ctx, "begin", key, 0, start, err)
	if err != nil {
		return nil, err
	}
	return observedUpload{u, t, key}, nil
}

// observedUpload reports the requests of a multipart upload.
type observedUpload struct {
	Upload
	t   observedAPI
	key string
}

// Part implements Upload.
func (u observedUpload) Part(ctx context.Context, n int, body *io.SectionReader) error {
	start := time.Now()
	err := u.Upload.Part(ctx, n, body)
	u.t.end(ctx, "part", u.key, body.Size(), start, err)
	return err
}

// Complete implements Upload.
func (u observedUpload) Complete(ctx context.Context, n int) (object.Version, error) {
	start := time.Now()
	v, err := u.Upload.Complete(ctx, n)
	u.t.end(ctx, "complete", u.key, 0, start, err)
	return v, err
}

// Abort implements Upload.
func (u observedUpload) Abort(ctx context.Context) error {
	start := time.Now()
	err := u.Upload.Abort(ctx)
	u.t.end(ctx, "abort", u.key, 0, start, err)
	return err
}
