package action

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// TestExpiredCredentials: neither a step nor the end of the job waits for ever, and the job fails with the cause.
func TestExpiredCredentials(t *testing.T) {
	harness.NightlyOnly(t)
	for name, work := range map[string]func(t *testing.T, at string){
		"a step waits": func(t *testing.T, at string) {
			harness.Until(t, "a write fails", func() bool { return os.WriteFile(filepath.Join(at, "late"), []byte("late"), 0o644) != nil })
			if os.WriteFile(filepath.Join(at, "later"), []byte("later"), 0o644) == nil {
				t.Error("a later write succeeds")
			}
		},
		"the end waits": func(t *testing.T, at string) {
			if err := os.Mkdir(filepath.Join(at, "late"), 0o755); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := &cloud{s3: servers.S3(t)}
			c.s3.Bucket(t, "actions")
			bucket := "s3://actions/strake?path-style=true&region=us-east-1&endpoint=" + c.s3.Like(t, c.expires)
			j := newJob(t, bucket, "outage-minutes", "0.05")
			keys := "aws_access_key_id=" + c.s3.AccessKey + "\naws_secret_access_key=" + c.s3.SecretKey
			write(t, "[ci]\n"+keys+"\naws_session_token="+c.stamp("session")+"\n", j.dir, "credentials")
			j.env = []string{"AWS_PROFILE=ci", "AWS_SHARED_CREDENTIALS_FILE=" + filepath.Join(j.dir, "credentials")}
			at := j.begin()
			write(t, "early", at, "early")
			c.hour.Add(1)
			work(t, at)
			if j.end() {
				t.Error("the job succeeds")
			}
			t.Log(&j.log)
			for _, want := range []string{"::warning title=Strake::AWS profile ci", "Not everything", "outage-minutes", "ExpiredToken"} {
				if !strings.Contains(j.log.String(), want) {
					t.Errorf("the log lacks %q", want)
				}
			}

			c.hour.Add(-1)
			next := newJob(t, bucket, "read-only", "true")
			next.env = j.env
			holds(t, "early", next.begin(), "early")
			next.end()
		})
	}
}
