package buckets

import (
	"crypto/rand"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/s3"
)

func TestCeph(t *testing.T) {
	isolated(t, func() {
		startCeph(t)
		testService(t, objecttest.Capabilities{Has: object.Capabilities{IfAbsent: true, IfVersion: true}})
		t.Run("tree", testTreeSurvivesTwoRecoveries)
	})
}

func TestCephVersioned(t *testing.T) {
	isolated(t, func() {
		startCeph(t)
		_, err := client().PutBucketVersioning(t.Context(), &awss3.PutBucketVersioningInput{
			Bucket: aws.String(bucketName), VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
		})
		must(t, err)
		testService(t, objecttest.Capabilities{Has: object.Capabilities{Parts: true}})
	})
}

func TestGarage(t *testing.T) {
	isolated(t, func() {
		startGarage(t)
		// Its LMDB refuses keys of about 500 bytes. Strake's own have at most drive.MaxName.
		testService(t, objecttest.Capabilities{Has: object.Capabilities{Parts: true}, LongKey: 2 * drive.MaxName, BareDeletes: true})
	})
}

func TestSeaweedFS(t *testing.T) {
	// It lists "a/x" before "a-", which object.Store allows and these cases do not. testListing covers
	// names like Strake's own.
	const byteOrder = "-test.skip=TestSeaweedFS/(objects|blobs)/^list$|TestSeaweedFS/objects/^delete$|TestSeaweedFS/blobs/^delete_many$"
	isolated(t, func() {
		startSeaweedFS(t)
		testService(t, objecttest.Capabilities{Has: objecttest.All()})
	}, byteOrder)
}

func TestMinIO(t *testing.T) {
	isolated(t, func() {
		startMinIO(t)
		testService(t, objecttest.Capabilities{Has: objecttest.All()})
	})
}

// testService tests the running service. caps.Has is what the probe must find, and what the manual says.
func testService(t *testing.T, caps objecttest.Capabilities) {
	caps.Keys = 1100 // more than a page
	t.Run("objects", func(t *testing.T) {
		open := func(t *testing.T) object.Store { return openPrefix(t, accessKey, rand.Text()) }
		objecttest.Run(t, open, caps)
	})
	t.Run("listing", testListing)
	t.Run("blobs", testDriveConformance)
	var lives sync.WaitGroup // not t.Parallel: the services have set the environment
	lives.Go(func() { t.Run("drive", testLifeAsDrive) })
	t.Run("store", func(t *testing.T) { testLifeAsStore(t, caps.Has.IfAbsent && caps.Has.IfVersion) })
	lives.Wait()
}

func openPrefix(t *testing.T, key, prefix string) object.Store {
	t.Helper()
	s, err := s3.Open(t.Context(), s3.Options{
		Bucket: bucketName, Endpoint: endpoint, Region: region, PathStyle: true, AccessKey: key, SecretKey: secretKey,
		Options: provider.Options{Prefix: prefix, PartSize: 5 << 20},
	})
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func testDriveConformance(t *testing.T) {
	var prefix string
	reopen := func(t *testing.T, _ drive.Drive) drive.Drive {
		d, err := bucket.Open(t.Context(), bucket.Options{Store: openPrefix(t, accessKey, prefix)})
		must(t, err)
		return d
	}
	drivetest.Run(t, func(t *testing.T) drive.Drive {
		prefix = rand.Text()
		must(t, bucket.Init(t.Context(), openPrefix(t, accessKey, prefix), bucket.Identity{ID: 1, Created: time.Now()}))
		return reopen(t, nil)
	}, drivetest.Capabilities{Reopen: reopen})
}

// testListing resumes listings after keys that exist, and after keys that do not.
func testListing(t *testing.T) {
	s := openPrefix(t, accessKey, "listing")
	keys := []string{"head", "journal/01", "journal/03", "seg/00/1", "seg/00/3", "seg/01/2", "seg/ff/3", "table/1"}
	for _, key := range keys {
		_, err := object.PutBytes(t.Context(), s, key, []byte(key), object.Condition{})
		must(t, err)
	}
	for _, prefix := range []string{"", "journal/", "seg/", "seg/0", "seg/00/"} {
		for _, after := range append([]string{"", "journal/02", "seg/00/2", "seg/02/1"}, keys...) {
			var got []string
			must(t, s.List(t.Context(), prefix, after, func(o object.Object) error {
				got = append(got, o.Key)
				return nil
			}))
			want := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return key <= after || !strings.HasPrefix(key, prefix) })
			if !slices.Equal(got, want) {
				t.Errorf("list of %q after %q: got %q, want %q", prefix, after, got, want)
			}
		}
	}
}
