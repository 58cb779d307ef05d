package daemon

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// A lifecycle takes what is old from the fast drive, once the policy lets it, and the
// content stays as it was.
func TestLifecycleMovesToTier(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	cfg := config.Default()
	dir := t.TempDir()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.WebDAV.Listen, cfg.S3.Listen = filepath.Join(dir, "data"), "off", "off", "127.0.0.1:0"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, tier := range []string{"hot", "cold"} {
		must(os.Mkdir(filepath.Join(dir, tier), 0o700))
		cfg.Drives = append(cfg.Drives, config.Drive{Name: tier, Tier: tier, Path: filepath.Join(dir, tier)})
	}
	cfg.Volume.Policy = "copies=hot:1,cold:1"
	body, box, key, ctx := make([]byte, 3<<20), aws.String("films"), aws.String("f"), t.Context()
	if _, err := rand.Read(body); err != nil {
		t.Fatal(err)
	}

	var first iam.AccessKey
	t.Run("set", func(t *testing.T) {
		r := serving(t, cfg)
		first = r.first
		c := r.client()
		_, err := c.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: box})
		must(err)
		yesterday := time.Now().UTC().AddDate(0, 0, -1).Truncate(24 * time.Hour)
		in := &s3.PutBucketLifecycleConfigurationInput{Bucket: box, LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{{
			Status: types.ExpirationStatusEnabled, Filter: &types.LifecycleRuleFilter{Prefix: aws.String("")},
			Transitions: []types.Transition{{Date: &yesterday, StorageClass: types.TransitionStorageClassGlacierIr}},
		}}}}
		const advice = "copies=hot:1:evictable,cold:1"
		if _, err = c.PutBucketLifecycleConfiguration(ctx, in); err == nil || !strings.Contains(err.Error(), "strake policy set /films "+advice) {
			t.Fatalf("where a copy stays on the fast drive: %v", err)
		}
		_, err = client.Call[api.Policy](ctx, client.Dial("", "", cfg.Data.Dir), http.MethodPost, "/v1/admin/policy", api.PolicySet{Path: "/films", Policy: advice})
		must(err)
		_, err = c.PutBucketLifecycleConfiguration(ctx, in)
		must(err)
		_, err = c.PutObject(ctx, &s3.PutObjectInput{Bucket: box, Key: key, Body: bytes.NewReader(body)})
		must(err)
		quiesce(t, r.stack)
		must(r.lies(5))
	})

	t.Run("carry out", func(t *testing.T) { // as at each start
		r := serving(t, cfg)
		r.first = first
		harness.Eventually(t, "the lifecycle has moved the film", func() error { return r.lies(4) })
		out, err := r.client().GetObject(ctx, &s3.GetObjectInput{Bucket: box, Key: key})
		must(err)
		if got, err := io.ReadAll(out.Body); err != nil || !bytes.Equal(got, body) {
			t.Errorf("%d bytes come back, %v", len(got), err)
		}
	})
}

// lies fails unless the film is on exactly these tiers.
func (r *running) lies(tiers uint8) error {
	fs, _, err := r.store.Volumes.Volume("")
	if err != nil {
		return err
	}
	a, err := vfs.Walk(r.t.Context(), fs, volumes.Admin, "/films/f", true)
	if err != nil {
		return err
	}
	now, err := r.store.Volumes.Tiers(r.t.Context(), "", a.Ino)
	if err == nil && now != tiers {
		err = fmt.Errorf("the film is on tiers %b, want %b", now, tiers)
	}
	return err
}
