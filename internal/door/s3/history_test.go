package s3

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
	"github.com/strakefs/strake/test/harness"
)

func (r *rig) versioning(status types.BucketVersioningStatus) {
	r.t.Helper()
	_, err := r.PutBucketVersioning(r.t.Context(), &s3.PutBucketVersioningInput{Bucket: box(), VersioningConfiguration: &types.VersioningConfiguration{Status: status}})
	must(r.t, err)
}

// mounted changes files as a mount does where it creates no versions.
func (r *rig) mounted(ops ...vfs.Op) {
	r.t.Helper()
	_, err := r.fs.Batch(r.t.Context(), r.door.serverCred, ops)
	must(r.t, err)
}

func (r *rig) deleteVersion(key, id string) {
	r.t.Helper()
	_, err := r.DeleteObject(r.t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: &key, VersionId: &id})
	must(r.t, err)
}

// listedVersion is a version as a client sees it. The body of a delete marker is "".
type listedVersion struct{ ID, ETag, Body string }

// history lists the versions of a key, the latest first, after checking that their ids are unique and that
// GET, HEAD and both lists agree.
func (r *rig) history(key string) (all []listedVersion) {
	r.t.Helper()
	ctx, ids := r.t.Context(), map[string]bool{}
	in := &s3.ListObjectVersionsInput{Bucket: box(), Prefix: &key, MaxKeys: aws.Int32(1)} // so that markers and versions come in order
	for more := true; more; {
		out, err := r.ListObjectVersions(ctx, in)
		must(r.t, err)
		add := func(v listedVersion, latest bool) {
			if ids[v.ID] || latest != (len(all) == 0) {
				r.t.Fatalf("%s: after %v comes %v, latest: %v", key, all, v, latest)
			}
			all, ids[v.ID] = append(all, v), true
		}
		for _, m := range out.DeleteMarkers {
			add(listedVersion{ID: *m.VersionId}, *m.IsLatest)
		}
		for _, v := range out.Versions {
			o, err := r.GetObject(ctx, &s3.GetObjectInput{Bucket: box(), Key: &key, VersionId: v.VersionId, ChecksumMode: types.ChecksumModeEnabled})
			must(r.t, err)
			body, err := io.ReadAll(o.Body) // the SDK verifies the checksum
			must(r.t, err)
			if *o.ETag != *v.ETag || int64(len(body)) != *v.Size {
				r.t.Fatalf("%s: version %s is listed with %s, and is %q with %s", key, *v.VersionId, *v.ETag, body, *o.ETag)
			}
			add(listedVersion{*v.VersionId, *v.ETag, string(body)}, *v.IsLatest)
		}
		more, in.KeyMarker, in.VersionIdMarker = *out.IsTruncated, out.NextKeyMarker, out.NextVersionIdMarker
	}
	head, err := r.HeadObject(ctx, &s3.HeadObjectInput{Bucket: box(), Key: &key})
	list, lerr := r.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: box(), Prefix: &key})
	must(r.t, lerr)
	if len(all) == 0 || all[0].ETag == "" {
		if refused(r.t, err, "NotFound"); len(list.Contents) != 0 {
			r.t.Fatalf("%s is listed, and has the versions %v", key, all)
		}
		return all
	}
	must(r.t, err)
	if id := aws.ToString(head.VersionId); id != "" && id != all[0].ID || *head.ETag != all[0].ETag || len(list.Contents) != 1 || *list.Contents[0].ETag != all[0].ETag {
		r.t.Fatalf("%s is version %s with %s, and has the versions %v", key, id, *head.ETag, all)
	}
	return all
}

// deleteOnly deletes a version twice, as a client that lost the answer, and checks that all others stay.
func (r *rig) deleteOnly(key string, all []listedVersion, i int) {
	r.t.Helper()
	r.deleteVersion(key, all[i].ID)
	r.deleteVersion(key, all[i].ID)
	want := append([]listedVersion(nil), slices.Delete(slices.Clone(all), i, i+1)...)
	if diff := cmp.Diff(want, r.history(key)); diff != "" {
		r.t.Fatalf("deleting version %d of %s, %v (-want +got):\n%s", i, key, all[i], diff)
	}
}

