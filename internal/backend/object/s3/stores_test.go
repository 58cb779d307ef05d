package s3_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// like opens a bucket of a store that differs from the server by rules.
func like(t *testing.T, srv *servers.S3Server, bucket string, rules ...servers.Rule) object.Store {
	t.Helper()
	srv.Bucket(t, bucket)
	o := options(srv, bucket)
	o.Endpoint = srv.Like(t, rules...)
	o.Prefix = "some/prefix"
	o.Retry = backoff.Policy{Attempts: 4}
	s := opened(t, o)
	t.Cleanup(func() { s.Close() })
	return s
}

// keysOf are the keys that a store lists.
func keysOf(t *testing.T, s object.Store, prefix string) (keys []string, sizes int64) {
	t.Helper()
	err := s.List(t.Context(), prefix, "", func(o object.Object) error {
		keys = append(keys, o.Key)
		sizes += o.Size
		return nil
	})
	if err != nil {
		t.Errorf("list: %v", err)
	}
	return keys, sizes
}

// use does with a store what a drive does with it.
func use(t *testing.T, s object.Store) {
	t.Helper()
	const n = 5
	var want []string
	for i := range n {
		key := fmt.Sprintf("a=b/x-%d", i)
		want = append(want, key)
		if err := write(t.Context(), s, key, random(1000+i)); err != nil {
			t.Fatalf("write: %v", err)
		}
	}
	big := random(6 << 20)
	if err := write(t.Context(), s, "big", big); err != nil {
		t.Fatalf("write in parts: %v", err)
	}
	for _, part := range [][2]int{{0, 10}, {1, 100}, {5 << 20, 1 << 20}, {len(big) - 10, 10}, {0, len(big)}} {
		p := make([]byte, part[1])
		if _, o, err := s.Get(t.Context(), "big", int64(part[0]), p); err != nil || o.Size != int64(len(big)) || !bytes.Equal(p, big[part[0]:part[0]+part[1]]) {
			t.Errorf("get %d bytes from %d: of %d, %v, right: %v", part[1], part[0], o.Size, err, bytes.Equal(p, big[part[0]:part[0]+part[1]]))
		}
		body, _, err := s.Open(t.Context(), "big", int64(part[0]), int64(part[1]))
		if err != nil {
			t.Errorf("open %d bytes from %d: %v", part[1], part[0], err)
			continue
		}
		if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, p) {
			t.Errorf("open %d bytes from %d: %d bytes, %v", part[1], part[0], len(got), err)
		}
		body.Close()
	}
	p := make([]byte, 20)
	if k, _, err := s.Get(t.Context(), "big", int64(len(big)-5), p); k != 5 || !errors.Is(err, io.EOF) {
		t.Errorf("get across the end: %d, %v", k, err)
	}
	if k, _, err := s.Get(t.Context(), "big", int64(len(big)), p); k != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("get at the end: %d, %v", k, err)
	}
	keys, sizes := keysOf(t, s, "a=b/")
	if strings.Join(keys, " ") != strings.Join(want, " ") || sizes != n*1000+n*(n-1)/2 {
		t.Errorf("listed %d bytes in %q, want %q", sizes, keys, want)
	}
	if err := s.Delete(t.Context(), append(want, "big", "none")...); err != nil {
		t.Errorf("delete: %v", err)
	}
	if keys, _ := keysOf(t, s, ""); len(keys) != 0 {
		t.Errorf("%q are left", keys)
	}
}

