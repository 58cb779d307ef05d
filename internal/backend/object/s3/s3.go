// Package s3 implements provider.API for Amazon S3 and compatible services.
//
// It owns: the requests, their checksums, the proofs in their responses and the classification of their errors. It
// must not know the contents of objects or the retry policy. It starts no goroutine.
package s3

import (
	"cmp"
	"context"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Options select a bucket and how to reach it.
type Options struct {
	Bucket string
	// Endpoint is the URL of a compatible service; empty: Amazon's.
	Endpoint string
	// Region defaults to that of the environment or the shared configuration, or else us-east-1. If the service
	// reports a different region, that one is used.
	Region string
	// PathStyle puts the bucket's name into the path instead of the host name. The style is switched
	// automatically if the service requires the other one.
	PathStyle bool
	// SignedPayload signs the SHA-256 of bodies on plain HTTP even if the service verifies checksums. It is for
	// untrusted networks. With TLS, bodies are never signed.
	SignedPayload bool
	// Class is the storage class of large, long-lived objects, "STANDARD_IA"; empty: the
	// bucket's own.
	Class string
	// Profile of the shared configuration; empty: $AWS_PROFILE, or default.
	Profile string
	// AccessKey and SecretKey; empty: the standard chain, which
	// is the environment, the shared configuration and credentials files, web
	// identity, and the roles of containers and machines. With AccessKey, nothing is
	// taken from any of these, not even a region or an endpoint.
	AccessKey, SecretKey string

	provider.Options
}

const defaultRegion = "us-east-1"

// lookupTimeout limits the search for credentials and the region.
const lookupTimeout = 20 * time.Second

// Open opens an existing bucket without sending a request to it. It returns fsapi.Unauthorized if it finds no
// credentials.
func Open(ctx context.Context, o Options) (*provider.Store, error) {
	o.Counts = cmp.Or(o.Counts, &provider.Counts{})
	b, err := newBucket(ctx, o)
	if err != nil {
		return nil, err
	}
	return provider.New(b, o.Options)
}

// bucket implements provider.API for one bucket.
type bucket struct {
	client    *s3.Client
	name      string
	traits    provider.Traits
	checksums checksums
	counts    *provider.Counts
	// deletes remembers which form of batch deletion works.
	deletes deleteState
	// How PutObject and CompleteMultipartUpload spell If-Match: see conditional.
	unquotedPut, unquotedComplete atomic.Bool
}

var _ provider.API = (*bucket)(nil)

func newBucket(ctx context.Context, o Options) (*bucket, error) {
	if o.Bucket == "" || strings.ContainsAny(o.Bucket, "/?#") {
		return nil, fsapi.Errorf(fsapi.Invalid, "s3: %q is not the name of a bucket", o.Bucket)
	}
	if err := checkEndpoint(o.Endpoint); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	cfg, err := load(ctx, o)
	if err != nil {
		return nil, err
	}
	return &bucket{client: s3.NewFromConfig(cfg, o.client), name: o.Bucket, counts: o.Counts, traits: provider.Traits{
		Kind: "s3", URL: "s3://" + o.Bucket, Query: o.query(), Class: o.Class,
		// S3 allows 1000 keys, but a busy Ceph needs longer for that many than a request may take.
		DeleteBatch: 250, MinPart: 5 << 20, MaxParts: 10_000, MaxSinglePut: provider.MaxSinglePut,
	}, checksums: checksums{signed: o.SignedPayload}}, nil
}

func checkEndpoint(endpoint string) error {
	if endpoint == "" {
		return nil
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
		return fsapi.Errorf(fsapi.Invalid, "s3: the endpoint must be http://HOST or https://HOST, without name, password and parameters")
	}
	return nil
}

// load finds region and credentials.
func load(ctx context.Context, o Options) (aws.Config, error) {
	if o.AccessKey != "" { // the default configuration may name another endpoint, or ask the instance metadata service
		return aws.Config{
			Region:      cmp.Or(o.Region, defaultRegion),
			Credentials: credentials.NewStaticCredentialsProvider(o.AccessKey, o.SecretKey, ""),
		}, nil
	}
	var from []func(*config.LoadOptions) error
	if o.Region != "" {
		from = append(from, config.WithRegion(o.Region))
	}
	if o.Profile != "" {
		from = append(from, config.WithSharedConfigProfile(o.Profile))
	}
	read := func(ctx context.Context) (aws.Config, error) { return config.LoadDefaultConfig(ctx, from...) }
	cfg, err := read(ctx)
	if err != nil {
		return cfg, fsapi.Errorf(fsapi.Invalid, "s3: shared configuration: %w", err)
	}
	renewing := newRenewingCredentials(cfg.Credentials, read)
	found, err := renewing.Retrieve(ctx)
	if err != nil {
		return cfg, fsapi.Codef(fsapi.Unauthorized, fsapi.CodeBucketKeys, "s3: no credentials: give the keys of the bucket with --access-key ID of "+
			"'strake drive add', 'strake drive set', 'strake recover' or 'strake extract'. "+
			"Or use AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a profile in ~/.aws; a server sees only those that it was started with (%w)", err)
	}
	if found.Source != config.CredentialsSourceName { // the environment never changes
		cfg.Credentials = renewing
	}
	if cfg.Region == "" {
		cfg.Region = defaultRegion
	}
	return cfg, nil
}

func (o Options) client(c *s3.Options) {
	resolver := newEndpointResolver(o)
	c.Retryer, c.EndpointResolverV2 = retryer{resolver: resolver, credentials: c.Credentials}, resolver
	transport := provider.NewTransport()
	if own, ok := c.HTTPClient.(*awshttp.BuildableClient); ok { // it has the authorities of AWS_CA_BUNDLE
		transport = own.WithTransportOptions(provider.TuneTransport).GetTransport()
	}
	c.HTTPSignerV4, c.HTTPClient = signer{c.HTTPSignerV4}, provider.NewClient(transport, verify)
	c.APIOptions = append(c.APIOptions, normalizeLastModified, extractRegion)
	if o.Endpoint != "" {
		c.BaseEndpoint = &o.Endpoint
	}
	// The SDK would send checksums in trailers, which some compatible services reject; the type checksums uses
	// headers instead. Responses to range requests have no checksum to validate.
	c.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	c.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
}

// query returns the settings as a URL query, without credentials.
func (o Options) query() string {
	set := map[string]string{"endpoint": o.Endpoint, "region": o.Region, "class": o.Class, "profile": o.Profile}
	if o.PathStyle {
		set["path-style"] = "true"
	}
	if o.SignedPayload {
		set["signed-payload"] = "true"
	}
	return provider.Query(set)
}

// Traits implements provider.API.
func (b *bucket) Traits() provider.Traits { return b.traits }

// Close implements provider.API.
func (b *bucket) Close() error { return nil }
