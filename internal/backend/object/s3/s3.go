// Package s3 is object stores that speak Amazon's S3: Amazon's own and what is
// compatible with it.
//
// It owns: the requests, how their bodies are checked on the way, and what S3's errors
// mean. It must not know what is in the objects, nor how often a request is repeated.
// It starts no goroutine.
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

// Options say which bucket, and how to reach it.
type Options struct {
	Bucket string
	// Endpoint is the URL of a compatible service; empty: Amazon's.
	Endpoint string
	// Region; empty: the one of the environment or of the shared
	// configuration, or us-east-1. A service that names another one gets that.
	Region string
	// PathStyle puts the bucket into the path and not into the host's name. Where the
	// service wants it otherwise, that is done.
	PathStyle bool
	// SignedPayload: without TLS bodies are signed (SHA-256) even where the service
	// compares checksums: for networks that others can write to. With TLS they never
	// are.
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

// lookup bounds how long credentials and region are looked for.
const lookup = 20 * time.Second

// Open opens a bucket, which must be there. It makes no request to the bucket.
// fsapi.Unauthorized: no credentials were found.
func Open(ctx context.Context, o Options) (*provider.Store, error) {
	b, err := newBucket(ctx, o)
	if err != nil {
		return nil, err
	}
	return provider.New(b, o.Options)
}

// bucket is a provider.API.
type bucket struct {
	client *s3.Client
	name   string
	traits provider.Traits
	checks checks
	// deletes is how several objects are deleted.
	deletes deletion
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
	ctx, cancel := context.WithTimeout(ctx, lookup)
	defer cancel()
	cfg, err := load(ctx, o)
	if err != nil {
		return nil, err
	}
	return &bucket{client: s3.NewFromConfig(cfg, o.client), name: o.Bucket, traits: provider.Traits{
		Kind: "s3", URL: "s3://" + o.Bucket, Query: o.query(), Class: o.Class,
		DeleteBatch: 1000, MinPart: 5 << 20, MaxParts: 10_000, Whole: provider.Whole,
	}, checks: checks{signed: o.SignedPayload}}, nil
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
	cfg, err := config.LoadDefaultConfig(ctx, from...)
	if err != nil {
		return cfg, fsapi.Errorf(fsapi.Invalid, "s3: shared configuration: %w", err)
	}
	found, err := cfg.Credentials.Retrieve(ctx)
	if err != nil {
		return cfg, fsapi.Codef(fsapi.Unauthorized, fsapi.CodeBucketKeys, "s3: no credentials: give the keys of the bucket with --access-key ID of "+
			"'strake drive add', 'strake drive set', 'strake recover' or 'strake extract'. "+
			"Or use AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a profile in ~/.aws; a server sees only those that it was started with (%w)", err)
	}
	if fromFile(found) {
		cfg.Credentials = aws.NewCredentialsCache(&files{last: found, load: func(ctx context.Context) (aws.Credentials, error) {
			again, err := config.LoadDefaultConfig(ctx, from...)
			if err != nil {
				return aws.Credentials{}, err
			}
			return again.Credentials.Retrieve(ctx)
		}})
	}
	if cfg.Region == "" {
		cfg.Region = defaultRegion
	}
	return cfg, nil
}

func (o Options) client(c *s3.Options) {
	at := newPlace(o)
	c.Retryer, c.EndpointResolverV2 = once{place: at}, at
	if own, ok := c.HTTPClient.(*awshttp.BuildableClient); ok { // it has the authorities of AWS_CA_BUNDLE
		c.HTTPClient = own.WithTransportOptions(provider.TuneTransport)
	}
	c.HTTPSignerV4, c.HTTPClient = signer{c.HTTPSignerV4}, pacedClient{c.HTTPClient}
	c.APIOptions = append(c.APIOptions, readableTimes, regions)
	if o.Endpoint != "" {
		c.BaseEndpoint = &o.Endpoint
	}
	// Checksums go in headers, see checks: not every compatible service takes
	// them in trailers. Those of ranges are not sent.
	c.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	c.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
}

// query is the settings as a URL has them, credentials left out.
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