// TestStores uses stores as they are.
func TestStores(t *testing.T) {
	harness.Slow(t)
	srv := servers.S3(t)
	encode := func(marked bool) servers.Rule {
		return servers.Listing(func(_ *http.Request, text string) string {
			if marked {
				text = strings.Replace(text, "<IsTruncated>", "<EncodingType>url</EncodingType><IsTruncated>", 1)
			}
			parts := strings.Split(text, "<Key>")
			for i := 1; i < len(parts); i++ {
				key, rest, _ := strings.Cut(parts[i], "</Key>")
				parts[i] = url.QueryEscape(key) + "</Key>" + rest
			}
			return strings.Join(parts, "<Key>")
		})
	}
	n := 0
	for name, rules := range map[string][]servers.Rule{
		"as the server is":                       nil,
		"wants Content-MD5":                      {servers.WantsContentMD5},
		"wants a newer checksum":                 {servers.WantsChecksum},
		"takes no newer checksums":               {servers.WantsContentMD5, servers.TakesNoChecksums},
		"has no DeleteObjects":                   {servers.When(servers.DeletesMany, servers.Answer(400, "NotImplemented", "A header or query you provided requested a function that is not implemented."))},
		"has no DeleteObjects, and says it else": {servers.When(servers.DeletesMany, servers.Answer(405, "MethodNotAllowed", "The specified method is not allowed against this resource."))},
		"misses an argument of DeleteObjects":    {servers.When(servers.DeletesMany, servers.Answer(400, "MissingArgument", "Missing Some Required Arguments."))},
		"has a region of its own":                {servers.InRegion("garage")},
		"changes Accept-Encoding":                {servers.SignsNoAcceptEncoding},
		"ignores Range":                          {servers.IgnoresRange},
		"its clock is ahead":                     {servers.Ahead(time.Hour)},
		"its clock is behind":                    {servers.Ahead(-time.Hour)},
		"no Last-Modified":                       {servers.Header(func(h http.Header) { h.Del("Last-Modified") })},
		"another Last-Modified": {servers.Header(func(h http.Header) {
			if h.Get("Last-Modified") != "" {
				h.Set("Last-Modified", "2026-01-02T15:04:05.123Z")
			}
		})},
		"senseless Last-Modified": {servers.Header(func(h http.Header) { h.Set("Last-Modified", "yesterday") })},
		"ETag without quotes": {servers.Header(func(h http.Header) {
			if h.Get("ETag") != "" {
				h.Set("ETag", strings.Trim(h.Get("ETag"), `"`))
			}
		})},
		"no ETag":                        {servers.When(servers.Reads, servers.Header(func(h http.Header) { h.Del("ETag") })), servers.Listing(servers.Without("ETag"))},
		"listings without sizes":         {servers.Listing(servers.Without("Size"))},
		"listings without times":         {servers.Listing(servers.Without("LastModified"))},
		"listings with encoded keys":     {encode(true)},
		"listings with keys encoded too": {encode(false)},
	} {
		n++
		t.Run(name, func(t *testing.T) { use(t, like(t, srv, fmt.Sprintf("bucket-%d", n), rules...)) })
	}
}

// put makes small objects.
func put(t *testing.T, s object.Store, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if err := write(t.Context(), s, key, random(10)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestDeletesTellErrors is an answer of 200 to DeleteObjects that tells of an object
// which was not deleted.
func TestDeletesTellErrors(t *testing.T) {
	srv := servers.S3(t)
	for code, kind := range map[string]fsapi.Kind{"AccessDenied": fsapi.Access, "InternalError": fsapi.IO, "SlowDown": fsapi.Busy} {
		s := like(t, srv, "bucket-"+strings.ToLower(code), servers.When(servers.DeletesMany, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			fmt.Fprintf(w, "<DeleteResult><Error><Key>some/prefix/b</Key><Code>%s</Code><Message>no</Message></Error></DeleteResult>", code)
		}))
		if err := s.Delete(t.Context(), "a", "b"); fsapi.KindOf(err) != kind {
			t.Errorf("%s: %v", code, err)
		}
	}
}

// TestDeletesLearn asks a service once only in a manner that it does not take.
func TestDeletesLearn(t *testing.T) {
	srv := servers.S3(t)
	var asked atomic.Int64
	s := like(t, srv, "bucket", servers.When(servers.DeletesMany, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		asked.Add(1)
		servers.Refuse(w, http.StatusNotImplemented, "NotImplemented", "no")
	}))
	for range 3 {
		put(t, s, "a", "b", "c")
		if err := s.Delete(t.Context(), "a", "b", "c"); err != nil {
			t.Fatal(err)
		}
	}
	if keys, _ := keysOf(t, s, ""); len(keys) != 0 || asked.Load() != 2 {
		t.Errorf("asked %d times, %q are left", asked.Load(), keys)
	}
}

