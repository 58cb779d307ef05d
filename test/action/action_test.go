package action

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

func write(t *testing.T, data string, path ...string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(path...), []byte(data), 0o644); err != nil {
		t.Fatal(err)
	}
}

func holds(t *testing.T, want string, path ...string) {
	t.Helper()
	if b, err := os.ReadFile(filepath.Join(path...)); err != nil || string(b) != want {
		t.Errorf("%s has %q, %v; want %q", filepath.Join(path...), b, err, want)
	}
}

// TestJobs runs jobs one after the other on one bucket.
func TestJobs(t *testing.T) {
	bucket := "file://" + t.TempDir()
	first := newJob(t, bucket, "path", "cache of ours")
	at := first.begin()
	if want := filepath.Join(first.dir, "workspace", "cache of ours"); at != want {
		t.Errorf("path is %s, want %s", at, want)
	}
	if got := first.values("output")["existed"]; got != "false" {
		t.Errorf("existed is %s for a new bucket", got)
	}
	write(t, "built", at, "object")
	if !first.end() {
		t.Fatalf("the job did not save:\n%s", &first.log)
	}

	second := newJob(t, bucket)
	at = second.begin()
	if got := second.values("output")["existed"]; got != "true" {
		t.Errorf("existed is %s for a bucket with a file", got)
	}
	holds(t, "built", at, "object")

	// A job that reads follows the one that writes.
	reader := newJob(t, bucket, "read-only", "true")
	seen := reader.begin()
	holds(t, "built", seen, "object")
	if err := os.WriteFile(filepath.Join(seen, "x"), nil, 0o644); err == nil {
		t.Error("a read-only job can write")
	}
	if !reader.end() || !second.end() {
		t.Errorf("the end failed:\n%s%s", &reader.log, &second.log)
	}
}

// TestVolume has volumes of their own in one bucket.
func TestVolume(t *testing.T) {
	bucket := "file://" + t.TempDir()
	j := newJob(t, bucket, "volume", "go-build", "options", "noatime")
	write(t, "1", j.begin(), "a")
	if !j.end() {
		t.Fatalf("the job did not save:\n%s", &j.log)
	}
	j = newJob(t, bucket)
	if at := j.begin(); j.values("output")["existed"] != "false" {
		t.Errorf("%s has files of another volume", at)
	}
	if !j.end() {
		t.Errorf("the end failed:\n%s", &j.log)
	}
}

// shortTerm makes a job notice quickly that another one has died.
const shortTerm = "STRAKE_WRITER_TIMEOUT=1s"

// TestSecondWriterWaits: the later job starts when the earlier one has saved everything.
func TestSecondWriterWaits(t *testing.T) {
	bucket := "file://" + t.TempDir()
	first, second := newJob(t, bucket), newJob(t, bucket)
	a := first.begin()
	second.env = []string{"STRAKE_WRITER_TIMEOUT=24s"} // it looks every two seconds
	started := make(chan bool, 1)
	go func() { started <- second.step("main.js") }()
	harness.Until(t, "the second job waits", func() bool {
		logs, _ := filepath.Glob(filepath.Join(second.dir, "temp", "*", "log"))
		said, _ := os.ReadFile(strings.Join(logs, ""))
		return len(started) > 0 || strings.Contains(string(said), "waiting for another server")
	})
	t.Cleanup(func() { second.step("post.js") })
	write(t, "late", a, "a")
	if !first.end() {
		t.Errorf("the first job did not save:\n%s", &first.log)
	}
	if !<-started {
		t.Fatalf("the second job did not start:\n%s", &second.log)
	}
	holds(t, "late", second.values("output")["path"], "a")
	if !second.end() {
		t.Errorf("the second job did not save:\n%s", &second.log)
	}
}

// TestTwoWriters: a later job that does not wait takes the bucket over, and the earlier one is told.
func TestTwoWriters(t *testing.T) {
	bucket := "file://" + t.TempDir()
	first, second := newJob(t, bucket), newJob(t, bucket)
	a := first.begin()
	write(t, "first", a, "a")
	second.env = []string{"STRAKE_WAIT_FOR_WRITER=false"}
	b := second.begin()
	write(t, "second", b, "b")
	// The first server refuses this at once if its own upload has already met the second.
	if err := os.WriteFile(filepath.Join(a, "late"), []byte("late"), 0o644); err != nil && !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	if first.end() {
		t.Errorf("the first job ended well:\n%s", &first.log)
	}
	if said := first.log.String(); !strings.Contains(said, "::error") || !strings.Contains(said, "Only one job may write at a time") || !strings.Contains(said, "queue: max") {
		t.Errorf("the first job was told:\n%s", said)
	}
	if !second.end() {
		t.Errorf("the second job did not save:\n%s", &second.log)
	}
	third := newJob(t, bucket, "read-only", "true")
	holds(t, "second", third.begin(), "b")
	third.end()
}

