// Package url opens the object store that a URL names:
//
//	s3://BUCKET/PREFIX?endpoint=URL&region=NAME&path-style=true&signed-payload=true&class=STANDARD_IA&profile=NAME
//	gs://BUCKET/PREFIX?class=NEARLINE&credentials=FILE&endpoint=URL
//	az://CONTAINER/PREFIX?account=NAME&class=Cool&endpoint=URL
//	file:///DIRECTORY
//
// Each takes part-size=BYTES and parallel=N too. A URL holds no secrets.
//
// It owns: the form of the URLs. It must not know what the stores are for. It
// starts no goroutine.
package url

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/azure"
	"github.com/strakefs/strake/internal/backend/object/dir"
	"github.com/strakefs/strake/internal/backend/object/gcs"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/s3"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Secrets are explicit credentials, which take precedence over the provider's default sources. All are optional.
type Secrets struct {
	AccessKey, SecretKey         string // of S3; AccessKey also names the account of Azure, unless the URL does
	ConnectionString, AccountKey string // of Azure
}

// Scheme opens the stores of one scheme.
type Scheme struct {
	// Parameters lists the allowed query parameters, besides those common to all schemes.
	Parameters []string
	Open       func(ctx context.Context, l Location) (object.Store, error)
	// Archives lists the storage classes whose objects must be restored before a read. They are rejected,
	// because data written to them would be unreadable.
	Archives []string
}

// Location is a parsed URL, with the credentials and options for opening it.
type Location struct {
	Bucket     string // the host of the URL
	Path       string // with its leading slash
	Parameters map[string]string
	Secrets    Secrets
	Provider   provider.Options // without Prefix
}

// providerOptions returns l.Provider with the URL's path as its Prefix.
func (l Location) providerOptions() provider.Options {
	o := l.Provider
	o.Prefix = strings.Trim(l.Path, "/")
	return o
}

// Registry maps URL schemes to their implementations.
type Registry map[string]Scheme

// All returns all supported schemes.
func All() Registry {
	return Registry{
		"s3":   {[]string{"endpoint", "region", "path-style", "signed-payload", "class", "profile"}, openS3, []string{"GLACIER", "DEEP_ARCHIVE"}},
		"gs":   {[]string{"endpoint", "class", "credentials"}, openGCS, nil},
		"az":   {[]string{"endpoint", "account", "class"}, openAzure, []string{"Archive"}},
		"file": {nil, openDir, nil},
	}
}

// Open opens the store that a URL names. The URL's parameters override o, and o.Prefix is ignored. A malformed
// URL yields fsapi.Invalid. The error does not quote the URL, which may contain a secret.
func (r Registry) Open(ctx context.Context, raw string, secrets Secrets, o provider.Options) (object.Store, error) {
	s, l, err := r.parse(raw)
	if err != nil {
		return nil, err
	}
	l.Secrets, l.Provider = secrets, o
	if err := l.parseCommon(); err != nil {
		return nil, err
	}
	return s.Open(ctx, l)
}

// Check validates a URL without opening the store.
func (r Registry) Check(raw string) error {
	_, l, err := r.parse(raw)
	if err == nil {
		err = l.parseCommon()
	}
	return err
}

