package action

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

const role = "arn:aws:iam::123456789012:role/ci"

// cloud is GitHub's token service and AWS's STS. Tokens and credentials work only in the hour in which they were made.
type cloud struct {
	s3   *servers.S3Server
	hour atomic.Int64
	end  atomic.Int64 // of the last credentials, in Unix seconds
}

func (c *cloud) stamp(what string) string { return fmt.Sprint(what, "-of-hour-", c.hour.Load()) }

func (c *cloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/token" && r.Header.Get("Authorization") == "Bearer of-the-job" && r.FormValue("audience") == "sts.amazonaws.com":
		fmt.Fprintf(w, `{"value":%q}`, c.stamp("token"))
	case r.PostFormValue("WebIdentityToken") != c.stamp("token") || r.PostFormValue("RoleArn") != role:
		servers.Refuse(w, http.StatusForbidden, "AccessDenied", "Not authorized to assume the role")
	default:
		end := time.Now().Add(3 * time.Second)
		c.end.Store(end.Unix())
		fmt.Fprintf(w, "<Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey><SessionToken>%s</SessionToken><Expiration>%s</Expiration></Credentials>",
			c.s3.AccessKey, c.s3.SecretKey, c.stamp("session"), end.UTC().Format(time.RFC3339))
	}
}

// expires is the rule of a bucket that refuses the credentials of earlier hours.
func (c *cloud) expires(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if r.Header.Get("X-Amz-Security-Token") != c.stamp("session") {
		servers.Refuse(w, http.StatusBadRequest, "ExpiredToken", "The provided token has expired.")
		return
	}
	r.Header.Del("X-Amz-Security-Token")
	next.ServeHTTP(w, r)
}

// TestRole: a job saves what it writes after its first credentials, and those of its environment, have expired.
func TestRole(t *testing.T) {
	harness.Slow(t)
	c := &cloud{s3: servers.S3(t)}
	c.s3.Bucket(t, "actions")
	services := httptest.NewServer(c)
	t.Cleanup(services.Close)
	bucket := "s3://actions/strake?path-style=true&region=us-east-1&endpoint=" + c.s3.Like(t, c.expires)
	static := []string{"AWS_ACCESS_KEY_ID=" + c.s3.AccessKey, "AWS_SECRET_ACCESS_KEY=" + c.s3.SecretKey}
	env := append([]string{
		"AWS_ENDPOINT_URL_STS=" + services.URL, "AWS_SESSION_TOKEN=" + c.stamp("session"),
		"ACTIONS_ID_TOKEN_REQUEST_URL=" + services.URL + "/token?api-version=2.0", "ACTIONS_ID_TOKEN_REQUEST_TOKEN=of-the-job",
	}, static...)

	j := newJob(t, bucket, "role", role)
	j.env = env
	at := j.begin()
	harness.Until(t, "the credentials have expired", func() bool { return time.Now().Unix() >= c.end.Load() })
	c.hour.Add(1)
	write(t, "late", at, "a")
	if !j.end() || strings.Contains(j.log.String(), c.s3.SecretKey) || strings.Contains(j.log.String(), "::warning") {
		t.Fatalf("the end:\n%s", &j.log)
	}

	// Credentials that nothing renews work, with a warning.
	j = newJob(t, bucket)
	j.env = append([]string{"AWS_SESSION_TOKEN=" + c.stamp("session")}, static...)
	holds(t, "late", j.begin(), "a")
	if !j.end() || !strings.Contains(j.log.String(), "::warning title=Strake::AWS_SESSION_TOKEN") {
		t.Errorf("without a role:\n%s", &j.log)
	}

	for want, env := range map[string][]string{"Not authorized to assume the role": env, "id-token: write": env[:2]} {
		j = newJob(t, bucket, "role", role+"-other")
		j.env = env
		if j.step("main.js") || !strings.Contains(j.log.String(), want) || !j.end() {
			t.Errorf("want %q:\n%s", want, &j.log)
		}
	}
}

// TestQueue: GitHub cancels all waiting jobs of a concurrency group but one, unless the group has queue: max.
func TestQueue(t *testing.T) {
	b, err := os.ReadFile(filepath.Join("..", "..", "docs", "guides", "containers.md"))
	if err != nil {
		t.Fatal(err)
	}
	groups := strings.Split(string(b), " concurrency:")[1:]
	for _, rest := range groups {
		if group, _, _ := strings.Cut(rest, "steps:"); !strings.Contains(group, " queue: max") {
			t.Errorf("this group loses waiting jobs: %s", group)
		}
	}
	if len(groups) == 0 {
		t.Error("the manual's workflow has no concurrency group")
	}
}
