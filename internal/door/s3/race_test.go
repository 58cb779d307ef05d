package s3

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// once calls fn before the first change that is about what.
func (r *rig) once(what func(op vfs.Op) bool, fn func()) (called func() bool) {
	done := false
	r.fs.hook = func(op vfs.Op) {
		if !done && what(op) {
			done = true
			fn()
		}
	}
	return func() bool { return done }
}

func tagsOf(text string) *types.Tagging {
	return &types.Tagging{TagSet: []types.Tag{{Key: aws.String("k"), Value: &text}}}
}

// Tools set up a bucket with many requests at a time: none undoes another.
func TestSettingsAtATime(t *testing.T) {
	r := newRig(t)
	for i := range 20 {
		name := aws.String(fmt.Sprint("bucket", i))
		_, err := r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: name})
		must(t, err)
		var all sync.WaitGroup
		for _, set := range []func() error{
			func() error {
				_, err := r.PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{Bucket: name, VersioningConfiguration: &types.VersioningConfiguration{Status: "Enabled"}})
				return err
			},
			func() error {
				_, err := r.PutBucketTagging(t.Context(), &s3.PutBucketTaggingInput{Bucket: name, Tagging: tagsOf("v")})
				return err
			},
			func() error {
				_, err := r.PutPublicAccessBlock(t.Context(), &s3.PutPublicAccessBlockInput{Bucket: name, PublicAccessBlockConfiguration: &types.PublicAccessBlockConfiguration{BlockPublicAcls: aws.Bool(true)}})
				return err
			},
		} {
			all.Go(func() {
				if err := set(); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		v, err := r.GetBucketVersioning(t.Context(), &s3.GetBucketVersioningInput{Bucket: name})
		must(t, err)
		_, terr := r.GetBucketTagging(t.Context(), &s3.GetBucketTaggingInput{Bucket: name})
		_, perr := r.GetPublicAccessBlock(t.Context(), &s3.GetPublicAccessBlockInput{Bucket: name})
		if v.Status != "Enabled" || terr != nil || perr != nil {
			t.Fatalf("after all were set: versioning %q, tags %v, public access block %v", v.Status, terr, perr)
		}
	}
}

// Tags that are set while an object is replaced leave what is said of the new one.
func TestTagsWhileReplaced(t *testing.T) {
	r := newRig(t)
	r.put("f", "old")
	called := r.once(func(op vfs.Op) bool { return op.To == vfs.ObjectXattr }, func() {
		_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("new"), Metadata: map[string]string{"of": "new"}})
		must(t, err)
	})
	_, err := r.PutObjectTagging(t.Context(), &s3.PutObjectTaggingInput{Bucket: box(), Key: aws.String("f"), Tagging: tagsOf("v")})
	must(t, err)
	head, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	if !called() || head.Metadata["of"] != "new" || strings.Contains(*head.ETag, "-") || aws.ToInt32(head.TagCount) != 1 {
		t.Errorf("the new object has metadata %v, tag %s and %d tags", head.Metadata, *head.ETag, aws.ToInt32(head.TagCount))
	}
}

// A delete marker that goes brings back what was before it, but not over what was written since.
func TestMarkerGoesWhileWritten(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	r.put("f", "old")
	out, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpDeleteVersion }, func() { r.put("f", "new") })
	_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("f"), VersionId: out.VersionId})
	must(t, err)
	if got := r.get("f"); !called() || got != "new" {
		t.Errorf("it has %q, want what was written last", got)
	}
}

// A version is deleted, at whichever moment it becomes the present one because the newer one goes.
func TestVersionGoesWhilePromoted(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	node := r.otherNode()
	remove := func(r *rig, version *string) {
		if _, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("f"), VersionId: version}); err != nil {
			t.Error(err)
		}
	}
	for lookup := int64(1); ; lookup++ {
		older, newer := r.put("f", "older"), r.put("f", "newer")
		var count atomic.Int64
		r.fs.looking = func() {
			if count.Add(1) == lookup {
				remove(node, newer.VersionId)
			}
		}
		remove(r, older.VersionId)
		if r.fs.looking = nil; count.Load() < lookup {
			return
		}
		out, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
		must(t, err)
		if len(out.Versions)+len(out.DeleteMarkers) != 0 {
			t.Fatalf("the newer one went before lookup %d: %d versions and %d markers are left", lookup, len(out.Versions), len(out.DeleteMarkers))
		}
	}
}

// Who reads a large object gets all of it, though a small one takes its place meanwhile.
func TestReadWhileReplaced(t *testing.T) {
	r := newRig(t)
	old := strings.Repeat("0123456789abcdef", 2<<20)
	r.put("f", old)
	out, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	r.put("f", "new")
	got, err := io.ReadAll(out.Body)
	if err != nil || string(got) != old {
		t.Errorf("%d bytes of %d came, %v", len(got), len(old), err)
	}
	if got := r.get("f"); got != "new" {
		t.Errorf("it has %q", got)
	}
}

