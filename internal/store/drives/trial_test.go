package drives_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/test/servers"
)

// TestTrialFindsLaterFailures tries services on which small writes work, but large ones or a recovery would not.
func TestTrialFindsLaterFailures(t *testing.T) {
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	for want, rule := range map[string]servers.Rule{
		"may not make a multipart upload": servers.When(servers.Completes, servers.Answer(403, "AccessDenied", "no")),
		"its listing lacks": servers.Listing(func(_ *http.Request, text string) string {
			return regexp.MustCompile("(?s)<Contents>.*</Contents>").ReplaceAllString(text, "")
		}),
	} {
		err := drives.TryBucket(t.Context(), "s3://bucket?path-style=true&endpoint="+srv.Like(t, rule), api.BucketKeys{AccessKey: srv.AccessKey, SecretKey: srv.SecretKey})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