func bodies(all []listedVersion) (list []string) {
	for _, v := range all {
		if v.ETag != "" {
			list = append(list, v.Body)
		}
	}
	return list
}

// TestVersionsAndOtherDoors mixes requests with what programs do on a mount.
func TestVersionsAndOtherDoors(t *testing.T) {
	harness.Slow(t)
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			volume, random := newUnversionedRig(t), rand.New(rand.NewPCG(seed, 0))
			r, editor := volume.rig, volume.mount
			editor.c = r.door.serverCred // as in mounted
			r.put("a", "before versioning")
			r.put("b", "also before")
			r.versioning(types.BucketVersioningStatusEnabled)
			enabled := true
			for step := range 50 {
				key, other, body := "a", "b", fmt.Sprintf("step %03d", step)
				if random.IntN(3) == 0 {
					key, other = other, key
				}
				all, path := r.history(key), "/box/"+key
				there := len(all) > 0 && all[0].ETag != ""
				at := time.Unix([]int64{1e9, 4e9}[random.IntN(2)], 0)
				touch := vfs.Op{Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Mtime: &at}}
				switch op := random.IntN(13); {
				case op < 3:
					r.put(key, body)
					if !enabled {
						all = slices.DeleteFunc(all, func(v listedVersion) bool { return v.ID == objectmeta.NullVersion })
					}
					if diff := cmp.Diff(all, r.history(key)[1:]); len(all) > 0 && diff != "" {
						t.Fatalf("step %d: a PUT changed other versions (-want +got):\n%s", step, diff)
					}
				case op == 3:
					_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: &key})
					must(t, err)
					if got := bodies(r.history(key)); enabled && !slices.Equal(got, bodies(all)) {
						t.Fatalf("step %d: a delete marker made %q of %q", step, got, bodies(all))
					}
				case op < 6 && len(all) > 0:
					r.deleteOnly(key, all, random.IntN(len(all)))
				case op == 6:
					must(t, editor.write(key, body, vfs.OpenTrunc))
					r.mounted(touch)
					if now := r.history(key)[0]; now.Body != body || there && (now.ETag == all[0].ETag || now.ID != all[0].ID) {
						t.Fatalf("step %d: an edit made %v of %v", step, now, all)
					}
				case op == 7:
					r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/new", Data: []byte(body)}, vfs.Op{Kind: vfs.OpRename, Path: "/new", To: path}, touch)
				case op == 8 && there:
					r.mounted(touch)
					if diff := cmp.Diff(all, r.history(key)); diff != "" {
						t.Fatalf("step %d: setting the time changed (-want +got):\n%s", step, diff)
					}
				case op == 9 && there:
					r.mounted(vfs.Op{Kind: vfs.OpRemove, Path: path})
				case op == 10 && there:
					r.mounted(vfs.Op{Kind: vfs.OpRename, Path: path, To: "/box/" + other})
				case op == 11 && there:
					link := fmt.Sprint("/link", step)
					r.mounted(vfs.Op{Kind: vfs.OpLink, Path: path, To: link}, vfs.Op{Kind: vfs.OpRename, Path: link, To: "/box/" + other})
				case op == 12:
					enabled = !enabled
					r.versioning(map[bool]types.BucketVersioningStatus{true: types.BucketVersioningStatusEnabled, false: types.BucketVersioningStatusSuspended}[enabled])
				}
			}
		})
	}
}

// Earlier releases kept a second null version when a file was edited on a mount and then replaced.
func TestSeveralStoredNullVersions(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	r.put("doc", "latest")
	const dir = "/box/" + vfs.VersionsName + "/doc"
	r.mounted(vfs.Op{Kind: vfs.OpMkdir, Path: dir, Parents: true})
	for i := range 3 {
		r.mounted(vfs.Op{Kind: vfs.OpPut, Path: dir + "/" + objectmeta.NewVersionName(time.Unix(int64(1e9+i), 0), "", true), Data: fmt.Append(nil, i)})
	}
	if got := bodies(r.history("doc")); !slices.Equal(got, []string{"latest", "2", "1", "0"}) {
		t.Fatalf("the versions are %q", got)
	}
	for _, i := range []int{1, 0, 0, 0} {
		r.deleteOnly("doc", r.history("doc"), i)
	}
}

