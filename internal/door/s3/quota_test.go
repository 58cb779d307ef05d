package s3

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// quotaRig is a door over a real volume, for the model has no quotas. Its client is the user with
// uid 7, who owns /box/ann.
type quotaRig struct {
	*rig
	local *local.FS
	ann   fsapi.Ino
}

func newQuotaRig(t *testing.T) *quotaRig {
	engine, err := mem.Open(mem.Options{})
	must(t, err)
	m, err := meta.Open(t.Context(), engine, meta.Options{})
	must(t, err)
	b, err := blob.New(blob.Options{Index: m, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	must(t, err)
	vol, err := m.CreateVolume(t.Context(), meta.Volume{Name: "main", Encrypted: true})
	must(t, err)
	local, err := local.New(local.Options{Meta: m, Blob: local.AdaptBlobStore(b), Volume: vol.ID})
	must(t, err)
	t.Cleanup(func() {
		must(t, local.Close(context.Background()))
		must(t, m.Check(context.Background(), vol.ID, nil, func(p meta.Problem) { t.Error(p.Text) }))
		must(t, b.Close())
		must(t, engine.Close())
	})
	r := &quotaRig{rig: newRig(t), local: local}
	r.fs.FS = local
	_, err = r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: box()})
	must(t, err)
	made, err := local.Batch(t.Context(), fsapi.Root, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/box/ann"}, {Kind: vfs.OpSetattr, Path: "/box/ann", Set: vfs.SetAttr{Uid: aws.Uint32(7)}},
	})
	must(t, err)
	must(t, r.users.CreateUser(t.Context(), iam.User{Name: "ann", Uid: 7, Gid: 8, Policies: []string{iam.Administrator}}))
	key, err := r.users.CreateKey(t.Context(), iam.AccessKey{User: "ann"})
	must(t, err)
	r.Client, r.ann = r.as(key), made[0].Ino
	return r
}

// partsOf is an upload in progress.
type partsOf struct {
	r       *quotaRig
	key, id *string
	done    []types.CompletedPart
}

func (r *quotaRig) upload(key string, metadata map[string]string) *partsOf {
	u, err := r.CreateMultipartUpload(r.t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: &key, Metadata: metadata})
	must(r.t, err)
	return &partsOf{r: r, key: &key, id: u.UploadId}
}

func (u *partsOf) add(size int) error {
	n := aws.Int32(int32(len(u.done) + 1))
	body := bytes.NewReader(bytes.Repeat([]byte{'x'}, size))
	p, err := u.r.UploadPart(u.r.t.Context(), &s3.UploadPartInput{Bucket: box(), Key: u.key, UploadId: u.id, PartNumber: n, Body: body})
	if err == nil {
		u.done = append(u.done, types.CompletedPart{PartNumber: n, ETag: p.ETag})
	}
	return err
}

func (u *partsOf) complete() error {
	_, err := u.r.CompleteMultipartUpload(u.r.t.Context(), &s3.CompleteMultipartUploadInput{
		Bucket: box(), Key: u.key, UploadId: u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: u.done},
	})
	return err
}

func overQuota(t *testing.T, err error) {
	t.Helper()
	refused(t, err, "InsufficientStorage")
}