// Of many that write a key if it is not there, one does, and the others hear why not.
func TestOneCreates(t *testing.T) {
	r := newRig(t)
	for i := range 50 {
		var all sync.WaitGroup
		var won atomic.Int32
		for range 8 {
			all.Go(func() {
				_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String(fmt.Sprint("race/", i)), Body: strings.NewReader("x"), IfNoneMatch: aws.String("*")})
				var e smithy.APIError
				if err == nil {
					won.Add(1)
				} else if !errors.As(err, &e) || e.ErrorCode() != "PreconditionFailed" {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := won.Load(); n != 1 {
			t.Fatalf("%d of 8 created the object", n)
		}
	}
}

// A large object that is refused leaves no directories.
func TestRefusedLeavesNothing(t *testing.T) {
	r := newRig(t)
	_, err := r.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: box(), Key: aws.String("new/dir/f"), Body: strings.NewReader(strings.Repeat("x", maxSmallPutBytes+1)), ContentMD5: aws.String("1B2M2Y8AsgTpgAmY7PhCfg=="),
	})
	refused(t, err, "BadDigest")
	if _, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/box/new", true); err == nil {
		t.Error("there is a directory without an object")
	}
}

// Every upload of a key is in the list, however short its pages are.
func TestUploadsOfAKey(t *testing.T) {
	r := newRig(t)
	want := map[string]bool{}
	for _, key := range []string{"a", "f", "f", "f", "f", "g"} {
		up, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: &key})
		must(t, err)
		want[*up.UploadId] = true
	}
	in := &s3.ListMultipartUploadsInput{Bucket: box(), MaxUploads: aws.Int32(2)}
	for more := true; more; {
		out, err := r.ListMultipartUploads(t.Context(), in)
		must(t, err)
		for _, u := range out.Uploads {
			delete(want, *u.UploadId)
		}
		more, in.KeyMarker, in.UploadIdMarker = *out.IsTruncated, out.NextKeyMarker, out.NextUploadIdMarker
	}
	if len(want) != 0 {
		t.Errorf("%d of 6 uploads are in no page", len(want))
	}
}

// A bucket that begins to keep versions while an object is being sent keeps the one before it.
func TestVersionsWhileSent(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.put("f", "old")
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpPut }, func() { r.versioning(types.BucketVersioningStatusEnabled) })
	r.put("f", strings.Repeat("n", maxSmallPutBytes+1))
	out, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
	must(t, err)
	if !called() || len(out.Versions) != 2 {
		t.Errorf("there are %d versions, want 2", len(out.Versions))
	}
}

// A folder that is made while the last object of its directory goes is there.
func TestFolderWhileEmptied(t *testing.T) {
	r := newRig(t)
	r.put("a/x", "content")
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpRemove && strings.HasSuffix("/"+op.Path, "/a") }, func() { r.put("a/", "") })
	_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("a/x")})
	must(t, err)
	if _, err = r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("a/")}); !called() || err != nil {
		t.Errorf("the folder: %v", err)
	}
}

// A copy is described as what it has, though its source is replaced meanwhile.
func TestCopyWhileReplaced(t *testing.T) {
	r := newRig(t)
	r.put("f", "old")
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpPut }, func() { r.put("f", "new") })
	_, err := r.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("g"), CopySource: aws.String("box/f")})
	must(t, err)
	f, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	g, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("g")})
	must(t, err)
	text, err := io.ReadAll(g.Body)
	must(t, err)
	if !called() || string(text) != "new" || *f.ETag != *g.ETag {
		t.Errorf("the copy has %q and the tag %s; the source has %s", text, *g.ETag, *f.ETag)
	}
}

// An upload that two requests complete at a time makes one version, and both hear of it.
func TestCompletedTwice(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	up, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	part, err := r.UploadPart(t.Context(), &s3.UploadPartInput{Bucket: box(), Key: aws.String("f"), UploadId: up.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader("content")})
	must(t, err)
	complete := func() error {
		_, err := r.CompleteMultipartUpload(t.Context(), &s3.CompleteMultipartUploadInput{
			Bucket: box(), Key: aws.String("f"), UploadId: up.UploadId,
			MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: aws.Int32(1), ETag: part.ETag}}},
		})
		return err
	}
	other := make(chan error, 1)
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpPutVersion }, func() {
		go func() { other <- complete() }()
		harness.Until(t, "the other request waits or returns", func() bool { return len(other) > 0 || harness.OnStack("(*request).lockUpload") })
	})
	must(t, complete())
	if !called() {
		t.Fatal("the object got its name otherwise")
	}
	must(t, <-other)
	out, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
	must(t, err)
	if len(out.Versions) != 1 {
		t.Errorf("an upload made %d versions", len(out.Versions))
	}
}

