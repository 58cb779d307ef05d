package url_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// faultyProxy waits for a request of one kind, and answers it and those that follow wrongly.
type faultyProxy struct {
	kindOf func(*http.Request) string

	mu     sync.Mutex
	from   string // the kind that begins the fault
	answer servers.Rule
	left   int      // wrong answers to give
	seen   []string // kinds of all requests since arm
	hit    []string // kinds of those that were answered wrongly
}

// arm begins a new fault, and returns the record of the previous one.
func (p *faultyProxy) arm(from string, answer servers.Rule, n int) (seen, hit []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	seen, hit = p.seen, p.hit
	p.from, p.answer, p.left, p.seen, p.hit = from, answer, n, nil, nil
	return seen, hit
}

func (p *faultyProxy) rule(w http.ResponseWriter, r *http.Request, next http.Handler) {
	kind := p.kindOf(r)
	p.mu.Lock()
	p.seen = append(p.seen, kind)
	answer, wrong := p.answer, p.left > 0 && (kind == p.from || p.hit != nil)
	if wrong {
		p.left, p.hit = p.left-1, append(p.hit, kind)
	}
	p.mu.Unlock()
	if wrong {
		answer(w, r, next)
	} else {
		next.ServeHTTP(w, r)
	}
}

// keepsVersions says that an S3 bucket is versioned and has no rule, so that the store asks for both.
func keepsVersions(w http.ResponseWriter, r *http.Request, next http.Handler) {
	switch query := r.URL.Query(); {
	case query.Has("versioning"):
		io.WriteString(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	case query.Has("lifecycle"):
		io.WriteString(w, "<LifecycleConfiguration></LifecycleConfiguration>")
	default:
		next.ServeHTTP(w, r)
	}
}

// operations calls a store behind the proxy, and compares the results with the bucket itself.
type operations struct {
	t               *testing.T
	proxied, direct object.Store
	stored          object.Object // has content, and never changes
	keys            int
}

const content = "the content of an object"

var errUntrue = errors.New("the result is not true")

// expect returns err unless it is want, and else errUntrue unless the result holds.
func expect(err, want error, holds bool) error {
	if err != nil && !errors.Is(err, want) {
		return err
	}
	if !errors.Is(err, want) || !holds {
		return errUntrue
	}
	return nil
}

func (o *operations) newKey() string {
	o.keys++
	return fmt.Sprint("k", o.keys)
}

func (o *operations) newObject(key string) object.Object {
	v, err := object.PutBytes(o.t.Context(), o.direct, key, []byte(content), object.Condition{})
	if err != nil {
		o.t.Fatal(err)
	}
	return object.Object{Key: key, Version: v}
}

func (o *operations) write(key string, inParts bool, cond object.Condition) error {
	put, data := object.PutBytes, objecttest.Bytes(1, 100)
	if inParts {
		put = object.PutInParts
		if info := o.direct.Info(); info.Kind == "gcs" { // a short part is sent with the completion
			data = append(data, make([]byte, info.PartSize)...)
		}
	}
	v, err := put(o.t.Context(), o.proxied, key, data, cond)
	if fsapi.KindOf(err) == fsapi.IO && strings.Contains(err.Error(), "InvalidPart") { // without request IDs, a false ETag shows only at the end
		v, err = put(o.t.Context(), o.proxied, key, data, cond)
	}
	if err != nil {
		return err
	}
	got, at, err := object.ReadAll(o.t.Context(), o.direct, key, int64(len(data)), 1<<20)
	return expect(nil, nil, err == nil && bytes.Equal(got, data) && at.Version == v)
}

func (o *operations) read(off int, want string, wantErr error) error {
	p := make([]byte, 10)
	n, at, err := o.proxied.Get(o.t.Context(), o.stored.Key, int64(off), p)
	return expect(err, wantErr, string(p[:n]) == want && at.Size == int64(len(content)) && at.Version == o.stored.Version)
}

func (o *operations) remove(others ...string) error {
	key := o.newObject(o.newKey()).Key
	if err := o.proxied.Delete(o.t.Context(), append(others, key)...); err != nil {
		return err
	}
	_, err := o.direct.Stat(o.t.Context(), key)
	return expect(nil, nil, errors.Is(err, fsapi.NotExist))
}

// all returns calls that return nil for a true result, and otherwise the store's error or errUntrue.
func (o *operations) all() map[string]func() error {
	ctx, s := o.t.Context(), o.proxied
	all := map[string]func() error{
		"put":    func() error { return o.write(o.newKey(), false, object.Condition{}) },
		"create": func() error { return o.write(o.newKey(), false, object.IfAbsent()) },
		"replace": func() error {
			old := o.newObject(o.newKey())
			return o.write(old.Key, false, object.IfVersion(old.Version))
		},
		"upload": func() error { return o.write(o.newKey(), true, object.IfAbsent()) },
		"create, existing": func() error {
			_, err := object.PutIf(ctx, s, o.stored.Key, nil, object.IfAbsent())
			return expect(err, fsapi.Precondition, true)
		},
		"read":            func() error { return o.read(0, content[:10], nil) },
		"read a range":    func() error { return o.read(5, content[5:15], nil) },
		"read at the end": func() error { return o.read(len(content), "", io.EOF) },
		"stat": func() error {
			at, err := s.Stat(ctx, o.stored.Key)
			return expect(err, nil, at.Size == int64(len(content)) && at.Version == o.stored.Version)
		},
		"stat, missing": func() error {
			_, err := s.Stat(ctx, "missing")
			return expect(err, fsapi.NotExist, true)
		},
		"list": func() error {
			var keys []string
			err := s.List(ctx, "stored/", "", func(at object.Object) error { keys = append(keys, at.Key); return nil })
			return expect(err, nil, slices.Equal(keys, []string{o.stored.Key}))
		},
		"delete":      func() error { return o.remove() },
		"delete many": func() error { return o.remove("missing") },
	}
	if kind := s.Info().Kind; kind != "azure" {
		all[askVersions] = func() error {
			keeps, err := s.(object.Versioned).KeepsDeleted(ctx, "")
			return expect(err, nil, keeps == (kind == "s3"))
		}
	}
	return all
}

// askVersions is the one operation that a store does not retry.
const askVersions = "ask for versions"

func isOutage(err error) bool {
	misleading := []error{fsapi.Precondition, fsapi.NotExist, fsapi.Invalid, fsapi.NotSupported, fsapi.NoDevice, object.ErrRejected, io.EOF}
	return fsapi.FailureOf(err) == fsapi.FailureUnavailable && !slices.ContainsFunc(misleading, func(kind error) bool { return errors.Is(err, kind) })
}

// TestWrongAnswers gives each wrong answer to each kind of request of each operation. If the fault lasts, the operation ends
// in an outage. If it passes, which the nightly run tries, the operation has its true result.
func TestWrongAnswers(t *testing.T) {
	harness.Slow(t)
	for name, start := range servers.Services() {
		t.Run(name, func(t *testing.T) {
			if name == "s3-anonymous" {
				harness.NightlyOnly(t)
			}
			t.Parallel()
			service := start(t)
			t.Run("sound proxy", func(t *testing.T) { testSoundProxy(t, service) })
			t.Run("cache", func(t *testing.T) { testCache(t, service) })
			testWrongAnswers(t, service, lasting, 2)
			for n := 1; n <= harness.Size(0, 3); n++ {
				testWrongAnswers(t, service, n, 2*n+1)
			}
		})
	}
}

const lasting = math.MaxInt

// behind returns the operations on a new bucket behind a proxy with these rules. Its stores make so many attempts.
func behind(t *testing.T, service servers.Service, bucket string, attempts int, rules ...servers.Rule) *operations {
	service.Create(t, bucket)
	open := func(rules ...servers.Rule) object.Store {
		at := service.Like(t, bucket, rules...)
		s, err := url.All().Open(t.Context(), at.URL, url.Secrets{AccessKey: at.AccessKey, SecretKey: at.SecretKey, ConnectionString: at.ConnectionString},
			provider.Options{PartSize: 1 << 10, Parallel: 1, Retry: backoff.Policy{Attempts: attempts}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return s
	}
	o := &operations{t: t, proxied: open(append(rules, keepsVersions)...), direct: open()}
	o.stored = o.newObject("stored/x")
	return o
}

// testSoundProxy checks that the proofs survive what a proxy may rightly do.
func testSoundProxy(t *testing.T, service servers.Service) {
	for operation, run := range behind(t, service, "sound", 1, servers.Cache(true), servers.Compresses).all() {
		if err := errors.Join(run(), run()); err != nil {
			t.Errorf("%s: %v", operation, err)
		}
	}
}

// testCache repeats the service's own answers, with all their proofs, after they have ceased to be true.
func testCache(t *testing.T, service servers.Service) {
	o := behind(t, service, "cached", 1, servers.Cache(false))
	ctx, s := t.Context(), o.proxied
	for operation, read := range map[string]func(key string) error{
		"get":  func(key string) error { _, _, err := s.Get(ctx, key, 0, make([]byte, 1)); return err },
		"stat": func(key string) error { _, err := s.Stat(ctx, key); return err },
		"list": func(key string) error { return s.List(ctx, key, "", func(object.Object) error { return nil }) },
	} {
		created, deleted := operation+"-created", o.newObject(operation+"-deleted").Key
		for _, key := range []string{created, deleted} {
			if err := read(key); err != nil && !errors.Is(err, fsapi.NotExist) {
				t.Errorf("the first %s of %s: %v", operation, key, err)
			}
		}
		o.newObject(created)
		if err := o.direct.Delete(ctx, deleted); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{created, deleted} {
			read(key) // a request of another kind may still find out the truth, once
			if err := read(key); !isOutage(err) || !strings.Contains(err.Error(), "cache") {
				t.Errorf("%s of %s: %v", operation, key, err)
			}
		}
	}
}

// testWrongAnswers gives n wrong answers in a row to a store that makes so many attempts.
func testWrongAnswers(t *testing.T, service servers.Service, n, attempts int) {
	proxy := &faultyProxy{kindOf: service.KindOf}
	o := behind(t, service, fmt.Sprint("bucket-", n), attempts, proxy.rule)
	answers, damaged := servers.WrongAnswers(), servers.DamagedAnswers()
	maps.Copy(answers, damaged)
	covered := map[string][]string{}
	for operation, run := range o.all() {
		if err := run(); err != nil {
			t.Fatalf("%s without a fault: %v", operation, err)
		}
		kinds, _ := proxy.arm("", nil, 0)
		for _, kind := range distinct(kinds) {
			for name, answer := range answers {
				proxy.arm(kind, answer, n)
				err := run()
				_, hit := proxy.arm("", nil, 0)
				covered[name] = append(covered[name], hit...)
				mustFail, mayFail := n == lasting && damaged[name] == nil, n == lasting || operation == askVersions
				if len(hit) == 0 || err == nil && mustFail || err != nil && (!mayFail || !isOutage(err)) {
					t.Errorf("%s with %q to %q: %v", operation, name, hit, err)
				}
			}
		}
	}
	for name := range servers.WrongAnswers() { // only a lasting fault leads to an abort
		if got, want := distinct(covered[name]), distinct(service.Kinds); n == lasting && !slices.Equal(got, want) {
			t.Errorf("%q was given to %q, want %q", name, got, want)
		}
	}
}

func distinct(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
