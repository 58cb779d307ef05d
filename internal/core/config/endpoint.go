package config

import (
	"cmp"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/core/textfile"
)

// The AWS SDK ignores AWS_ENDPOINT, which programs built on Rust's object_store read, such as ZeroFS. Strake honours
// it only for a new store or drive, and records it there: an existing bucket must not change its provider because
// the environment of some other program has the variable.

// EndpointFile is the name of the file in a data directory that holds Config.Endpoint.
const EndpointFile = "endpoint"

// envEndpoint returns the S3 endpoint of an environment that has AWS_ENDPOINT, and otherwise "". The SDK's own
// variables win over it.
func envEndpoint(getenv func(string) string) string {
	at := strings.TrimSpace(getenv("AWS_ENDPOINT"))
	if at != "" && !strings.Contains(at, "://") {
		at = "https://" + at
	}
	if at == "" {
		return ""
	}
	return cmp.Or(sdkEndpoint(getenv), at)
}

// sdkEndpoint returns the S3 endpoint that the AWS SDK takes from an environment, or "".
func sdkEndpoint(getenv func(string) string) string {
	if getenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS") == "true" {
		return ""
	}
	return cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"))
}

// withEndpoint returns the URL of an S3 bucket with an endpoint, and with the environment's region. It returns any
// other location unchanged, and also a URL that names an endpoint already.
func withEndpoint(getenv func(string) string, where, endpoint string) string {
	u, err := url.Parse(where)
	if err != nil || u.Scheme != "s3" || endpoint == "" || u.Query().Has("endpoint") {
		return where
	}
	q := u.Query()
	q.Set("endpoint", endpoint)
	if region := cmp.Or(q.Get("region"), getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION")); region != "" {
		q.Set("region", region)
	}
	u.RawQuery = strings.NewReplacer("%3A", ":", "%2F", "/").Replace(q.Encode()) // people read this URL
	return u.String()
}

// WithSDKEndpoint returns the URL of a bucket with the endpoint and region that the AWS SDK takes from an environment. Without
// them, a machine that has only the recovery kit would look for the bucket at Amazon.
func WithSDKEndpoint(getenv func(string) string, where string) string {
	return withEndpoint(getenv, where, sdkEndpoint(getenv))
}

// NewDriveAt returns the location to record for a new drive: where, with AWS_ENDPOINT if that applies to it.
func NewDriveAt(getenv func(string) string, where string) string {
	return withEndpoint(getenv, where, envEndpoint(getenv))
}

// RecallEndpoint puts AWS_ENDPOINT into Engine.URL if the data directory is new. If the directory began with that
// variable, its recorded value stands in for a missing one. ignored reports that the variable is set, but the
// directory began without it.
func (c *Config) RecallEndpoint(getenv func(string) string) (ignored bool) {
	at := envEndpoint(getenv)
	if _, err := os.Stat(filepath.Join(c.Data.Dir, "keyring")); !os.IsNotExist(err) {
		kept, err := textfile.Read(filepath.Join(c.Data.Dir, EndpointFile))
		if err != nil {
			return sdkEndpoint(getenv) == "" && withEndpoint(getenv, c.Engine.URL, at) != c.Engine.URL
		}
		at = cmp.Or(at, sdkEndpoint(getenv), strings.TrimSpace(string(kept)))
	}
	if where := withEndpoint(getenv, c.Engine.URL, at); where != c.Engine.URL {
		c.Engine.URL, c.Endpoint = where, at
	}
	return false
}
