// Package azure implements provider.API with block blobs in a container of Azure Blob Storage.
//
// It owns: the requests, the proofs in their responses and the classification of their errors. It must not know
// the contents of objects or the retry policy. It starts no goroutine.
package azure

import (
	"cmp"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Environment variables that Azure's own tools read.
const (
	connectionEnv = "AZURE_STORAGE_CONNECTION_STRING"
	accountEnv    = "AZURE_STORAGE_ACCOUNT"
	keyEnv        = "AZURE_STORAGE_KEY"
)

// Options select a container and how to reach it. Credentials come from the first available of
// ConnectionString, AccountKey, $AZURE_STORAGE_CONNECTION_STRING, $AZURE_STORAGE_KEY and the SDK's default
// chain (environment, workload identity, managed identity, CLI login).
type Options struct {
	Container string
	// Account is the name of the storage account; empty: that of the connection
	// string or of $AZURE_STORAGE_ACCOUNT.
	Account string
	// Endpoint is the URL of the account's blob service; empty:
	// https://ACCOUNT.blob.core.windows.net.
	Endpoint string
	// Class is the access tier of large, long-lived blobs, "Cool"; empty: the account's own.
	Class string
	// ConnectionString and AccountKey are secrets.
	ConnectionString, AccountKey string

	provider.Options
}

// Open opens an existing container without sending a request to it. It returns fsapi.Unauthorized if it finds
// no credentials.
func Open(o Options) (*provider.Store, error) {
	if o.Container == "" || strings.ContainsAny(o.Container, "/?#") {
		return nil, fsapi.Errorf(fsapi.Invalid, "azure: %q is not the name of a container", o.Container)
	}
	query := o.query()
	o.applyEnv()
	conns := provider.NewClient(provider.NewTransport(), verify)
	client, err := o.client(conns, func() (azcore.TokenCredential, error) { return azidentity.NewDefaultAzureCredential(nil) })
	if err != nil {
		return nil, err
	}
	b := &bucket{client: client, conns: conns, traits: provider.Traits{
		Kind: "azure", URL: "az://" + o.Container, Query: query, Class: o.Class,
		DeleteBatch: 256, MaxParts: 50_000, MinPart: 1, MaxSinglePut: provider.MaxSinglePut,
	}}
	return provider.New(b, o.Options)
}

// applyEnv fills in unset options from the environment.
func (o *Options) applyEnv() {
	o.Account = cmp.Or(o.Account, os.Getenv(accountEnv))
	if o.ConnectionString == "" && o.AccountKey == "" {
		o.ConnectionString = os.Getenv(connectionEnv)
		o.AccountKey = os.Getenv(keyEnv)
	}
}

// client returns a container client for the configured kind of credentials. Without a key it calls find.
func (o *Options) client(conns *http.Client, find func() (azcore.TokenCredential, error)) (*container.Client, error) {
	opts := &container.ClientOptions{}
	opts.Transport = conns
	opts.Retry = policy.RetryOptions{MaxRetries: -1} // provider.Store does the retries
	opts.PerCallPolicies = []policy.Policy{&serverTime{}}
	if o.ConnectionString != "" {
		c, err := container.NewClientFromConnectionString(o.ConnectionString, o.Container, opts)
		return c, invalid(err, "the connection string")
	}
	at, err := o.url()
	if err != nil {
		return nil, err
	}
	if o.AccountKey != "" {
		key, err := container.NewSharedKeyCredential(o.Account, o.AccountKey)
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "azure: the account's key is not valid base64")
		}
		c, err := container.NewClientWithSharedKeyCredential(at, key, opts)
		return c, invalid(err, "the endpoint")
	}
	tokens := &tokenSource{find: find}
	if err := tokens.reset(); err != nil {
		return nil, fsapi.Codef(fsapi.Unauthorized, fsapi.CodeBucketKeys, "azure: no credentials: the server needs them: "+
			"store a drive's key with --access-key ACCOUNT of 'strake drive add' or 'strake drive set', "+
			"or start the server with %s (%w)", connectionEnv, err)
	}
	opts.PerCallPolicies = append(opts.PerCallPolicies, tokens)
	c, err := container.NewClient(at, tokens, opts)
	return c, invalid(err, "the endpoint")
}

// invalid replaces a non-nil err by an error that names only the rejected setting, because the SDK's text may
// contain a secret.
func invalid(err error, what string) error {
	if err == nil {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "azure: %s is not valid", what)
}

// url returns the container's URL.
func (o *Options) url() (string, error) {
	if o.Endpoint == "" && o.Account == "" {
		return "", fsapi.Errorf(fsapi.Invalid, "azure: no account: add ?account=NAME, or set %s", accountEnv)
	}
	at := cmp.Or(o.Endpoint, "https://"+o.Account+".blob.core.windows.net")
	u, err := url.Parse(at)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
		return "", fsapi.Errorf(fsapi.Invalid, "azure: the endpoint must be https://HOST, without name, password and parameters")
	}
	return u.JoinPath(o.Container).String(), nil
}

// query returns the settings as a URL query, without credentials.
func (o *Options) query() string {
	return provider.Query(map[string]string{"account": o.Account, "endpoint": o.Endpoint, "class": o.Class})
}

// bucket implements provider.API for one container.
type bucket struct {
	client *container.Client
	conns  *http.Client
	traits provider.Traits
}

var _ provider.API = (*bucket)(nil)

// Traits implements provider.API.
func (b *bucket) Traits() provider.Traits { return b.traits }

// Close implements provider.API.
func (b *bucket) Close() error {
	b.conns.CloseIdleConnections()
	return nil
}
