package s3

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

func (r *rig) ownership(o types.ObjectOwnership) error {
	_, err := r.PutBucketOwnershipControls(r.t.Context(), &s3.PutBucketOwnershipControlsInput{
		Bucket: box(), OwnershipControls: &types.OwnershipControls{Rules: []types.OwnershipControlsRule{{ObjectOwnership: o}}},
	})
	return err
}

func (r *rig) bucketDir() fsapi.Ino {
	a, err := r.fs.Lookup(r.t.Context(), fsapi.Root, fsapi.RootIno, "box")
	must(r.t, err)
	return a.Ino
}

// reads wants S3, and the view that all other doors use, to agree that a user may read a key, or not.
func (r *rig) reads(k iam.AccessKey, key string, want bool) {
	r.t.Helper()
	ctx := r.t.Context()
	_, s3Err := r.as(k).HeadObject(ctx, &s3.HeadObjectInput{Bucket: box(), Key: &key})
	_, who, err := r.users.Key(k.ID)
	must(r.t, err)
	view, err := r.door.opts.Access.Open(&access.Principal{Credential: access.UserCredential(r.users, who)}, "")
	must(r.t, err)
	viewErr := view.May(ctx, "/box/"+key, false, access.GetObject)
	if (s3Err == nil) != want || (viewErr == nil) != want {
		r.t.Errorf("%s reads %s: S3 says %v, other doors %v; want allowed: %v", who.Name, key, s3Err, viewErr, want)
	}
}

func TestOwnerEnforced(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	ann := r.user("ann")
	for key, to := range map[string]string{"hers": "id=" + iam.CanonicalID(r.users.Account("ann")), "public": "uri=" + objectmeta.AllUsers} {
		_, err := r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: &key, GrantRead: &to})
		must(t, err)
	}
	counts := func(want bool) {
		t.Helper()
		r.reads(ann, "hers", want)
		r.reads(ann, "public", want)
	}
	bucketACL := func(acl types.BucketCannedACL) error {
		_, err := r.PutBucketAcl(ctx, &s3.PutBucketAclInput{Bucket: box(), ACL: acl})
		return err
	}
	must(t, bucketACL(types.BucketCannedACLPublicRead))
	refused(t, r.ownership(types.ObjectOwnershipBucketOwnerEnforced), "InvalidBucketAclWithObjectOwnership")
	refused(t, r.ownership("Nobody"), "MalformedXML")
	counts(true)

	must(t, bucketACL(types.BucketCannedACLPrivate))
	must(t, r.ownership(types.ObjectOwnershipBucketOwnerEnforced))
	counts(false)
	refused(t, bucketACL(types.BucketCannedACLPrivate), "AccessControlListNotSupported")
	_, err := r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: aws.String("new"), ACL: types.ObjectCannedACLPublicRead})
	refused(t, err, "AccessControlListNotSupported")
	_, err = r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: aws.String("new"), ACL: types.ObjectCannedACLPrivate})
	must(t, err)
	objectACL, err := r.GetObjectAcl(ctx, &s3.GetObjectAclInput{Bucket: box(), Key: aws.String("public")})
	must(t, err)
	acl, err := r.GetBucketAcl(ctx, &s3.GetBucketAclInput{Bucket: box()})
	must(t, err)
	for _, list := range [][]types.Grant{objectACL.Grants, acl.Grants} {
		if len(list) != 1 || aws.ToString(list[0].Grantee.DisplayName) != "admin" {
			t.Errorf("the ACL is %+v, want the private one", list)
		}
	}
	_, err = r.GetPublicAccessBlock(ctx, &s3.GetPublicAccessBlockInput{Bucket: box()})
	refused(t, err, "NoSuchPublicAccessBlockConfiguration")

	_, err = r.DeleteBucketOwnershipControls(ctx, &s3.DeleteBucketOwnershipControlsInput{Bucket: box()})
	must(t, err)
	counts(true)

	// An earlier release ignores the public ACLs, and keeps only the fields that it knows.
	must(t, r.ownership(types.ObjectOwnershipBucketOwnerEnforced))
	text, err := r.fs.Getxattr(ctx, fsapi.Root, r.bucketDir(), vfs.BucketXattr)
	must(t, err)
	var earlier struct {
		Owner  string             `json:"owner"`
		Grants []objectmeta.Grant `json:"grants"`
		Public access.PublicBlock `json:"public"`
	}
	must(t, json.Unmarshal(text, &earlier))
	if !earlier.Public.IgnoreACLs {
		t.Errorf("an earlier release would serve by public ACLs: %s", text)
	}
	text, err = json.Marshal(earlier)
	must(t, err)
	r.mounted(vfs.Op{Kind: vfs.OpXattr, Path: "/box", To: vfs.BucketXattr, Data: text})
	counts(false)
}