// A lifecycle deletes what is old, and not what was written in its place meanwhile.
func TestExpiredWhileReplaced(t *testing.T) {
	r := newRig(t)
	rule := types.LifecycleRule{ID: aws.String("all"), Status: types.ExpirationStatusEnabled, Filter: &types.LifecycleRuleFilter{Prefix: aws.String("")}, Expiration: &types.LifecycleExpiration{Days: aws.Int32(3)}}
	_, err := r.PutBucketLifecycleConfiguration(t.Context(), &s3.PutBucketLifecycleConfigurationInput{Bucket: box(), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{rule}}})
	must(t, err)
	r.put("f", "old")
	r.put("g", "old")
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpRemove }, func() {
		by := r.clock.Offset()
		r.clock.SetOffset(0) // for the signature
		r.put("f", "new")
		r.put("g", "new")
		r.clock.SetOffset(by)
	})
	r.clock.SetOffset(100 * time.Hour)
	applyLifecycles(t.Context(), r.door, nil)
	r.clock.SetOffset(0)
	if !called() || r.get("f") != "new" || r.get("g") != "new" {
		t.Error("what was written last has gone")
	}
}

// A large object is received beside its key. Its condition must still hold when it gets the key.
func TestConditionOfALargeWrite(t *testing.T) {
	r := newRig(t)
	overtaken := r.once(func(op vfs.Op) bool { return strings.HasPrefix(op.Path, vfs.S3TempPrefix) }, func() { r.put("key", "first") })
	_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("key"), IfNoneMatch: aws.String("*"), Body: strings.NewReader(strings.Repeat("x", 2<<20))})
	refused(t, err, "PreconditionFailed")
	if !overtaken() || r.get("key") != "first" {
		t.Error("the second writer has replaced the object")
	}
}

// A source that is replaced while a part is copied from it does not end the upload.
func TestCopyPartWhileReplaced(t *testing.T) {
	r := newRig(t)
	r.put("f", "old")
	old, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	up, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("g")})
	must(t, err)
	called := r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpPut }, func() { r.put("f", "new") })
	part, err := r.UploadPartCopy(t.Context(), &s3.UploadPartCopyInput{
		Bucket: box(), Key: aws.String("g"), UploadId: up.UploadId, PartNumber: aws.Int32(1), CopySource: aws.String("box/f"),
	})
	must(t, err)
	if !called() || *part.CopyPartResult.ETag != *old.ETag {
		t.Errorf("the part has the tag %s, and its source had %s", *part.CopyPartResult.ETag, *old.ETag)
	}
}

func (r *rig) putIfAbsent(key, body, by string) error {
	_, err := r.PutObject(r.t.Context(), &s3.PutObjectInput{Bucket: box(), Key: &key, Body: strings.NewReader(body), IfNoneMatch: new("*"), Metadata: map[string]string{"by": by}})
	return err
}

func TestConditionalFolderPut(t *testing.T) {
	r := newUnversionedRig(t).rig
	for key, body := range map[string]string{"a/directory/": "", "b/file/": "x"} {
		must(t, r.putIfAbsent(key, body, "first"))
		refused(t, r.putIfAbsent(key, body, "second"), "PreconditionFailed")
	}
}

// A conditional put of a folder key is overtaken before each of its batches. With a body, the object is a file.
func TestFolderIsCreatedOnce(t *testing.T) {
	r := newUnversionedRig(t)
	node, keys := r.otherNode(), 0
	race := func(existing, slow, fast string, batch int) (overtaken bool) {
		keys++
		dir := fmt.Sprint("d", keys)
		r.put(dir+existing, "x")
		called := r.once(func(vfs.Op) bool { batch--; return batch == 0 }, func() { must(t, node.putIfAbsent(dir+"/", fast, "fast")) })
		err := r.putIfAbsent(dir+"/", slow, "slow")
		if r.fs.hook = nil; !called() {
			must(t, err)
			return false
		}
		refused(t, err, "PreconditionFailed")
		head, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: new(dir + "/")})
		if must(t, err); head.Metadata["by"] != "fast" {
			t.Errorf("%s/ has the metadata %v", dir, head.Metadata)
		}
		return true
	}
	for range 2 {
		for _, existing := range []string{"-unrelated", "", "/child", "//child"} {
			for _, bodies := range [][2]string{{"", ""}, {"", "x"}, {"x", ""}} {
				for batch := 1; race(existing, bodies[0], bodies[1], batch); {
					batch++
				}
			}
		}
		r.versioning(types.BucketVersioningStatusEnabled)
	}
}

// The condition neither depends on the other keys in the folder, nor costs the key its null version.
func TestFolderIsCreatedBesideWriters(t *testing.T) {
	r := newUnversionedRig(t)
	r.put("d/", "null")
	r.versioning(types.BucketVersioningStatusEnabled)
	_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: new("d/")})
	must(t, err)
	r.fs.hook = func(vfs.Op) { r.put("d/child", "x") }
	must(t, r.putIfAbsent("d/", "", "me"))
	r.fs.hook = nil
	_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: new("d/")})
	must(t, err)
	old, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: new("d/"), VersionId: new("null")})
	if must(t, err); *old.ContentLength != 4 {
		t.Errorf("the null version has %d bytes", *old.ContentLength)
	}
}