// TestOtherRange refuses an answer that has another part than the one asked for.
func TestOtherRange(t *testing.T) {
	srv := servers.S3(t)
	for i, by := range []int64{1, -1} {
		s := like(t, srv, fmt.Sprintf("bucket-%d", i), servers.OtherRange(by))
		if err := write(t.Context(), s, "x", random(1000)); err != nil {
			t.Fatal(err)
		}
		p := make([]byte, 10)
		if n, _, err := s.Get(t.Context(), "x", 100, p); n != 0 || fsapi.KindOf(err) != fsapi.IO || !strings.Contains(err.Error(), "proxy") {
			t.Errorf("by %d: %d bytes, %v", by, n, err)
		}
		if _, _, err := s.Open(t.Context(), "x", 100, 10); fsapi.KindOf(err) != fsapi.IO {
			t.Errorf("by %d: %v", by, err)
		}
	}
}

// TestCutBody asks again for an object whose connection broke in its midst.
func TestCutBody(t *testing.T) {
	srv := servers.S3(t)
	s := like(t, srv, "bucket", servers.First(2, servers.Reads, servers.CutsBodies))
	want := random(300_000)
	if err := write(t.Context(), s, "x", want); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(want))
	if _, _, err := s.Get(t.Context(), "x", 0, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%v, or other bytes", err)
	}
}

// TestListingBorders lists from services that are odd where one page ends and the next
// begins: every key comes once.
func TestListingBorders(t *testing.T) {
	srv := servers.S3(t)
	want := strings.Split("a b c d e f g h i j", " ")
	pages := func(w http.ResponseWriter, r *http.Request, next http.Handler) { // of 4 keys
		q := r.URL.Query()
		q.Set("max-keys", "4")
		r.URL.RawQuery = q.Encode()
		next.ServeHTTP(w, r)
	}
	var repeats atomic.Bool
	for name, rule := range map[string]servers.Rule{
		"no token": servers.Listing(servers.Without("NextContinuationToken")),
		"repeats the last key": func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if q := r.URL.Query(); q.Has("continuation-token") { // which is the last key, here
				q.Del("continuation-token")
				q.Set("start-after", "some/prefix/c")
				if !repeats.Swap(true) {
					r.URL.RawQuery = q.Encode()
				}
			}
			next.ServeHTTP(w, r)
		},
	} {
		s := like(t, srv, "bucket-"+strings.ReplaceAll(name, " ", "-"), servers.When(servers.Lists, pages), rule)
		put(t, s, want...)
		if keys, _ := keysOf(t, s, ""); strings.Join(keys, " ") != strings.Join(want, " ") {
			t.Errorf("%s: listed %q", name, keys)
		}
	}
	s := like(t, srv, "endless", servers.When(servers.Lists, pages), servers.When(servers.Lists, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		q := r.URL.Query()
		q.Del("continuation-token")
		r.URL.RawQuery = q.Encode()
		next.ServeHTTP(w, r)
	}))
	put(t, s, want...)
	if err := s.List(t.Context(), "", "", func(object.Object) error { return nil }); !errors.Is(err, fsapi.NotSupported) {
		t.Errorf("a listing without end: %v", err)
	}
}

// TestArchived is an object that a rule of the bucket moved to an archive.
func TestArchived(t *testing.T) {
	srv := servers.S3(t)
	var restored atomic.Bool
	s := like(t, srv, "bucket", servers.Archived("old", &restored))
	put(t, s, "old")
	before := s.Requests().Retries
	_, _, err := s.Get(t.Context(), "old", 0, make([]byte, 10))
	if !errors.Is(err, fsapi.Archived) || !strings.Contains(err.Error(), "restore it") || s.Requests().Retries != before {
		t.Errorf("get: %v", err)
	}
	if o, err := s.Stat(t.Context(), "old"); err != nil || o.Size != 10 {
		t.Errorf("stat: %+v, %v", o, err)
	}
	restored.Store(true)
	if _, _, err := s.Get(t.Context(), "old", 0, make([]byte, 10)); err != nil {
		t.Errorf("restored: %v", err)
	}
}

