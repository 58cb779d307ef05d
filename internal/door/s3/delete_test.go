package s3

import (
	"fmt"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/vfs"
)

// mixedHistory fills the bucket with folders, null versions, delete markers and files of other doors.
func (r *rig) mixedHistory() {
	drop := func(key string) {
		_, err := r.DeleteObject(r.t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: &key})
		must(r.t, err)
	}
	r.put("old/", "")
	r.put("k", "null")
	r.versioning(types.BucketVersioningStatusEnabled)
	for _, key := range []string{"k", "k", "s", "s", "d/f", "d/f", "d", "gone"} {
		r.put(key, "v")
	}
	for _, key := range []string{"k", "d/f", "was/", "never"} {
		drop(key)
	}
	for _, key := range []string{"d/", "d/e/", "empty/", "was/"} {
		r.put(key, "")
	}
	r.put("gone", "w")
	r.mounted(vfs.Op{Kind: vfs.OpRemove, Path: "/box/gone"}, vfs.Op{Kind: vfs.OpPut, Path: "/box/d/mounted"})
	r.versioning(types.BucketVersioningStatusSuspended)
	r.put("s", "null")
	r.versioning(types.BucketVersioningStatusEnabled)
	r.put("s", "last")
}

// Clients delete each page of versions before they ask for the next, whose marker is then gone.
func TestEmptyVersionedBucket(t *testing.T) {
	ways := map[string]func(r *rig, page []types.ObjectIdentifier){
		"batch": func(r *rig, page []types.ObjectIdentifier) {
			out, err := r.DeleteObjects(r.t.Context(), &s3.DeleteObjectsInput{Bucket: box(), Delete: &types.Delete{Objects: page}})
			must(r.t, err)
			for _, e := range out.Errors {
				r.t.Errorf("%s: %s", *e.Key, *e.Message)
			}
		},
		"parallel": func(r *rig, page []types.ObjectIdentifier) {
			var wg sync.WaitGroup
			for _, o := range page {
				wg.Go(func() {
					if _, err := r.DeleteObject(r.t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: o.Key, VersionId: o.VersionId}); err != nil {
						r.t.Error(err)
					}
				})
			}
			wg.Wait()
		},
	}
	for way, remove := range ways {
		for _, size := range []int32{1, 2, 1000} {
			t.Run(fmt.Sprint(way, size), func(t *testing.T) {
				r := newUnversionedRig(t).rig
				r.mixedHistory()
				for pages := s3.NewListObjectVersionsPaginator(r, &s3.ListObjectVersionsInput{Bucket: box(), MaxKeys: &size}); pages.HasMorePages(); {
					out, err := pages.NextPage(t.Context())
					must(t, err)
					if page := identifiers(out); len(page) > 0 {
						remove(r, page)
					}
				}
				left, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
				must(t, err)
				for _, o := range identifiers(left) {
					t.Errorf("version %s of %s is left", *o.VersionId, *o.Key)
				}
				_, err = r.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: box()})
				must(t, err)
			})
		}
	}
}

func identifiers(out *s3.ListObjectVersionsOutput) (all []types.ObjectIdentifier) {
	for _, v := range out.Versions {
		all = append(all, types.ObjectIdentifier{Key: v.Key, VersionId: v.VersionId})
	}
	for _, m := range out.DeleteMarkers {
		all = append(all, types.ObjectIdentifier{Key: m.Key, VersionId: m.VersionId})
	}
	return all
}

func TestTwoDeletionsUncoverAVersion(t *testing.T) {
	for first := range 2 {
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			r := newUnversionedRig(t).rig
			r.versioning(types.BucketVersioningStatusEnabled)
			r.put("k", "old")
			marker, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("k")})
			must(t, err)
			ids := []string{*marker.VersionId, *r.put("k", "new").VersionId}
			node := r.otherNode()
			other := sync.OnceFunc(func() { node.deleteVersion("k", ids[1-first]) })
			r.fs.hook = func(vfs.Op) { other() }
			r.deleteVersion("k", ids[first])
			if got := r.get("k"); got != "old" {
				t.Errorf("the key has %q", got)
			}
		})
	}
}

func TestRepeatedConditionalDelete(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	in := &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("k"), IfMatch: r.put("k", "v").ETag}
	_, err := r.DeleteObject(t.Context(), in)
	must(t, err)
	_, err = r.DeleteObject(t.Context(), in)
	refused(t, err, "PreconditionFailed")
	if all := r.history("k"); len(all) != 2 {
		t.Errorf("versions: %v", all)
	}
}

func TestDeletedImplicitMarkerStaysDeleted(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	oldest := *r.put("k", "v").VersionId
	r.put("k", "w")
	r.put("k", "removed by a mount")
	r.mounted(vfs.Op{Kind: vfs.OpRemove, Path: "/box/k"})
	out, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
	must(t, err)
	node := r.otherNode()
	other := sync.OnceFunc(func() { node.deleteVersion("k", *out.DeleteMarkers[0].VersionId) })
	r.fs.hook = func(vfs.Op) { other() }
	r.deleteVersion("k", oldest)
	if all := r.history("k"); len(all) != 1 || r.get("k") != "w" {
		t.Errorf("versions: %v", all)
	}
}
