package s3

import (
	"fmt"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	stores "github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/backend/object/provider"
	objects "github.com/strakefs/strake/internal/backend/object/s3"
)

// The door is an object store as any other: another Strake can keep its drives there.
func TestConformance(t *testing.T) {
	r := newRig(t)
	n, bucket := 0, ""
	objecttest.Run(t, func(t *testing.T) stores.Store {
		n++
		bucket = fmt.Sprintf("bucket-%d", n)
		_, err := r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &bucket})
		must(t, err)
		s, err := objects.Open(t.Context(), objects.Options{
			Bucket: bucket, Endpoint: r.url, Region: "us-east-1", PathStyle: true, AccessKey: r.admin.ID, SecretKey: r.admin.Secret,
			Options: provider.Options{PartSize: minPartBytes},
		})
		must(t, err)
		return s
	}, objecttest.Capabilities{
		Has: objecttest.All(), Keys: 1100, Billed: true,
		Unfinished: func(t *testing.T) int {
			out, err := r.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: aws.String(bucket)})
			must(t, err)
			return len(out.Uploads)
		},
	})
}
