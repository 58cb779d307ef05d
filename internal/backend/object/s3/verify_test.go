package s3_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/servers"
)

// TestSparseProofs uses services that leave out some of the proofs of a response's origin.
func TestSparseProofs(t *testing.T) {
	const id, checksum, mark = "X-Amz-Request-Id", "X-Amz-Checksum-Crc32c", "X-Amz-Meta-Strake-Mark"
	srv := servers.S3(t)
	for name, c := range map[string]struct {
		without []string
		etag    string // replaces the MD5
		lookups int64  // that a write needs
	}{
		"kms":            {[]string{checksum}, strings.Repeat("ab", 16), 0},
		"checksum-alone": {[]string{id}, "opaque", 0},
		"md5-alone":      {[]string{id, checksum}, "", 0},
		"mark-alone":     {[]string{id, checksum}, "opaque", 1},
		"no-etag":        {[]string{"ETag"}, "", 1},
		"copied-objects": {[]string{id, mark}, "", 0},
	} {
		s := like(t, srv, name, servers.Header(func(h http.Header) {
			for _, header := range c.without {
				h.Del(header)
			}
			if c.etag != "" {
				h.Set("ETag", c.etag)
			}
		}))
		for _, size := range []int{0, 10} {
			before := s.Requests().Heads
			v, err := object.PutBytes(t.Context(), s, "x", random(size), object.IfAbsent())
			if lookups := s.Requests().Heads - before; err != nil || lookups != c.lookups {
				t.Errorf("%s: put: %v, %d lookups", name, err, lookups)
			}
			at, statErr := s.Stat(t.Context(), "x")
			got, _, readErr := object.ReadAll(t.Context(), s, "x", 0, 100)
			if err := errors.Join(statErr, readErr, s.Delete(t.Context(), "x")); err != nil || at.Version != v || at.Size != int64(size) || len(got) != size {
				t.Errorf("%s: %+v with %d of %d bytes: %v", name, at, len(got), size, err)
			}
		}
	}
}

// A quiet batch of deletions may have no body, and a proxy may refuse its method. Neither must keep objects for ever.
func TestBatchWithoutProof(t *testing.T) {
	srv := servers.S3(t)
	for name, rule := range map[string]servers.Rule{"bare": servers.DamagedAnswers()["status alone"], "refused": servers.WrongAnswers()["page 405"]} {
		s := like(t, srv, name, servers.When(servers.DeletesMany, rule))
		put(t, s, "x")
		put(t, s, "y")
		err := s.Delete(t.Context(), "x", "y")
		if left, _ := keysOf(t, s, ""); err != nil || left != nil || s.Requests().Retries != 0 {
			t.Errorf("%s: %v after %d retries; %q are left", name, err, s.Requests().Retries, left)
		}
	}
}

// A setup gets the service's objection without a retry. A running store waits, unless the objection is to a name in its URL.
func TestRejections(t *testing.T) {
	srv := servers.S3(t)
	for code, kind := range map[string]fsapi.Kind{"InvalidBucketName": fsapi.Invalid, "InvalidArgument": fsapi.IO, "AuthorizationHeaderMalformed": fsapi.IO} {
		s := like(t, srv, strings.ToLower(code), servers.Answer(400, code, "the reason"))
		for name, call := range calls(t, s) {
			if err := call(); fsapi.KindOf(err) != kind || !strings.Contains(err.Error(), "the reason") || s.Requests().Retries != 0 {
				t.Errorf("%s with %s: %v after %d retries", name, code, err, s.Requests().Retries)
			}
		}
	}
	s := like(t, srv, "no-conditions", servers.When(hasHeader("If-None-Match"), servers.Answer(400, "InvalidArgument", "unknown header")))
	if has, err := object.Probe(t.Context(), s); err != nil || has.IfAbsent {
		t.Errorf("the probe found %+v, %v", has, err)
	}
}

// A proxy may lead to another server for a while, or a gateway may have lost its disk.
func TestMissingBucketFailsNoCondition(t *testing.T) {
	s := like(t, servers.S3(t), "bucket", servers.First(1, func(*http.Request) bool { return true }, servers.Overloaded),
		func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			r.URL.Path = "/other/x"
			next.ServeHTTP(w, r)
		})
	if _, err := object.PutBytes(t.Context(), s, "x", nil, object.IfVersion("1")); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Error(err)
	}
}
