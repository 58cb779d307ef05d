package s3

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
)

// MinIO's clients send the parameters of STS in the query.
func TestSTSInQuery(t *testing.T) {
	r := newRig(t, func(o *Options) {
		o.WebIdentity = func(_ context.Context, _, token string, _ []byte, life time.Duration) (iam.Temporary, string, error) {
			return iam.Temporary{ID: token + " for " + life.String()}, iam.EscapeName("repo:acme/app"), nil
		}
	})
	const query = "/?Action=AssumeRoleWithWebIdentity&Version=2011-06-15&WebIdentityToken=jwt&DurationSeconds=900"
	for _, c := range []struct{ method, body, want string }{
		{"POST", "", "<AccessKeyId>jwt for 15m0s<"},
		{"GET", "", "<SubjectFromWebIdentityToken>repo:acme/app<"},
		{"POST", "DurationSeconds=3600", "different values for DurationSeconds"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, r.url+query, strings.NewReader(c.body))
		must(t, err)
		resp, err := http.DefaultClient.Do(req)
		must(t, err)
		text, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || !strings.Contains(string(text), c.want) {
			t.Errorf("%s %q: %s, %v", c.method, c.body, text, err)
		}
	}
	if status, text := r.asAdmin("POST", "/?Action=AssumeRole&Version=2011-06-15", ""); status != http.StatusOK || !strings.Contains(text, "<SessionToken>") {
		t.Errorf("signed: %d %s", status, text)
	}
}

func TestBucketPolicyWithActionsOfMinIO(t *testing.T) {
	const policy = `{"Statement":[{"Effect":"Allow","Principal":"*","Action":["s3:ListenBucketNotification","admin:Heal"],"Resource":"arn:aws:s3:::box"}]}`
	if status, text := newRig(t).asAdmin("PUT", "/box?policy", policy); status != http.StatusNoContent {
		t.Errorf("%d %s", status, text)
	}
}