func TestOwnershipAtCreation(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	in := &s3.CreateBucketInput{Bucket: aws.String("new"), ObjectOwnership: "Nobody"}
	_, err := r.CreateBucket(ctx, in)
	refused(t, err, "InvalidArgument")
	in.ObjectOwnership, in.ACL = types.ObjectOwnershipBucketOwnerEnforced, types.BucketCannedACLPublicRead
	_, err = r.CreateBucket(ctx, in)
	refused(t, err, "InvalidBucketAclWithObjectOwnership")
	in.ACL = ""
	for range 2 {
		_, err = r.CreateBucket(ctx, in)
		must(t, err)
	}
	out, err := r.GetBucketOwnershipControls(ctx, &s3.GetBucketOwnershipControlsInput{Bucket: in.Bucket})
	must(t, err)
	if got := out.OwnershipControls.Rules[0].ObjectOwnership; got != in.ObjectOwnership {
		t.Errorf("the ownership is %s", got)
	}
	in.Bucket = box()
	_, err = r.CreateBucket(ctx, in)
	refused(t, err, "BucketAlreadyOwnedByYou")
}

// A user who may only upload can read an object if the bucket's ownership makes it theirs.
func TestWriterOwns(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	ann := r.user("ann")
	r.mounted(vfs.Op{Kind: vfs.OpSetattr, Path: "/box", Set: vfs.SetAttr{Mode: new(uint32(0o777))}})
	r.allowAll("s3:PutObject")
	for _, c := range []struct {
		ownership types.ObjectOwnership
		acl       types.ObjectCannedACL
		owner     string
	}{
		{"", "", "admin"},
		{types.ObjectOwnershipObjectWriter, "", "ann"},
		{types.ObjectOwnershipObjectWriter, types.ObjectCannedACLBucketOwnerFullControl, "ann"},
		{types.ObjectOwnershipBucketOwnerPreferred, types.ObjectCannedACLPrivate, "ann"},
		{types.ObjectOwnershipBucketOwnerPreferred, types.ObjectCannedACLBucketOwnerFullControl, "admin"},
		{types.ObjectOwnershipBucketOwnerEnforced, types.ObjectCannedACLBucketOwnerFullControl, "admin"},
	} {
		if c.ownership != "" {
			must(t, r.ownership(c.ownership))
		}
		_, err := r.as(ann).PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: aws.String("k"), ACL: c.acl, Body: strings.NewReader("x")})
		must(t, err)
		r.reads(ann, "k", c.owner == "ann")
		r.reads(r.admin, "k", true)
		acl, err := r.GetObjectAcl(ctx, &s3.GetObjectAclInput{Bucket: box(), Key: aws.String("k")})
		must(t, err)
		list, err := r.ListObjects(ctx, &s3.ListObjectsInput{Bucket: box()})
		must(t, err)
		if *acl.Owner.DisplayName != c.owner || *list.Contents[0].Owner.DisplayName != c.owner {
			t.Errorf("%+v: the ACL names %s, the listing %s", c, *acl.Owner.DisplayName, *list.Contents[0].Owner.DisplayName)
		}
	}
}

// allowAll lets everybody do something with the bucket's objects, but for those below private/.
func (r *rig) allowAll(action string) {
	_, err := r.PutBucketPolicy(r.t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(
		`{"Statement":[{"Effect":"Allow","Principal":"*","Action":"` + action + `","Resource":"arn:aws:s3:::box/*"},
		{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/private/*"}]}`)})
	must(r.t, err)
}
