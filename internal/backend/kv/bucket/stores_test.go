package bucket

import (
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/kvtest"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/s3"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// TestConformanceS3 is the suite over a server that speaks S3.
func TestConformanceS3(t *testing.T) {
	harness.Slow(t)
	srv := servers.S3(t)
	srv.Bucket(t, "metadata")
	n := 0
	conformance(t, func() (object.Store, error) {
		n++
		return s3.Open(t.Context(), s3.Options{
			Bucket: "metadata", Endpoint: srv.Endpoint, Region: "us-east-1", PathStyle: true,
			AccessKey: srv.AccessKey, SecretKey: srv.SecretKey, Options: provider.Options{Prefix: fmt.Sprintf("n%d", n)},
		})
	})
}

func TestConformanceDir(t *testing.T) {
	harness.Slow(t)
	conformance(t, func() (object.Store, error) {
		return url.All().Open(t.Context(), "file://"+t.TempDir(), url.Secrets{}, provider.Options{})
	})
}

// conformance runs the suite over stores that open makes, each empty. What becomes
// of an engine opened again and again is seen over memory, where it is quick.
func conformance(t *testing.T, open func() (object.Store, error)) {
	kvtest.Run(t, kvtest.Subject{Open: func(t *testing.T) kv.Engine {
		s, err := open()
		must(t, err)
		t.Cleanup(func() { must(t, s.Close()) })
		return (&place{o: small(s, osfstest.NewMem(osfstest.MemOptions{}))}).Open(t)
	}})
}