// TestClock names the clock where the service goes on refusing.
func TestClock(t *testing.T) {
	srv := servers.S3(t)
	s := like(t, srv, "bucket", func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		w.Header().Set("Date", time.Now().Add(2*time.Hour).UTC().Format(http.TimeFormat))
		servers.Refuse(w, http.StatusForbidden, "RequestTimeTooSkewed", "too large")
	})
	for name, err := range map[string]error{
		"get":  func() error { _, _, err := s.Get(t.Context(), "x", 0, make([]byte, 1)); return err }(),
		"stat": func() error { _, err := s.Stat(t.Context(), "x"); return err }(),
	} {
		if err == nil || !strings.Contains(err.Error(), "clock is 2h0m0s behind") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestOtherRegion says which region the bucket is in.
func TestOtherRegion(t *testing.T) {
	srv := servers.S3(t)
	s := like(t, srv, "bucket", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("X-Amz-Bucket-Region", "eu-north-1")
		servers.Refuse(w, http.StatusMovedPermanently, "PermanentRedirect", "elsewhere")
	})
	if _, err := s.Stat(t.Context(), "x"); err == nil || !strings.Contains(err.Error(), "region=eu-north-1") {
		t.Error(err)
	}
}

// TestCompleteSaysOtherwise ends an upload in parts whose end is answered with an error,
// though it took place or may take place yet: the object is there once, and complete.
func TestCompleteSaysOtherwise(t *testing.T) {
	srv := servers.S3(t)
	content := random(6 << 20)
	n := 0
	for name, rule := range map[string]servers.Rule{
		"conflict, not done":       servers.Answer(409, "ConditionalRequestConflict", "at the same time"),
		"conflict, done":           servers.After(409, "ConditionalRequestConflict", "at the same time"),
		"gone, done":               servers.After(404, "NoSuchUpload", "no such upload"),
		"error in a 200, not done": servers.Answer(200, "InternalError", "try again"),
		"error in a 200, done":     servers.After(200, "InternalError", "try again"),
		"precondition, done":       servers.After(412, "PreconditionFailed", "there is one"),
		"slow down":                servers.Answer(503, "SlowDown", "slower"),
	} {
		n++
		s := like(t, srv, fmt.Sprintf("bucket-%d", n), servers.First(1, servers.Completes, rule))
		w, err := s.Create(t.Context(), "x", int64(len(content)), object.IfAbsent())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(content); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Commit(t.Context()); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		got := make([]byte, len(content))
		if _, _, err := s.Get(t.Context(), "x", 0, got); err != nil || !bytes.Equal(got, content) {
			t.Errorf("%s: %v, or other bytes", name, err)
		}
	}
	// Where the upload is gone, or a part of it, and nothing came of it, whoever has the
	// bytes begins anew.
	for code, status := range map[string]int{"NoSuchUpload": 404, "InvalidPart": 400} {
		s := like(t, srv, strings.ToLower(code), servers.First(1, servers.Completes, servers.Answer(409, "ConditionalRequestConflict", "no")),
			servers.First(1, servers.Completes, servers.Answer(status, code, "no")))
		if err := write(t.Context(), s, "x", content); fsapi.FailureOf(err) != fsapi.FailureUnavailable {
			t.Errorf("%s: %v", code, err)
		}
		if err := write(t.Context(), s, "x", content); err != nil {
			t.Errorf("%s, anew: %v", code, err)
		}
	}
}

// TestRetryAfter leaves a service alone for as long as it wants.
func TestRetryAfter(t *testing.T) {
	srv := servers.S3(t)
	s := like(t, srv, "bucket", servers.First(1, func(*http.Request) bool { return true }, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Retry-After", "1")
		servers.Refuse(w, http.StatusServiceUnavailable, "SlowDown", "slower")
	}))
	begin := time.Now()
	if _, err := s.Stat(t.Context(), "x"); !errors.Is(err, fsapi.NotExist) || time.Since(begin) < time.Second {
		t.Errorf("after %v: %v", time.Since(begin), err)
	}
}

