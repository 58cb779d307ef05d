package s3_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/servers"
)

// These tests pin what test/buckets sees on real services, and variations of it.

func hasHeader(name string) func(*http.Request) bool {
	return func(r *http.Request) bool { return r.Header.Get(name) != "" }
}

func quoted(r *http.Request) bool   { return strings.HasPrefix(r.Header.Get("If-Match"), `"`) }
func unquoted(r *http.Request) bool { return r.Header.Get("If-Match") != "" && !quoted(r) }
func isPart(r *http.Request) bool   { return r.URL.Query().Has("partNumber") }

func failsPrecondition(w http.ResponseWriter, r *http.Request, next http.Handler) {
	servers.Answer(http.StatusPreconditionFailed, "PreconditionFailed", "")(w, r, next)
}

func ignoresConditions(w http.ResponseWriter, r *http.Request, next http.Handler) {
	r.Header.Del("If-Match")
	r.Header.Del("If-None-Match")
	next.ServeHTTP(w, r)
}

func TestProbeOfServices(t *testing.T) {
	srv := servers.S3(t)
	noIfMatch := object.Capabilities{IfAbsent: true, Parts: true}
	noParts := object.Capabilities{IfAbsent: true, IfVersion: true, PartsRefused: true}
	for name, c := range map[string]struct {
		want  object.Capabilities
		rules []servers.Rule
	}{
		"ceph": {object.Capabilities{IfAbsent: true, IfVersion: true},
			[]servers.Rule{servers.When(servers.Completes, ignoresConditions), servers.When(quoted, failsPrecondition)}},
		"garage":             {object.Capabilities{Parts: true}, []servers.Rule{ignoresConditions}},
		"ignores-unquoted":   {objecttest.All(), []servers.Rule{servers.When(unquoted, ignoresConditions)}},
		"never-matches":      {noIfMatch, []servers.Rule{servers.When(hasHeader("If-Match"), failsPrecondition)}},
		"refuses-or-ignores": {noIfMatch, []servers.Rule{servers.When(quoted, failsPrecondition), servers.When(unquoted, ignoresConditions)}},
		"parts-unsupported":  {noParts, []servers.Rule{servers.When(servers.Completes, servers.TakesNoConditions)}},
		"parts-never-absent": {noParts, []servers.Rule{servers.When(servers.Completes, failsPrecondition)}},
	} {
		t.Run(name, func(t *testing.T) {
			srv.Bucket(t, name)
			o := options(srv, name)
			o.Endpoint, o.Hold = srv.Like(t, c.rules...), provider.NewMemory(provider.DefaultHold) // as a server has
			s := opened(t, o)
			defer s.Close()
			if got, err := object.Probe(t.Context(), s); err != nil || got != c.want {
				t.Errorf("got %+v, %v; want %+v", got, err, c.want)
			}
			err := object.RequireFencing(t.Context(), s)
			if (err == nil) != c.want.IfVersion || err != nil && !strings.Contains(err.Error(), "--single-writer-lease") {
				t.Errorf("fencing: %v", err)
			}
			if keys, _ := keysOf(t, s, ""); len(keys) != 0 || srv.Uploads(t, name) != 0 {
				t.Errorf("left %q and %d uploads", keys, srv.Uploads(t, name))
			}
		})
	}
}

// TestIfMatchSpelling writes without a probe, as the keyring does, to a service that changes its spelling.
func TestIfMatchSpelling(t *testing.T) {
	var wantsQuotes atomic.Bool
	var misspelt atomic.Int64
	s := like(t, servers.S3(t), "bucket", servers.When(func(r *http.Request) bool {
		return hasHeader("If-Match")(r) && quoted(r) != wantsQuotes.Load() && misspelt.Add(1) > 0
	}, failsPrecondition))
	v, err := object.PutBytes(t.Context(), s, "x", nil, object.IfAbsent())
	if err != nil {
		t.Fatal(err)
	}
	for i := range 8 {
		wantsQuotes.Store(i >= 4)
		write, cond := object.PutBytes, object.IfVersion(v)
		if i%2 == 1 {
			write = object.PutInParts
		}
		if v, err = write(t.Context(), s, "x", random(i+1), cond); err != nil {
			t.Fatalf("write %d of the current version: %v", i, err)
		}
		if _, err := write(t.Context(), s, "x", random(100), cond); !errors.Is(err, fsapi.Precondition) {
			t.Fatalf("write %d of a stale version: %v", i, err)
		}
	}
	if n := misspelt.Load(); n != 4 {
		t.Errorf("%d misspelt requests, want one for each spelling and kind of write", n)
	}
}

// TestUnconfirmedChecksumAlgorithm uploads to services that do not repeat the algorithm of an upload.
func TestUnconfirmedChecksumAlgorithm(t *testing.T) {
	const algorithm, checksum = "X-Amz-Checksum-Algorithm", "X-Amz-Checksum-Crc32c"
	ignores := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		r.Header.Del(algorithm)
		r.Header.Del(checksum)
		next.ServeHTTP(w, r)
	}
	listsChecksums := func(r *http.Request) bool {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		return bytes.Contains(body, []byte("<Checksum"))
	}
	srv := servers.S3(t)
	for name, rules := range map[string][]servers.Rule{
		"garage": {
			servers.Header(func(h http.Header) { h.Del(algorithm) }),
			servers.When(func(r *http.Request) bool { return isPart(r) && !hasHeader(checksum)(r) }, servers.Answer(500, "InternalError", "aborted")),
		},
		"refuses-in-parts":   {servers.When(isPart, servers.TakesNoChecksums), ignores},
		"refuses-at-the-end": {servers.When(servers.Completes, servers.When(listsChecksums, servers.Answer(400, "MalformedXML", ""))), ignores},
	} {
		s := like(t, srv, name, rules...)
		if _, err := object.PutInParts(t.Context(), s, "x", random(100), object.Condition{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestCompleteWithoutETag ends an upload as Ceph RGW 16 does.
func TestCompleteWithoutETag(t *testing.T) {
	s := like(t, servers.S3(t), "bucket", servers.When(servers.Completes, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		next.ServeHTTP(httptest.NewRecorder(), r)
		io.WriteString(w, "<CompleteMultipartUploadResult><ETag></ETag></CompleteMultipartUploadResult>")
	}))
	v, err := object.PutInParts(t.Context(), s, "x", random(100), object.Condition{})
	if err != nil {
		t.Fatal(err)
	}
	if o, err := s.Stat(t.Context(), "x"); err != nil || o.Version != v {
		t.Errorf("the upload returned version %q; the object has %q, %v", v, o.Version, err)
	}
}

// TestIfMatchOfMissingObject writes to a service that, like MinIO, would create the object.
func TestIfMatchOfMissingObject(t *testing.T) {
	s := like(t, servers.S3(t), "bucket", ignoresConditions)
	if _, err := object.PutBytes(t.Context(), s, "x", random(10), object.IfVersion("deleted")); !errors.Is(err, fsapi.Precondition) {
		t.Errorf("got %v, want a failed precondition", err)
	}
}

// TestListingBeyondPrefix lists from a service that, like SeaweedFS, returns keys outside the prefix.
func TestListingBeyondPrefix(t *testing.T) {
	s := like(t, servers.S3(t), "bucket", servers.When(servers.Lists, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		r.URL.RawQuery = "list-type=2"
		next.ServeHTTP(w, r)
	}))
	put(t, s, "a/1", "b/1")
	if keys, _ := keysOf(t, s, "a/"); strings.Join(keys, " ") != "a/1" {
		t.Errorf("listed %q", keys)
	}
}