func (r Registry) parse(raw string) (Scheme, Location, error) {
	u, err := url.Parse(raw)
	if err != nil {
		return Scheme{}, Location{}, fsapi.Errorf(fsapi.Invalid, "the URL of an object store is malformed")
	}
	s, ok := r[u.Scheme]
	switch {
	case !ok:
		return s, Location{}, fsapi.Errorf(fsapi.Invalid, "scheme %q: want one of %s", u.Scheme, strings.Join(slices.Sorted(maps.Keys(r)), ", "))
	case u.User != nil:
		return s, Location{}, fsapi.Errorf(fsapi.Invalid, "%s URL: credentials do not belong into it", u.Scheme)
	case u.Fragment != "" || u.Opaque != "":
		return s, Location{}, fsapi.Errorf(fsapi.Invalid, "%s URL: want %s://BUCKET/PREFIX?NAME=VALUE", u.Scheme, u.Scheme)
	case (u.Host == "") != (u.Scheme == "file"):
		return s, Location{}, fsapi.Errorf(fsapi.Invalid, "%s URL: want s3://BUCKET, gs://BUCKET, az://CONTAINER or file:///DIRECTORY", u.Scheme)
	}
	l := Location{Bucket: u.Host, Path: u.Path, Parameters: map[string]string{}}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return s, l, fsapi.Errorf(fsapi.Invalid, "%s URL: its parameters are malformed", u.Scheme)
	}
	known := append([]string{"part-size", "parallel"}, s.Parameters...)
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if !slices.Contains(known, name) {
			return s, l, fsapi.Errorf(fsapi.Invalid, "%s URL: parameter %q is not known: there are %s", u.Scheme, name, strings.Join(known, ", "))
		}
		if len(query[name]) != 1 || query[name][0] == "" {
			return s, l, fsapi.Errorf(fsapi.Invalid, "%s URL: parameter %q wants one value", u.Scheme, name)
		}
		l.Parameters[name] = query[name][0]
	}
	if class := l.Parameters["class"]; slices.ContainsFunc(s.Archives, func(a string) bool { return strings.EqualFold(a, class) }) {
		return s, l, fsapi.Errorf(fsapi.Invalid, "%s URL: objects of class %s cannot be read back before the provider has restored them, "+
			"which takes hours: choose a class that is read at once", u.Scheme, class)
	}
	return s, l, nil
}

// Bounds of the parameters that all schemes take.
const (
	minPartSize, maxPartSize = 1 << 20, 5 << 30 // bytes; S3 takes no larger parts
	maxParallel              = 256
)

// parseCommon applies the parameters that all schemes accept, and validates the boolean ones.
func (l *Location) parseCommon() error {
	if text, ok := l.Parameters["part-size"]; ok {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < minPartSize || n > maxPartSize {
			return fsapi.Errorf(fsapi.Invalid, "part-size %q: want %d to %d bytes", text, minPartSize, int64(maxPartSize))
		}
		l.Provider.PartSize = n
	}
	if text, ok := l.Parameters["parallel"]; ok {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxParallel {
			return fsapi.Errorf(fsapi.Invalid, "parallel %q: want 1 to %d", text, maxParallel)
		}
		l.Provider.Parallel = n
	}
	if err := l.checkBool("path-style"); err != nil {
		return err
	}
	return l.checkBool("signed-payload")
}

func (l *Location) checkBool(name string) error {
	switch text := l.Parameters[name]; text {
	case "", "true", "false":
		return nil
	default:
		return fsapi.Errorf(fsapi.Invalid, "%s %q: want true or false", name, text)
	}
}

func openS3(ctx context.Context, l Location) (object.Store, error) {
	p := l.Parameters
	return asStore(s3.Open(ctx, s3.Options{
		Bucket: l.Bucket, Endpoint: p["endpoint"], Region: p["region"],
		PathStyle: p["path-style"] == "true", SignedPayload: p["signed-payload"] == "true",
		Class: p["class"], Profile: p["profile"],
		AccessKey: l.Secrets.AccessKey, SecretKey: l.Secrets.SecretKey, Options: l.providerOptions(),
	}))
}

func openGCS(ctx context.Context, l Location) (object.Store, error) {
	p := l.Parameters
	return asStore(gcs.Open(ctx, gcs.Options{
		Bucket: l.Bucket, Endpoint: p["endpoint"], Class: p["class"], CredentialsFile: p["credentials"], Options: l.providerOptions(),
	}))
}

func openAzure(_ context.Context, l Location) (object.Store, error) {
	p := l.Parameters
	return asStore(azure.Open(azure.Options{
		Container: l.Bucket, Account: cmp.Or(p["account"], l.Secrets.AccessKey), Endpoint: p["endpoint"], Class: p["class"],
		ConnectionString: l.Secrets.ConnectionString, AccountKey: l.Secrets.AccountKey, Options: l.providerOptions(),
	}))
}

func openDir(_ context.Context, l Location) (object.Store, error) {
	o := l.Provider
	o.Prefix = ""
	return asStore(dir.Open(dir.Options{Path: l.Path, Options: o}))
}

// asStore converts the result of an Open, so that a nil *provider.Store does not become a non-nil interface.
func asStore(s *provider.Store, err error) (object.Store, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}