// TestNoListing refuses a page that something on the way answers with: taken for an
// empty listing it would mean that all is lost.
func TestNoListing(t *testing.T) {
	srv := servers.S3(t)
	for i, text := range []string{
		"<html><body>Please log in</body></html>",
		"<ListAllMyBucketsResult><Buckets></Buckets></ListAllMyBucketsResult>",
		"",
	} {
		s := like(t, srv, fmt.Sprintf("bucket-%d", i), servers.Listing(func(*http.Request, string) string { return text }))
		if err := s.List(t.Context(), "", "", func(object.Object) error { return nil }); !errors.Is(err, fsapi.IO) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestNoConditions is a drive's identity and probe on a service that refuses conditions.
func TestNoConditions(t *testing.T) {
	srv := servers.S3(t)
	s := like(t, srv, "bucket", servers.TakesNoConditions, servers.TakesNoChecksums)
	has, err := object.Probe(t.Context(), s)
	if err != nil || has.IfAbsent || has.IfVersion {
		t.Errorf("%+v, %v", has, err)
	}
	if _, err := object.PutIf(t.Context(), s, "x", []byte("1"), object.IfAbsent()); err != nil {
		t.Error(err)
	}
	if _, err := object.PutIf(t.Context(), s, "x", []byte("2"), object.IfAbsent()); !errors.Is(err, fsapi.Precondition) {
		t.Error(err)
	}
}

// TestWhereTheBucketGoes finds out whether a service wants the bucket's name in the host's
// or in the path.
func TestWhereTheBucketGoes(t *testing.T) {
	srv := servers.S3(t)
	for name, c := range map[string]struct {
		known     []string
		pathStyle bool
		rules     []servers.Rule
	}{
		"no host of its name":          {known: []string{"s3.test"}},
		"hosts of all names, for none": {known: []string{"s3.test", "*.s3.test"}},
		"hosts only":                   {known: []string{"s3.test", "*.s3.test"}, pathStyle: true, rules: []servers.Rule{servers.BucketsAreHosts}},
		"hosts only, and told so":      {known: []string{"s3.test", "*.s3.test"}, rules: []servers.Rule{servers.BucketsAreHosts}},
	} {
		t.Run(name, func(t *testing.T) {
			servers.Names(t, c.known...)
			o := options(srv, strings.ReplaceAll(strings.ReplaceAll(name, " ", "-"), ",", ""))
			srv.Bucket(t, o.Bucket)
			u, err := url.Parse(srv.Like(t, c.rules...))
			if err != nil {
				t.Fatal(err)
			}
			o.Endpoint, o.PathStyle = "http://s3.test:"+u.Port(), c.pathStyle
			o.Retry = backoff.Policy{Attempts: 1}
			s := opened(t, o)
			defer s.Close()
			if _, _, err := object.ReadAll(t.Context(), s, "data/none", 0, 10); !errors.Is(err, fsapi.NotExist) {
				t.Errorf("an object that is not there: %v", err)
			}
			put(t, s, "x")
			if _, err := os.Stat(filepath.Join(srv.Dir, o.Bucket, "x")); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestCredentialsAnew has a key changed in the file that it stands in.
func TestCredentialsAnew(t *testing.T) {
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	file := filepath.Join(t.TempDir(), "credentials")
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE"} {
		t.Setenv(name, "")
	}
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_CONFIG_FILE", file+"-none")
	login := func(key string) {
		if err := os.WriteFile(file, fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", key, srv.SecretKey), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	login("EXPIRED")
	o := options(srv, "bucket")
	o.AccessKey, o.SecretKey = "", ""
	s := opened(t, o)
	defer s.Close()
	if err := write(t.Context(), s, "x", random(10)); !errors.Is(err, fsapi.Unauthorized) { // which the server tells by 404
		t.Errorf("with a key that is not valid: %v", err)
	}
	login(srv.AccessKey)
	put(t, s, "x")
}

// TestErrorsAreLines tells people what the service said, and not how the client is built.
func TestErrorsAreLines(t *testing.T) {
	srv := servers.S3(t)
	s := like(t, srv, "bucket", servers.Header(func(h http.Header) { h.Set("X-Amz-Request-Id", "4T1DBGUA") }), servers.Answer(403, "AccessDenied", "User is not allowed."))
	_, _, err := s.Get(t.Context(), "x", 0, make([]byte, 1))
	if want := "s3://bucket/some/prefix: get x: AccessDenied: User is not allowed. (request 4T1DBGUA)"; err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
	o := options(srv, "bucket")
	o.Retry = backoff.Policy{Attempts: 1}
	s = opened(t, o)
	defer s.Close()
	srv.Stop()
	if _, err := s.Stat(t.Context(), "x"); err == nil || !strings.Contains(err.Error(), "stat x: no answer: dial tcp") {
		t.Errorf("without a server: %v", err)
	}
}

// TestFull is a bucket without room, as services tell it: no matter of rights, nor of the
// request.
func TestFull(t *testing.T) {
	srv := servers.S3(t)
	n := 0
	for _, refusal := range []servers.Rule{
		servers.Answer(403, "QuotaExceeded", "full"),
		servers.Answer(400, "XMinioAdminBucketQuotaExceeded", "Bucket quota exceeded"),
		servers.Answer(507, "XMinioStorageFull", "Storage backend has reached its minimum free drive threshold."),
		servers.Answer(403, "AccessDenied", "Cannot upload files, storage cap exceeded. See the Caps &amp; Alerts page to increase your cap."),
	} {
		n++
		s := like(t, srv, fmt.Sprintf("bucket-%d", n), servers.When(func(r *http.Request) bool { return r.Method == http.MethodPut }, refusal))
		if err := write(t.Context(), s, "x", random(10)); !errors.Is(err, fsapi.NoSpace) {
			t.Errorf("%d: %v", n, err)
		}
	}
}

// TestRefusalsOfProxies tells from the status alone what proxies and balancers before a
// service say in pages of their own.
func TestRefusalsOfProxies(t *testing.T) {
	srv := servers.S3(t)
	var cases sync.WaitGroup
	defer cases.Wait()
	n := 0
	for status, kind := range map[int]fsapi.Kind{429: fsapi.Busy, 500: fsapi.IO, 502: fsapi.IO, 503: fsapi.Busy, 504: fsapi.TimedOut, 413: fsapi.IO} {
		for _, page := range []string{"<html><head><title>Sorry</title></head><body><center><h1>Sorry</h1></center><hr></body></html>", "Sorry", ""} {
			n++
			s := like(t, srv, fmt.Sprintf("bucket-%d", n), func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
				_, _ = io.Copy(io.Discard, r.Body)
				w.Header().Set("Content-Type", "text/html")
				w.WriteHeader(status)
				_, _ = io.WriteString(w, page)
			})
			cases.Go(func() { // side by side, because each waits between its attempts
				for name, err := range map[string]error{
					"get":    func() error { _, _, err := s.Get(t.Context(), "x", 0, make([]byte, 1)); return err }(),
					"stat":   func() error { _, err := s.Stat(t.Context(), "x"); return err }(),
					"put":    write(t.Context(), s, "x", random(10)),
					"list":   s.List(t.Context(), "", "", func(object.Object) error { return nil }),
					"delete": s.Delete(t.Context(), "x", "y"),
				} {
					if !errors.Is(err, kind) || status == 413 && !strings.Contains(err.Error(), "client_max_body_size") {
						t.Errorf("%s after %d and %.9q: %v", name, status, page, err)
					}
				}
			})
		}
	}
}

// TestOneWriteASecond probes and rewrites keys of a service that, like Cloudflare R2, refuses a second write of a key
// within a second.
func TestOneWriteASecond(t *testing.T) {
	var mu sync.Mutex
	last, most := map[string]time.Time{}, map[string]int{}
	s := like(t, servers.S3(t), "bucket", func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		tooSoon := false
		if r.Method == http.MethodPut && r.URL.Query().Get("uploadId") == "" || servers.Completes(r) {
			mu.Lock()
			if tooSoon = time.Since(last[r.URL.Path]) < time.Second; !tooSoon {
				last[r.URL.Path] = time.Now()
				most[r.URL.Path]++
			}
			mu.Unlock()
		}
		if tooSoon {
			servers.Refuse(w, http.StatusTooManyRequests, "ServiceUnavailable", "too many writes of one object")
			return
		}
		next.ServeHTTP(w, r)
	})
	if c, err := object.Probe(t.Context(), s); err != nil || !c.IfAbsent || !c.IfVersion {
		t.Errorf("%+v, %v", c, err)
	}
	for range 2 {
		if _, err := object.PutBytes(t.Context(), s, "keyring", []byte("x"), object.Condition{}); err != nil {
			t.Error(err)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	for key, n := range most {
		if n > 3 {
			t.Errorf("%s was written %d times", key, n)
		}
	}
	err := s.List(t.Context(), "keyring", "", func(o object.Object) error {
		if want := "9dd4e461268c8034f5c8564e155c67a6"; fmt.Sprintf("%x", o.MD5) != want {
			t.Errorf("the listing has the checksum %x, want %s", o.MD5, want)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
