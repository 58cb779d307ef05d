package s3migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// targetBucket is a client of Strake's import API for one bucket. Safe for concurrent use.
type targetBucket struct {
	server    *endpoint
	name      string
	source    string // Run.Source, with which imported versions are labelled
	overwrite bool
}

// page returns the bucket's import state and a page of keys, each with its versions oldest first. parameter is
// "key" to look up one key, or "after" to list the keys that follow it. A missing bucket yields a
// *responseError.
func (t *targetBucket) page(ctx context.Context, parameter, key string) (p s3import.Page, err error) {
	query := url.Values{s3import.Query: {""}, "source": {t.source}}
	if key != "" {
		query.Set(parameter, key)
	}
	text, _, err := t.server.fetch(ctx, call{method: http.MethodGet, bucket: t.name, query: query})
	if err != nil {
		return p, err
	}
	if json.Unmarshal(text, &p) != nil {
		return p, fsapi.Errorf(fsapi.NotSupported, "the server at %s cannot import objects: upgrade all its nodes", t.server.base.Host)
	}
	for _, k := range p.Keys {
		slices.Reverse(k.Versions)
	}
	return p, nil
}

// lookUp returns the versions that a key has now.
func (t *targetBucket) lookUp(ctx context.Context, key string) ([]s3import.Version, error) {
	p, err := t.page(ctx, "key", key)
	if len(p.Keys) == 0 {
		return nil, err
	}
	return p.Keys[0].Versions, err
}

// targetLister iterates over the keys of a target bucket.
type targetLister struct {
	bucket  *targetBucket
	pending []s3import.Key
	after   string
	end     bool
}

// next returns the next key, or a zero Key at the end. It can be retried after an error.
func (l *targetLister) next(ctx context.Context) (s3import.Key, error) {
	if len(l.pending) == 0 && !l.end {
		p, err := l.bucket.page(ctx, "after", l.after)
		if err != nil {
			return s3import.Key{}, err
		}
		l.pending, l.end = p.Keys, !p.More
	}
	if len(l.pending) == 0 {
		return s3import.Key{}, nil
	}
	k := l.pending[0]
	l.pending, l.after = l.pending[1:], string(k.Name)
	return k, nil
}

func (t *targetBucket) putState(ctx context.Context, s s3import.State) error {
	text, err := json.Marshal(s)
	if err == nil {
		_, _, err = t.server.fetch(ctx, call{
			method: http.MethodPost, bucket: t.name, query: url.Values{s3import.Query: {""}}, document: text,
		})
	}
	return err
}

// change sends a change. For an object that is added, h has its headers, and content its bytes and the trailer.
func (t *targetBucket) change(ctx context.Context, key string, c s3import.Change, h http.Header, content io.Reader) error {
	c.Source, c.Overwrite = t.source, t.overwrite
	line, description, err := c.Encode()
	if err != nil {
		return err
	}
	req := call{
		method: http.MethodPost, bucket: t.name, key: key, query: url.Values{s3import.Query: {""}},
		header: http.Header{}, stream: bytes.NewReader(line), size: int64(len(line)),
	}
	if content != nil {
		req.header, req.stream, req.size = h, io.MultiReader(req.stream, content), req.size+c.Version.Size+s3import.TrailerSize
	}
	req.header.Set(s3import.Header, description)
	_, _, err = t.server.fetch(ctx, req)
	return err
}