func TestPartsCountToQuotas(t *testing.T) {
	const last = 1000
	q := local.Quota{Bytes: minPartBytes + last}
	for name, owner := range map[string]*fsapi.Owner{"directory": nil, "user": {ID: 7}, "group": {Group: true, ID: 8}} {
		t.Run(name, func(t *testing.T) {
			r := newQuotaRig(t)
			if owner == nil {
				must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.ann, q))
			} else {
				must(t, r.local.SetOwnerQuota(fsapi.Root, *owner, q))
				must(t, r.local.CountUsage(t.Context()))
			}
			given, kept := r.upload("ann/given up", nil), r.upload("ann/new/kept", nil)
			must(t, given.add(last+1))
			overQuota(t, kept.add(minPartBytes))
			list, err := r.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: box()})
			if must(t, err); len(list.Uploads) != 2 {
				t.Fatalf("%d uploads are listed, want 2", len(list.Uploads))
			}
			_, err = r.AbortMultipartUpload(t.Context(), &s3.AbortMultipartUploadInput{Bucket: box(), Key: given.key, UploadId: given.id})
			must(t, err)

			must(t, kept.add(minPartBytes))
			must(t, kept.add(last))
			must(t, kept.complete()) // in a quota that is exactly full
			if got := len(r.get(*kept.key)); got != minPartBytes+last {
				t.Fatalf("the object has %d bytes", got)
			}
			_, err = r.local.Lookup(t.Context(), fsapi.Root, r.ann, vfs.UploadsName)
			if fsapi.KindOf(err) != fsapi.NotExist {
				t.Fatalf("looking for what is left of the uploads: %v", err)
			}

			copied := r.upload("ann/copy", nil)
			_, err = r.UploadPartCopy(t.Context(), &s3.UploadPartCopyInput{
				Bucket: box(), Key: copied.key, UploadId: copied.id, PartNumber: aws.Int32(1), CopySource: aws.String("box/" + *kept.key),
			})
			overQuota(t, err)
		})
	}
}

// An empty folder with a quota is not pruned: the next upload would create it again without one.
func TestEmptyFolderKeepsItsQuota(t *testing.T) {
	for name, empty := range map[string]func(r *quotaRig){
		"delete": func(r *quotaRig) {
			r.put("ann/sub/a", "a")
			r.drop("ann/sub/a", nil)
		},
		"delete a version": func(r *quotaRig) {
			r.versioning(types.BucketVersioningStatusEnabled)
			r.drop("ann/a", r.put("ann/a", "a").VersionId)
		},
		"refused upload": func(*quotaRig) {},
	} {
		t.Run(name, func(t *testing.T) {
			r := newQuotaRig(t)
			_, err := r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpSetattr, Path: "/box", Set: vfs.SetAttr{Uid: aws.Uint32(7)}}})
			must(t, err)
			must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.ann, local.Quota{Bytes: 100_000}))
			empty(r)
			for range 2 {
				_, err = r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("ann/big"), Body: strings.NewReader(strings.Repeat("x", 2<<20))})
				overQuota(t, err)
			}
		})
	}
}

func TestUploadWithMuchMetadataNeedsNoRoomTwice(t *testing.T) {
	r := newQuotaRig(t)
	must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.ann, local.Quota{Bytes: 110_000}))
	u := r.upload("ann/a", map[string]string{"note": strings.Repeat("x", 1900)})
	must(t, u.add(100_000))
	must(t, u.complete())
}

// Such an upload is kept at the root of the bucket, as all were by earlier releases.
func TestUploadFromBeforeAQuotaMeetsItAtTheEnd(t *testing.T) {
	r := newQuotaRig(t)
	u := r.upload("ann/a", nil)
	must(t, u.add(100_000))
	must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.ann, local.Quota{Bytes: 99_999}))
	overQuota(t, u.complete())
	must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.ann, local.Quota{Bytes: 100_000}))
	must(t, u.complete())
}

// The parts are stored in the directory with the quota, and move with it.
func TestUploadSurvivesMoveOfQuota(t *testing.T) {
	for _, to := range []string{"/box/renamed", "/outside"} {
		r := newQuotaRig(t)
		must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.ann, local.Quota{Bytes: 1 << 30}))
		_, err := r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpSetattr, Path: "/box", Set: vfs.SetAttr{Uid: aws.Uint32(7)}}})
		must(t, err)
		u := r.upload("ann/film", nil)
		must(t, u.add(minPartBytes))
		_, err = r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: "/box/ann", To: to}})
		must(t, err)
		must(t, u.add(10))
		must(t, u.complete())
		if got := len(r.get("ann/film")); got != minPartBytes+10 {
			t.Errorf("after a move to %s the object has %d bytes", to, got)
		}
		if _, used, err := r.local.Quota(t.Context(), r.ann); err != nil || used != (fsapi.Usage{}) {
			t.Errorf("%s still holds %+v, %v", to, used, err)
		}
	}
}
