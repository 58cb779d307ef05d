package s3

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// renewingCredentials replaces the SDK's cache, which uses credentials up to their last moment and reads files only once.
// Login tools and administrators rotate the keys in those. It is safe for concurrent use.
type renewingCredentials struct {
	provider.Credentials[aws.Credentials]
}

// newRenewingCredentials renews the credentials of source. reload reads the shared files again.
func newRenewingCredentials(source aws.CredentialsProvider, reload func(context.Context) (aws.Config, error)) *renewingCredentials {
	var last aws.Credentials
	fromFile := false
	r := &renewingCredentials{}
	r.Fetch = func(ctx context.Context) (aws.Credentials, time.Time, error) {
		if fromFile {
			if cfg, err := reload(ctx); err == nil {
				source = cfg.Credentials
			}
		}
		if cache, ok := source.(*aws.CredentialsCache); ok {
			cache.Invalidate()
		}
		found, err := source.Retrieve(ctx)
		if err == nil && !found.HasKeys() { // the SDK accepts any JSON from a container's endpoint
			err = errors.New("the answer of their source has no keys")
		}
		switch {
		case err == nil:
			last, fromFile = found, fromFile || strings.HasPrefix(found.Source, "SharedConfigCredentials")
		case last.Source == "EC2RoleProvider": // Amazon goes on accepting these while its metadata service is down
			return last, time.Time{}, nil
		case !fromFile: // a file may be half written
			return found, time.Time{}, err
		}
		if !last.CanExpire && !fromFile { // a program that prints the keys may be slow, or prompt
			return last, time.Now().AddDate(100, 0, 0), nil
		}
		return last, last.Expires, nil
	}
	return r
}

// Retrieve implements aws.CredentialsProvider.
func (r *renewingCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	return r.Get(ctx)
}
