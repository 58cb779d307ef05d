// Package provider implements object.Store on top of API, the thin request layer that each provider supplies.
//
// It owns: the logic that all providers share, namely key prefixes, retries (including those of conditional
// writes), multipart and buffered uploads, batch deletion, pagination, rate limiting, request counts, the
// verification of responses, the renewal of credentials and shutdown. It must not know any particular provider.
//
// Locks: Store.mu is never held during a request. writer.mu is held throughout each call of a writer, including
// its waits for an upload slot or for memory. Store.mu and Memory.mu are taken after writer.mu, and are not
// held while waiting.
//
// Goroutines: one for each part in flight, at most Options.Parallel per Store. Commit, Abort and Close wait for
// them. Credentials starts one for each renewal.
package provider

import (
	"context"
	"io"
	"net/url"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// API sends requests to one bucket of a provider. It is safe for concurrent use. Each method makes one attempt
// and returns the error kinds of object.Store; Store adds the names of the store and the key. Keys include the
// store's prefix. HTTP requests must be sent through NewClient, and other bodies through PaceBody.
type API interface {
	// Traits returns the bucket's fixed properties. It does no I/O.
	Traits() Traits
	// Get streams up to n bytes of an object from offset off; n is positive. The body is readable until ctx
	// ends, and the caller closes it. It is nil if off is at or beyond the end of the object.
	Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error)
	// Head returns an object's attributes and the mark that it was written with, or "" if it has none.
	Head(ctx context.Context, key string) (object.Object, Mark, error)
	// Put writes a whole object.
	Put(ctx context.Context, key string, body *io.SectionReader, o PutOptions) (object.Version, error)
	// Delete removes at most Traits.DeleteBatch keys, and ignores missing ones. If it returns ErrOneByOne,
	// the keys must be deleted singly.
	Delete(ctx context.Context, keys []string) error
	// List returns one page of objects, in byte order or in the order of a directory walk. It starts at the
	// first key after `after`, or earlier if the provider cannot start there. token is Next of the previous
	// page, or empty for the first page.
	List(ctx context.Context, prefix, after, token string) (Page, error)
	// Begin starts a multipart upload, which is invisible until it is completed.
	Begin(ctx context.Context, key string, o PutOptions) (Upload, error)
	// Close releases connections.
	Close() error
}

// Upload is a multipart upload in progress.
type Upload interface {
	// Part sends part n, counted from 0. Sending a part again replaces it. Calls may be concurrent unless
	// Traits.Serial is set. Only the last part is smaller than PutOptions.PartSize, and its body then stays
	// readable until Complete or Abort returns.
	Part(ctx context.Context, n int, body *io.SectionReader) error
	// Complete assembles the object from the first n parts, under the condition given to Begin. It returns
	// fsapi.NotExist for an unknown upload, which an earlier attempt may have completed.
	Complete(ctx context.Context, n int) (object.Version, error)
	// Abort discards the upload and its parts.
	Abort(ctx context.Context) error
}

// ErrOneByOne is returned by API.Delete if the service turns out not to support batch deletion.
var ErrOneByOne = fsapi.Errorf(fsapi.NotSupported, "the provider deletes one object at a time")

// UnknownSize is the Size of a listed object whose size the listing omits.
const UnknownSize = -1

// Page is one page of a listing. An object's Size may be UnknownSize, and its Modified time zero.
type Page struct {
	Objects []object.Object
	Next    string // token of the next page; empty: this is the last
}

// Mark is a random ID of a write, stored in the object's metadata. After an attempt with an unknown outcome, it
// lets the writer recognize its own object. It has 32 lower-case hexadecimal digits.
type Mark string

// PutOptions are the parameters of a write.
type PutOptions struct {
	Cond object.Condition
	Mark Mark
	// Class is the storage class of this object; empty: the bucket's default.
	Class string
	// PartSize is the size in bytes of each part but the last. API.Put does not need it.
	PartSize int64
}

// Traits holds the fixed properties of an API.
type Traits struct {
	Kind  string // object.Info.Kind
	URL   string // of the bucket, without prefix, settings and secrets
	Query string // settings of the bucket, from "?" on, without secrets
	Class string // object.Info.Class
	// DeleteBatch is the number of keys Delete takes in one request.
	DeleteBatch int
	// MinPart is the minimum size in bytes of each part but the last. MaxParts is the maximum number of parts.
	MinPart  int64
	MaxParts int
	// PartAlign, if not 0, is the size in bytes of which each part but the last must be a multiple.
	PartAlign int64
	// MaxSinglePut is the size in bytes up to which one request is preferred to a multipart upload, although
	// the object must then be buffered completely. It is 0 if parts cost nothing.
	MaxSinglePut int64
	// Serial requires parts to be sent one at a time and in order. Only the latest part may be retried.
	Serial bool
	// FreeParts is set if the provider does not bill parts as requests.
	FreeParts bool
}

// Query formats settings for Traits.Query, omitting empty values. They must contain no secret.
func Query(settings map[string]string) string {
	v := url.Values{}
	for name, value := range settings {
		if value != "" {
			v.Set(name, value)
		}
	}
	if len(v) == 0 {
		return ""
	}
	return "?" + v.Encode()
}