// TestKilledServer: the job is told what it lost, and the next one goes on.
func TestKilledServer(t *testing.T) {
	bucket := "file://" + t.TempDir()
	j := newJob(t, bucket)
	at := j.begin()
	f, err := os.Create(filepath.Join(at, "synced"))
	if err == nil {
		_, err = f.WriteString("kept")
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	b, err := os.ReadFile(filepath.Join(j.values("state")["dir"], "pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	harness.Until(t, "the server is gone", func() bool { return syscall.Kill(pid, 0) != nil })
	if os.WriteFile(filepath.Join(at, "late"), nil, 0o644) == nil {
		t.Error("a write succeeds without a server")
	}
	if j.end() || !strings.Contains(j.log.String(), "Not everything") {
		t.Errorf("the job was told:\n%s", &j.log)
	}
	j = newJob(t, bucket)
	j.env = []string{shortTerm}
	holds(t, "kept", j.begin(), "synced")
	j.end()
}

// TestBadInput: each message names the input, and nothing is left.
func TestBadInput(t *testing.T) {
	bucket := "file://" + t.TempDir()
	for _, tc := range []struct{ name, value, want string }{
		{"bucket", "", "bucket: give a URL"},
		{"bucket", "my-bucket", `bucket: "my-bucket" is not a URL`},
		{"password", "", "password: it is empty"},
		{"read-only", "maybe", `read-only: "maybe" is neither true nor false`},
		{"outage-minutes", "soon", `outage-minutes: "soon" is not a number`},
		{"role", role, "role: it is for buckets with s3://"},
		{"path", ".", "the workspace itself"},
		{"binary", "missing", "is not a program"},
		{"version", "v1.2.3", `"binary" or "version", not both`},
		{"options", "fast", "fast"},
		{"volume", "a/b", "a/b"},
	} {
		t.Run(tc.name+" "+tc.value, func(t *testing.T) {
			j := newJob(t, bucket, tc.name, tc.value)
			if j.step("main.js") {
				t.Errorf("it is taken:\n%s", &j.log)
			}
			if !j.step("post.js") {
				t.Error("the end of the job fails, too")
			}
			if said := j.log.String(); !strings.Contains(said, "::error title=Strake::") || !strings.Contains(said, tc.want) {
				t.Errorf("it says:\n%s", said)
			}
			if left, _ := os.ReadDir(filepath.Join(j.dir, "temp")); len(left) > 0 {
				t.Errorf("it leaves %v", left)
			}
		})
	}
}

// TestWrongPassword: what is there is not touched.
func TestWrongPassword(t *testing.T) {
	bucket := "file://" + t.TempDir()
	j := newJob(t, bucket)
	write(t, "mine", j.begin(), "a")
	j.end()
	j = newJob(t, bucket, "password", "another one")
	if j.step("main.js") || !strings.Contains(j.log.String(), "password") {
		t.Errorf("it says:\n%s", &j.log)
	}
	if !j.step("post.js") {
		t.Errorf("the end says it again:\n%s", &j.log)
	}
}

// TestS3 keeps everything on a server that speaks S3, and takes strake from a release.
func TestS3(t *testing.T) {
	s3 := servers.S3(t)
	s3.Bucket(t, "actions")
	releases := release(t, "v1.2.3", "#!/bin/sh\nexec '"+harness.Program(t)+"' \"$@\"\n")
	for _, want := range []string{"false", "true"} {
		j := newJob(t, "s3://actions/strake?path-style=true&region=us-east-1&endpoint="+s3.Endpoint, "binary", "")
		j.env = []string{
			"AWS_ACCESS_KEY_ID=" + s3.AccessKey, "AWS_SECRET_ACCESS_KEY=" + s3.SecretKey,
			"GITHUB_SERVER_URL=" + releases, "GITHUB_ACTION_REPOSITORY=strakefs/strake", "GITHUB_ACTION_REF=v1.2.3",
		}
		at := j.begin()
		if got := j.values("output")["existed"]; got != want {
			t.Errorf("existed is %s, want %s", got, want)
		}
		write(t, "artifact", at, "a")
		if !j.end() || strings.Contains(j.log.String(), s3.SecretKey) {
			t.Errorf("the end:\n%s", &j.log)
		}
	}
	j := newJob(t, "file://"+t.TempDir(), "binary", "", "version", "v1.2.4")
	j.env = []string{"GITHUB_SERVER_URL=" + releases, "GITHUB_ACTION_REPOSITORY=strakefs/strake"}
	if j.step("main.js") || !strings.Contains(j.log.String(), "Is there such a release?") {
		t.Errorf("a release that is not there:\n%s", &j.log)
	}
	j.step("post.js")
}

// release serves a release, and returns the address of what is GitHub to the action.
func release(t *testing.T, version, program string) string {
	t.Helper()
	var archive bytes.Buffer
	z := gzip.NewWriter(&archive)
	tw := tar.NewWriter(z)
	name := "strake_" + version[1:] + "_linux_" + runtime.GOARCH
	for _, err := range []error{
		tw.WriteHeader(&tar.Header{Name: name + "/strake", Mode: 0o755, Size: int64(len(program))}),
		func() error { _, err := tw.Write([]byte(program)); return err }(),
		tw.Close(), z.Close(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	at := "/strakefs/strake/releases/download/" + version + "/"
	files := map[string][]byte{
		at + name + ".tar.gz": archive.Bytes(),
		at + "SHA256SUMS":     fmt.Appendf(nil, "%x  %s.tar.gz\n", sha256.Sum256(archive.Bytes()), name),
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if b, ok := files[r.URL.Path]; ok {
			_, _ = w.Write(b)
			return
		}
		http.NotFound(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL
}
