package s3

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/strakefs/strake/internal/auth/iam"
)

// Programs that retry outdated credentials stop nobody else at their address. A chosen secret that is being guessed
// is not checked.
func TestStaleCredentialsLockNobodyOut(t *testing.T) {
	r := newRig(t)
	key := func(id string) aws.Credentials {
		k, err := r.users.CreateKey(t.Context(), iam.AccessKey{User: "admin", ID: id, Secret: "secret of " + id})
		must(t, err)
		return aws.Credentials{AccessKeyID: k.ID, SecretAccessKey: k.Secret}
	}
	status := func(ctx context.Context, c aws.Credentials) int {
		req, w := httptest.NewRequestWithContext(ctx, "HEAD", "/box", nil), httptest.NewRecorder()
		req.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		must(t, v4.NewSigner().SignHTTP(t.Context(), c, req, "UNSIGNED-PAYLOAD", "s3", "us-east-1", time.Now()))
		r.door.ServeHTTP(w, req)
		return w.Code
	}
	neighbour, guessed := key("neighbour"), key("guessed")
	gone, cancel := context.WithCancel(t.Context()) // so that the delays queue up, and are not waited for
	cancel()
	for range 50 {
		status(gone, aws.Credentials{AccessKeyID: "deleted", SecretAccessKey: "former secret"})
		status(gone, aws.Credentials{AccessKeyID: "STEXPIRED", SecretAccessKey: "former secret", SessionToken: "former token"})
		status(gone, aws.Credentials{AccessKeyID: r.admin.ID, SecretAccessKey: "former secret"})
		status(gone, aws.Credentials{AccessKeyID: "guessed", SecretAccessKey: "former secret"})
	}
	if !r.users.Guard().Throttled("192.0.2.1") {
		t.Error("wrong signatures for a chosen secret do not count as guesses")
	}
	for _, c := range []aws.Credentials{neighbour, {AccessKeyID: r.admin.ID, SecretAccessKey: r.admin.Secret}} {
		if got := status(t.Context(), c); got != http.StatusOK {
			t.Errorf("%s: status %d", c.AccessKeyID, got)
		}
	}
	for range 50 { // a queue that does not drain while the test runs
		_ = r.users.Guard().Failed(gone, iam.Attempt{From: "192.0.2.1", Name: "guessed"}, nil)
	}
	if got := status(t.Context(), guessed); got != http.StatusServiceUnavailable {
		t.Errorf("the right guess has status %d", got)
	}
}