func TestPutLeavesOtherNames(t *testing.T) {
	r := newRig(t)
	r.put("a", "old")
	r.mounted(vfs.Op{Kind: vfs.OpLink, Path: "/box/a", To: "/box/b"})
	r.put("a", "new")
	if got := r.get("a") + " " + r.get("b"); got != "new old" {
		t.Errorf("the two objects are %q", got)
	}
}

func TestEditedPartIsMissing(t *testing.T) {
	r := newRig(t)
	key := aws.String("doc")
	u, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: key})
	must(t, err)
	p, err := r.UploadPart(t.Context(), &s3.UploadPartInput{Bucket: box(), Key: key, UploadId: u.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader("one")})
	must(t, err)
	r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/box/" + vfs.UploadsName + "/" + *u.UploadId + "/00001", Data: []byte("two")})
	_, err = r.CompleteMultipartUpload(t.Context(), &s3.CompleteMultipartUploadInput{
		Bucket: box(), Key: key, UploadId: u.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: aws.Int32(1), ETag: p.ETag}}},
	})
	refused(t, err, "InvalidPart")
}

// Versions expire by when they were replaced, not by the time that a program gave the new file.
func TestOldTimeExpiresNoVersion(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	must(t, r.lifecycle(types.LifecycleRule{NoncurrentVersionExpiration: &types.NoncurrentVersionExpiration{NoncurrentDays: aws.Int32(30)}}))
	r.put("doc", "one")
	r.put("doc", "two")
	r.mounted(vfs.Op{Kind: vfs.OpSetattr, Path: "/box/doc", Set: vfs.SetAttr{Mtime: new(time.Unix(1e9, 0))}})
	applyLifecycles(t.Context(), r.door, nil)
	if got := bodies(r.history("doc")); len(got) != 2 {
		t.Errorf("the versions are %q", got)
	}
}

func (r *rig) lifecycle(rule types.LifecycleRule) error {
	rule.Status, rule.Filter = types.ExpirationStatusEnabled, &types.LifecycleRuleFilter{}
	_, err := r.PutBucketLifecycleConfiguration(r.t.Context(), &s3.PutBucketLifecycleConfigurationInput{
		Bucket: box(), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{rule}},
	})
	return err
}

func TestLifecycleDates(t *testing.T) {
	r := newRig(t)
	r.put("doc", strings.Repeat("x", minTransitionSize))
	store := func(rule string) { // as an earlier release did
		r.mounted(vfs.Op{Kind: vfs.OpXattr, Path: "/box", To: vfs.BucketXattr, Data: []byte(`{"life":[` + rule + `]}`)})
		applyLifecycles(t.Context(), r.door, nil)
	}
	for _, text := range []string{"1970-08-23T22:55:01Z", "1970-08-23T00:00:00Z", "2020-01-01T12:00:00Z", "2020-01-01T00:00:00.5Z"} {
		date, err := time.Parse(time.RFC3339, text)
		must(t, err)
		refused(t, r.lifecycle(types.LifecycleRule{Expiration: &types.LifecycleExpiration{Date: &date}}), "InvalidArgument")
		refused(t, r.lifecycle(types.LifecycleRule{Transitions: []types.Transition{{Date: &date, StorageClass: types.TransitionStorageClassGlacierIr}}}), "InvalidArgument")
		store(`{"date":"` + text + `"},{"moves":[{"class":"GLACIER_IR","date":"` + text + `"}]}`)
		if o, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("doc")}); err != nil || o.StorageClass != "" {
			t.Fatalf("a stored rule with the date %s was carried out: %v", text, err)
		}
	}
	store(`{"date":"2020-01-01T00:00:00Z"}`)
	if all := r.history("doc"); len(all) != 0 {
		t.Errorf("a rule with a valid date left %d versions", len(all))
	}
}
