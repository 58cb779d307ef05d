package daemon

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// running is a server that has said that it is ready.
type running struct {
	*server
	t    *testing.T
	said map[string]string // by the first word of a line
}

// serving starts a server as a configuration wants it, until the end of the test.
func serving(t *testing.T, cfg config.Config) *running {
	t.Helper()
	r := &running{t: t, server: newServer(slog.New(slog.DiscardHandler), nil), said: map[string]string{}}
	said, out := io.Pipe()
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() {
		err := r.run(ctx, cfg, out)
		out.CloseWithError(err)
		ended <- err
	}()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	for lines := bufio.NewScanner(said); lines.Scan(); {
		word, rest, _ := strings.Cut(lines.Text(), " ")
		if r.said[word] = strings.TrimSpace(rest); word == "ready" {
			return r
		}
	}
	t.Fatalf("the server does not start: %v", r.said)
	return nil
}

// client is the first user's, at the S3 door.
func (r *running) client() *s3.Client {
	url, _, _ := strings.Cut(r.said["s3"], " ")
	return s3.New(s3.Options{
		BaseEndpoint: &url, UsePathStyle: true, Region: "us-east-1", RetryMaxAttempts: 1,
		Credentials: credentials.NewStaticCredentialsProvider(r.first.ID, r.first.Secret, ""),
	})
}

// What is locked through S3 is held at every door, and what one door writes another reads.
func TestObjectLock(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "off"
	r := serving(t, cfg)
	c, ctx, box := r.client(), t.Context(), aws.String("ledger")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := c.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: box, ObjectLockEnabledForBucket: aws.Bool(true)})
	must(err)
	put := func(body string, until *time.Time) string {
		t.Helper()
		in := &s3.PutObjectInput{Bucket: box, Key: aws.String("f"), Body: strings.NewReader(body)}
		if until != nil {
			in.ObjectLockMode, in.ObjectLockRetainUntilDate = types.ObjectLockModeCompliance, until
		}
		out, err := c.PutObject(ctx, in)
		must(err)
		return *out.VersionId
	}
	later := time.Now().Add(time.Hour)
	first := put("first", &later)

	fs, _, err := r.store.Volumes.Volume("")
	must(err)
	dir, err := vfs.Walk(ctx, fs, fsapi.Root, "/ledger", true)
	must(err)
	if err := fs.Unlink(ctx, fsapi.Root, dir.Ino, "f"); !errors.Is(err, fsapi.Immutable) {
		t.Errorf("rm on a mount: %v", err)
	}
	if _, err := c.PutObject(ctx, &s3.PutObjectInput{Bucket: box, Key: aws.String("f/below")}); err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("a key below the locked object: %v", err)
	}
	folder, err := c.PutObject(ctx, &s3.PutObjectInput{Bucket: box, Key: aws.String("folder/"), ObjectLockLegalHoldStatus: types.ObjectLockLegalHoldStatusOn})
	must(err)
	if _, err := c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: box, Key: aws.String("folder/"), VersionId: folder.VersionId}); err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("deleting a locked folder object: %v", err)
	}
	second := put("second", nil)
	a, err := vfs.Walk(ctx, fs, fsapi.Root, "/ledger/f", true)
	must(err)
	f, err := fs.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	must(err)
	b := make([]byte, 10)
	n, err := f.ReadAt(ctx, b, 0)
	must(errors.Join(err, f.Close()))
	if string(b[:n]) != "second" {
		t.Errorf("another door reads %q", b[:n])
	}
	old, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: box, Key: aws.String("f"), VersionId: &first})
	must(err)
	if b, err := io.ReadAll(old.Body); string(b) != "first" || err != nil || old.ObjectLockMode != types.ObjectLockModeCompliance {
		t.Errorf("the locked version is %q, %v, %s", b, err, old.ObjectLockMode)
	}
	remove := func(id string) error {
		_, err := c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: box, Key: aws.String("f"), VersionId: &id, BypassGovernanceRetention: aws.Bool(true)})
		return err
	}
	if err := remove(first); err == nil {
		t.Error("a locked version is deleted")
	}
	must(remove(second))
	now, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: box, Key: aws.String("f")})
	must(err)
	if *now.VersionId != first {
		t.Errorf("after the second version went, the present one is %s, want %s", *now.VersionId, first)
	}
	resp, err := http.Get(strings.Fields(r.said["s3"])[0] + "/ledger/f")
	must(err)
	resp.Body.Close()
	if resp.StatusCode != http.StatusForbidden {
		t.Errorf("who does not sign in gets %s", resp.Status)
	}
}
