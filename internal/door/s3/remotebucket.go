package s3

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// RemoteBucket describes a bucket in another metadata group. There may be thousands of them, mostly idle, so
// ListBuckets and the lifecycle scan use this summary and do not open them.
type RemoteBucket struct {
	Name     string
	Created  time.Time
	Settings []byte // the value of vfs.BucketXattr; may be empty
}

// unopened returns a bucket that has settings and access rules, but no file system.
func (rb *RemoteBucket) unopened() (*bucket, error) {
	b := &bucket{name: rb.Name, volume: rb.Name, root: fsapi.Attr{Btime: rb.Created}}
	var err error
	if len(rb.Settings) > 0 {
		err = json.Unmarshal(rb.Settings, &b.settings)
	}
	b.authorizer = &access.Bucket{Name: rb.Name, Rules: b.settings.Rules}
	return b, fsapi.Wrap(fsapi.Corrupt, err, "read the settings of bucket "+rb.Name)
}

// mayHaveLifecycle reports whether the settings have lifecycle rules or cannot be parsed.
func (rb *RemoteBucket) mayHaveLifecycle() bool {
	b, err := rb.unopened()
	return err != nil || len(b.settings.Lifecycle) > 0
}

// remoteBuckets returns the buckets of other metadata groups by name, except those that a local bucket in names hides.
func (q *request) remoteBuckets(names []string) map[string]*RemoteBucket {
	if q.opts.RemoteBuckets == nil {
		return nil
	}
	list := q.opts.RemoteBuckets(q.ctx)
	remote := make(map[string]*RemoteBucket, len(list))
	for i := range list {
		if !strings.HasPrefix(list[i].Name, ".") {
			remote[list[i].Name] = &list[i]
		}
	}
	for _, name := range names {
		delete(remote, name)
	}
	return remote
}

// bucketForListing opens a local bucket, or returns the summary of a remote one.
func (q *request) bucketForListing(name string, remote map[string]*RemoteBucket) (*bucket, error) {
	if a := remote[name]; a != nil {
		return a.unopened()
	}
	return q.openBucket(q.ctx, name)
}

// HasWebhooks reports whether a bucket may have webhooks. settings is the value of vfs.BucketXattr and may be empty.
func HasWebhooks(settings []byte) bool {
	b, err := (&RemoteBucket{Settings: settings}).unopened()
	return err != nil || len(b.settings.Webhooks) > 0
}

// IsOwnVolume reports whether stored bucket settings are those of a volume that CreateBucket has made.
func IsOwnVolume(settings []byte) bool {
	b, err := (&RemoteBucket{Settings: settings}).unopened()
	return err == nil && b.settings.OwnVolume
}

// UsesWebhook is HasWebhooks for the webhook of one name.
func UsesWebhook(settings []byte, name string) bool {
	b, err := (&RemoteBucket{Settings: settings}).unopened()
	return err != nil || slices.ContainsFunc(b.settings.Webhooks, func(r eventRule) bool { return r.Webhook == name })
}
