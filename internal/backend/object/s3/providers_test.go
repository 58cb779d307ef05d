package s3_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// bodyHas selects the POST requests that contain text at least n times.
func bodyHas(text string, n int) func(*http.Request) bool {
	return func(r *http.Request) bool {
		if r.Method != http.MethodPost || r.ContentLength == 0 {
			return false
		}
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		return bytes.Count(body, []byte(text)) >= n
	}
}

func ignoresChecksums(w http.ResponseWriter, r *http.Request, next http.Handler) {
	r.Header.Del("X-Amz-Checksum-Algorithm")
	r.Header.Del("X-Amz-Checksum-Crc32c")
	next.ServeHTTP(w, r)
}

// wantsEqualParts refuses to complete an upload unless all parts but the last have one size, and the last is no larger.
func wantsEqualParts() servers.Rule {
	var sizes sync.Map
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		id := r.URL.Query().Get("uploadId") + "/"
		size := func(part int) int64 {
			v, _ := sizes.Load(fmt.Sprint(id, part))
			n, _ := v.(int64)
			return n
		}
		if isPart(r) {
			sizes.Store(id+r.URL.Query().Get("partNumber"), r.ContentLength)
		}
		for n := 2; servers.Completes(r) && size(n) > 0; n++ {
			if size(n) > size(1) || size(n-1) != size(1) {
				servers.Answer(400, "InvalidPart", "")(w, r, next)
				return
			}
		}
		next.ServeHTTP(w, r)
	}
}

// TestHostedProviders puts the behaviours of each provider in front of one server. They are taken from the providers'
// documentation, and from the live tests that github.com/vdavid/cmdr reports in crates/cmdr-s3/DETAILS.md.
func TestHostedProviders(t *testing.T) {
	harness.Slow(t)
	when, answer := servers.When, servers.Answer
	everyone := []servers.Rule{
		when(bodyHas("<Key>", 1001), answer(400, "MalformedXML", "")),
		when(func(r *http.Request) bool { return r.Method[0] == 'P' && !hasHeader("Content-Length")(r) }, answer(411, "MissingContentLength", "")),
	}
	optInRegion := when(func(r *http.Request) bool {
		return !strings.Contains(r.Header.Get("Authorization"), "/eu-south-2/")
	},
		answer(400, "IllegalLocationConstraintException", "The eu-south-2 location constraint is incompatible for the region specific endpoint this request was sent to."))
	google := []servers.Rule{
		servers.SignsNoAcceptEncoding, ignoresConditions, ignoresChecksums,
		when(bodyHas("<Checksum", 1), answer(400, "MalformedCompleteMultipartUploadRequest", "")),
	}
	repeatsAlgorithm := servers.Header(func(h http.Header) { h.Set("X-Amz-Checksum-Algorithm", "CRC32C") })
	unconditional, onlyPut := object.Capabilities{Parts: true}, object.Capabilities{IfAbsent: true, IfVersion: true}

	srv := servers.S3(t)
	for name, p := range map[string]struct {
		has   object.Capabilities
		rules []servers.Rule
	}{
		"amazon":         {objecttest.All(), []servers.Rule{optInRegion}},
		"backblaze":      {unconditional, []servers.Rule{servers.TakesNoConditions, servers.First(2, isPart, answer(500, "InternalError", ""))}},
		"cloudflare":     {objecttest.All(), []servers.Rule{wantsEqualParts()}},
		"digitalocean":   {onlyPut, []servers.Rule{ignoresChecksums, when(servers.Completes, ignoresConditions)}},
		"google":         {unconditional, google},
		"google-repeats": {unconditional, append([]servers.Rule{repeatsAlgorithm}, google...)},
		"hetzner":        {onlyPut, []servers.Rule{ignoresChecksums, when(servers.Completes, ignoresConditions), when(quoted, failsPrecondition)}},
		"wasabi":         {unconditional, []servers.Rule{ignoresConditions, servers.InRegion("eu-west-1")}},
	} {
		t.Run(name, func(t *testing.T) {
			s := like(t, srv, name, append(p.rules, everyone...)...)
			if got, err := object.Probe(t.Context(), s); err != nil || got != p.has {
				t.Errorf("the probe found %+v, %v; want %+v", got, err, p.has)
			}
			if err := object.RequireFencing(t.Context(), s); (err == nil) != p.has.IfVersion {
				t.Errorf("fencing: %v", err)
			}
			use(t, s)
			if _, err := object.PutBytes(t.Context(), s, "empty", nil, object.Condition{}); err != nil {
				t.Error(err)
			}
			keys := make([]string, 1001)
			for i := range keys {
				keys[i] = fmt.Sprint(i)
			}
			if err := s.Delete(t.Context(), keys...); err != nil || srv.Uploads(t, name) != 0 {
				t.Errorf("delete: %v; %d uploads are left", err, srv.Uploads(t, name))
			}
		})
	}
}

// None of these answers to a read says that the object is missing (D28).
func TestRefusalsOfHostedProviders(t *testing.T) {
	srv := servers.S3(t)
	for name, c := range map[string]struct {
		rule servers.Rule
		want fsapi.Failure
	}{
		"backblaze-cap":  {servers.Answer(403, "AccessDenied", "Cannot download file, download bandwidth or transaction (Class B) cap exceeded."), fsapi.FailureRefused},
		"cloudflare-key": {servers.Answer(401, "Unauthorized", ""), fsapi.FailureRefused},
		"hetzner-region": {servers.Answer(404, "NoSuchBucket", ""), fsapi.FailureUnavailable},
		"amazon-stalled": {servers.Answer(400, "RequestTimeout", ""), fsapi.FailureUnavailable},
		"proxy":          {func(w http.ResponseWriter, r *http.Request, _ http.Handler) { http.NotFound(w, r) }, fsapi.FailureUnavailable},
	} {
		if _, _, err := like(t, srv, name, c.rule).Get(t.Context(), "x", 0, make([]byte, 1)); fsapi.FailureOf(err) != c.want {
			t.Errorf("%s: %v is %v, want %v", name, err, fsapi.FailureOf(err), c.want)
		}
	}
}

// The probe's objects do not get the storage class, but a wrong one must not wait for the first large upload.
func TestProbeChecksClass(t *testing.T) {
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	o := options(srv, "bucket")
	o.Endpoint = srv.Like(t, servers.When(func(r *http.Request) bool { return r.Header.Get("X-Amz-Storage-Class") == "WRONG" }, servers.Answer(400, "InvalidStorageClass", "")))
	for _, o.Class = range []string{"STANDARD_IA", "WRONG"} {
		s := opened(t, o)
		if _, err := object.Probe(t.Context(), s); (err != nil) != (o.Class == "WRONG") || srv.Uploads(t, "bucket") != 0 {
			t.Errorf("%s: %v, %d uploads are left", o.Class, err, srv.Uploads(t, "bucket"))
		}
		s.Close()
	}
}
