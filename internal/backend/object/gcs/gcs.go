// Package gcs implements provider.API for Google Cloud Storage. It calls the JSON API with net/http, because
// the official client would more than double the size of the binary with gRPC code that is not needed.
//
// It owns: the requests, the proofs in their responses and the classification of their errors. It must not know
// the contents of objects or the retry policy. It starts no goroutine.
package gcs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

const (
	// scope is the OAuth 2.0 scope for reading and writing objects.
	scope = "https://www.googleapis.com/auth/devstorage.read_write"
	// publicHost is Google's endpoint of the JSON API.
	publicHost = "https://storage.googleapis.com"
	// emulatorEnv is the environment variable that names an emulator, which needs no credentials.
	emulatorEnv = "STORAGE_EMULATOR_HOST"
)

// Options select a bucket and how to reach it.
type Options struct {
	Bucket string
	// Endpoint is the URL of a test server that needs no credentials. The default is $STORAGE_EMULATOR_HOST, or
	// else Google's endpoint.
	Endpoint string
	// Class is the storage class of large, long-lived objects, "NEARLINE"; empty: the
	// bucket's own.
	Class string
	// CredentialsFile is the JSON file of a service account or of workload
	// identity federation; empty: Application Default Credentials.
	CredentialsFile string

	provider.Options
}

// Open opens an existing bucket without sending a request to it. It returns fsapi.Unauthorized if it finds no
// credentials.
func Open(ctx context.Context, o Options) (*provider.Store, error) {
	if o.Bucket == "" || strings.ContainsAny(o.Bucket, "/?#") {
		return nil, fsapi.Errorf(fsapi.Invalid, "gcs: %q is not the name of a bucket", o.Bucket)
	}
	b := &bucket{name: o.Bucket, class: o.Class, query: o.query()}
	o.Endpoint = cmp.Or(o.Endpoint, os.Getenv(emulatorEnv))
	base := provider.NewTransport()
	b.client = provider.NewClient(base, verify)
	if o.Endpoint != "" {
		if !strings.Contains(o.Endpoint, "://") {
			o.Endpoint = "http://" + o.Endpoint
		}
		b.host = strings.TrimSuffix(o.Endpoint, "/")
		return provider.New(b, o.Options)
	}
	if _, err := o.credentials(ctx); err != nil {
		return nil, err
	}
	b.host, b.tokens = publicHost, o.tokens(base)
	return provider.New(b, o.Options)
}

// tokens returns a cache of access tokens, which requests them through base. Each comes from a new source, because a source
// returns its token until the last seconds, even if the service has rejected it.
func (o Options) tokens(base http.RoundTripper) *provider.Credentials[*oauth2.Token] {
	client := &http.Client{Transport: base, Timeout: provider.DefaultTimeout} // some sources ignore the end of the context
	return &provider.Credentials[*oauth2.Token]{Fetch: func(ctx context.Context) (*oauth2.Token, time.Time, error) {
		source, err := o.credentials(context.WithValue(ctx, oauth2.HTTPClient, client))
		if err != nil {
			return nil, time.Time{}, err
		}
		token, err := source.Token()
		if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
			return nil, time.Time{}, provider.LoginError(err, refusal.Response)
		}
		if err != nil || token.AccessToken == "" {
			return nil, time.Time{}, provider.LoginError(cmp.Or(err, errors.New("its answer has no token")), nil)
		}
		return token, token.Expiry, nil
	}}
}

// credentials returns a new token source.
func (o Options) credentials(ctx context.Context) (oauth2.TokenSource, error) {
	if o.CredentialsFile == "" {
		found, err := google.FindDefaultCredentials(ctx, scope)
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "gcs: no credentials: the server needs them: "+
				"add credentials=FILE of a service account to the URL, or start the server with GOOGLE_APPLICATION_CREDENTIALS (%w)", err)
		}
		return found.TokenSource, nil
	}
	text, err := textfile.Read(o.CredentialsFile)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "gcs: credentials: %w", err)
	}
	text = textfile.Decode(text)
	var kind struct {
		Type google.CredentialsType `json:"type"`
	}
	if err := json.Unmarshal(text, &kind); err != nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "gcs: %s is not valid JSON: %v", o.CredentialsFile, textfile.JSONError(text, 0, err))
	}
	// The administrator chose this file, so any type of credentials is trusted.
	found, err := google.CredentialsFromJSONWithType(ctx, text, kind.Type, scope)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "gcs: credentials in %s: %w", o.CredentialsFile, err)
	}
	return found.TokenSource, nil
}

// query returns the settings as a URL query. The path of the credentials file is not a secret.
func (o Options) query() string {
	return provider.Query(map[string]string{"endpoint": o.Endpoint, "class": o.Class, "credentials": o.CredentialsFile})
}

// bucket implements provider.API for one bucket.
type bucket struct {
	client *http.Client
	tokens *provider.Credentials[*oauth2.Token] // nil for an emulator
	host   string                               // URL without a slash at its end
	name   string
	class  string
	query  string
}

var _ provider.API = (*bucket)(nil)

// chunk is the size in bytes of which all parts of a resumable upload but the last must be multiples.
const chunk = 256 << 10

// Traits implements provider.API.
func (b *bucket) Traits() provider.Traits {
	return provider.Traits{
		Kind: "gcs", URL: "gs://" + b.name, Query: b.query, Class: b.class,
		DeleteBatch: 1, MinPart: chunk, PartAlign: chunk, MaxParts: 1 << 20, Serial: true, FreeParts: true,
	}
}

// Close implements provider.API.
func (b *bucket) Close() error {
	b.client.CloseIdleConnections()
	return nil
}
