package action

import (
	"os"
	"os/exec"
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
			if name == "the end waits" {
				logged, _ := filepath.Glob(filepath.Join(j.dir, "unsaved-*", "intent", "*"))
				if len(logged) == 0 || !strings.Contains(j.log.String(), "kept in "+filepath.Dir(filepath.Dir(logged[0]))) {
					t.Fatalf("the intent log %q is gone, or is not named", logged)
				}
				if !strings.Contains(j.log.String(), "batches of metadata changes") {
					t.Error("the log does not say what is unsaved")
				}
				j.storeUnsaved(filepath.Dir(filepath.Dir(logged[0])))
			}
			next := newJob(t, bucket, "read-only", "true")
			next.env = j.env
			at = next.begin()
			holds(t, "early", at, "early")
			if _, err := os.Stat(filepath.Join(at, "late")); err != nil && name == "the end waits" {
				t.Error(err)
			}
			next.end()
		})
	}
}

// storeUnsaved follows the advice of a job that has kept its data directory.
func (j *job) storeUnsaved(data string) {
	t := j.t
	write(t, password+"\n", j.dir, "password")
	server := exec.CommandContext(t.Context(), harness.Program(t), "serve", "--data", data, "--bucket", j.inputs["bucket"],
		"--password-file", filepath.Join(j.dir, "password"), "--listen", "off")
	server.Env, server.Stderr = append([]string{"STRAKE_MACHINE_SYNC=off"}, j.env...), t.Output()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	harness.Until(t, "the server answers", func() bool {
		return exec.CommandContext(t.Context(), harness.Program(t), "--data", data, "ls", "/").Run() == nil
	})
	_ = server.Process.Signal(os.Interrupt)
	if err := server.Wait(); err != nil {
		t.Fatal(err)
	}
}
