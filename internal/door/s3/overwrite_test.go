package s3

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// overwrite writes key in one of the ways that S3 has. The content begins with "new".
func overwrite(t *testing.T, c *s3.Client, how, key string) (err error) {
	ctx, body := t.Context(), strings.NewReader("new")
	switch how {
	case "copy":
		_, err = c.CopyObject(ctx, &s3.CopyObjectInput{Bucket: box(), Key: &key, CopySource: new("box/source")})
		return err
	case "multipart":
		u, err := c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box(), Key: &key})
		must(t, err)
		p, err := c.UploadPart(ctx, &s3.UploadPartInput{Bucket: box(), Key: &key, UploadId: u.UploadId, PartNumber: new(int32(1)), Body: body})
		must(t, err)
		parts := &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{ETag: p.ETag, PartNumber: new(int32(1))}}}
		_, err = c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: box(), Key: &key, UploadId: u.UploadId, MultipartUpload: parts})
		return err
	case "large":
		body.Reset("new" + strings.Repeat("x", maxSmallPutBytes))
	}
	_, err = c.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: &key, Body: body})
	return err
}

// aclFor gives read and write permission to the owner and uid.
func aclFor(uid uint32) []byte {
	return vfs.ACL{{Tag: vfs.ACLUserObj, Perm: 6}, {Tag: vfs.ACLUser, Perm: 6, ID: uid}, {Tag: vfs.ACLGroupObj}, {Tag: vfs.ACLMask, Perm: 6}, {Tag: vfs.ACLOther}}.Bytes()
}

// overwriteCase is a file of 5:6, and a user who overwrites it.
type overwriteCase struct {
	name               string
	uid, dirMode, mode uint32
	acl                []byte
	newOwner           uint32 // 0: refused
}

func (c overwriteCase) run(t *testing.T, r *volumeRig, client *s3.Client, how string) {
	const accessACL = "system.posix_acl_access"
	ctx, key := t.Context(), c.name+how+"/f"
	dir, file, size := "/box/"+c.name+how, "/box/"+key, int64(3)
	if how == "small over large" {
		size += maxSmallPutBytes
	}
	old, err := r.local.Batch(ctx, r.door.serverCred, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: dir, Mode: c.dirMode},
		{Kind: vfs.OpPut, Path: file, Data: []byte("old")},
		{Kind: vfs.OpSetattr, Path: file, Set: vfs.SetAttr{Uid: new(uint32(5)), Gid: new(uint32(6)), Mode: &c.mode, Size: &size}},
		{Kind: vfs.OpXattr, Path: file, To: "user.note", Data: []byte("kept")},
	})
	must(t, err)
	must(t, r.local.Setxattr(ctx, fsapi.Root, old[0].Ino, "system.posix_acl_default", aclFor(9), 0))
	if c.acl != nil {
		must(t, r.local.Setxattr(ctx, fsapi.Root, old[1].Ino, accessACL, c.acl, 0))
		c.acl, err = r.local.Getxattr(ctx, fsapi.Root, old[1].Ino, accessACL) // normalized
		must(t, err)
	}
	content := "new"
	if err := overwrite(t, client, how, key); c.newOwner == 0 {
		refused(t, err, "AccessDenied")
		content = "old"
	} else {
		must(t, err)
	}
	a, err := vfs.Walk(ctx, r.local, fsapi.Root, file, false)
	must(t, err)
	acl, _ := r.local.Getxattr(ctx, fsapi.Root, a.Ino, accessACL)
	note, _ := r.local.Getxattr(ctx, fsapi.Root, a.Ino, "user.note")
	got := fmt.Sprintf("%.3s %d:%d %o %s", r.get(key), a.Uid, a.Gid, a.Mode, note)
	if want := fmt.Sprintf("%s %d:6 %o kept", content, cmp.Or(c.newOwner, 5), c.mode&0o777); got != want || !bytes.Equal(acl, c.acl) {
		t.Errorf("got %s with ACL %x, want %s with %x", got, acl, want, c.acl)
	}
	if c.mode&0o004 == 0 && r.local.Access(ctx, &fsapi.Cred{Uid: 9, Gid: 9}, a.Ino, 4) == nil {
		t.Error("the default ACL has added a reader")
	}
}

func TestOverwriteKeepsPermissions(t *testing.T) {
	for _, status := range []types.BucketVersioningStatus{"", types.BucketVersioningStatusEnabled, types.BucketVersioningStatusSuspended} {
		r := newUnversionedRig(t)
		if r.put("source", "new"); status != "" {
			r.versioning(status)
		}
		for _, c := range []overwriteCase{
			{"root", 0, 0o755, 0o600, nil, 5},
			{"owner", 5, 0o755, 0o640, nil, 5},
			{"acl", 7, 0o1777, 0o660, aclFor(7), 5},
			{"setuid", 7, 0o777, 0o6777, nil, 5},
			{"shared", 7, 0o777, 0o444, nil, 7},
			{"sticky", 7, 0o1777, 0o644, nil, 0},
			{"reader", 7, 0o755, 0o644, nil, 0},
			{"private", 7, 0o777, 0o600, nil, 0},
		} {
			must(t, r.users.CreateUser(t.Context(), iam.User{Name: "u" + c.name, Uid: c.uid, Gid: c.uid, Policies: []string{"readwrite"}}))
			k, err := r.users.CreateKey(t.Context(), iam.AccessKey{User: "u" + c.name})
			must(t, err)
			for _, how := range []string{"small", "small over large", "large", "copy", "multipart"} {
				if c.name == "reader" && how == "large" {
					continue // refused before the body is read, which the client may see as a reset
				}
				t.Run(fmt.Sprint(status, ",", c.name, ",", how), func(t *testing.T) { c.run(t, r, r.as(k), how) })
			}
		}
	}
}

// The new content of a private file is private while it is received, and the mode at the commit decides.
func TestOverwriteDuringChmod(t *testing.T) {
	r, ctx := newUnversionedRig(t), t.Context()
	r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/box/f", Mode: 0o640})
	var temp string
	called := r.once(func(op vfs.Op) bool { temp = op.Path; return op.Kind == vfs.OpRename }, func() {
		if a, err := vfs.Walk(ctx, r.local, fsapi.Root, temp, false); err != nil || a.Mode != 0o600 {
			t.Errorf("the temporary file has mode %o: %v", a.Mode, err)
		}
		r.mounted(vfs.Op{Kind: vfs.OpSetattr, Path: "/box/f", Set: vfs.SetAttr{Mode: new(uint32(0o700))}})
	})
	must(t, overwrite(t, r.Client, "large", "f"))
	if a, err := vfs.Walk(ctx, r.local, fsapi.Root, "/box/f", false); err != nil || !called() || a.Mode != 0o700 {
		t.Errorf("the file has mode %o: %v", a.Mode, err)
	}
}

// The folder "f/" takes the path of the object "f", but does not replace that object.
func TestFolderIsNoOverwrite(t *testing.T) {
	r, ctx := newUnversionedRig(t), t.Context()
	r.mounted(vfs.Op{Kind: vfs.OpMkdir, Path: "/box/d", Mode: 0o755})
	r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/box/d/f", Mode: 0o666})
	must(t, r.users.CreateUser(ctx, iam.User{Name: "writer", Uid: 7, Gid: 7, Policies: []string{"readwrite"}}))
	k, err := r.users.CreateKey(ctx, iam.AccessKey{User: "writer"})
	must(t, err)
	if _, err = r.as(k).PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: new("d/f/")}); err == nil {
		t.Error("a user has created a folder without permission on its parent")
	}
	r.put("d/f/", "")
	if a, err := vfs.Walk(ctx, r.local, fsapi.Root, "/box/d/f", false); err != nil || a.Mode&0o111 != 0o111 {
		t.Errorf("the folder has mode %o: %v", a.Mode, err)
	}
}

// A private file that is renamed to the temporary name of an upload does not get the mode of the upload's target.
func TestOverwriteWithSwappedTempFile(t *testing.T) {
	for _, status := range []types.BucketVersioningStatus{"", types.BucketVersioningStatusEnabled} {
		r := newUnversionedRig(t)
		r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/box/private", Mode: 0o600, Data: []byte("secret")})
		if r.put("f", "old"); status != "" {
			r.versioning(status)
		}
		var temp string
		called := r.once(func(op vfs.Op) bool {
			if vfs.IsUploadTemp(op.Path) {
				temp = "/box/" + op.Path
			}
			return op.Kind == vfs.OpRename || op.Kind == vfs.OpPutVersion
		}, func() {
			r.mounted(vfs.Op{Kind: vfs.OpRename, Path: "/box/private", To: temp})
		})
		err := overwrite(t, r.Client, "large", "f")
		if got := r.get("f"); !called() || err == nil || got != "old" {
			t.Errorf("versioning %q: the object has %.6q: %v", status, got, err)
		}
	}
}

// The door of an earlier release does not say which inode it has uploaded, so the leader must not widen that file's mode.
func TestOverwriteOfOldDoorExposesNothing(t *testing.T) {
	r := newUnversionedRig(t)
	r.put("f", "old")
	r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/box/private", Mode: 0o600, Data: []byte("secret")})
	attrs, err := r.local.Batch(t.Context(), r.door.serverCred, []vfs.Op{
		{Kind: vfs.OpRename, Path: "/box/private", To: "/box/f"},
		{Kind: vfs.OpXattr, Path: "/box/f", To: vfs.ObjectXattr, Data: []byte("{}"), WithContentStamp: true},
	})
	must(t, err)
	if attrs[1].Mode != 0o600 {
		t.Errorf("the mode is %o", attrs[1].Mode)
	}
}

func TestOverwriteKeepsStoragePolicy(t *testing.T) {
	const want = "copies=hot:1,cold:1 retention=governance:1h"
	for _, status := range []types.BucketVersioningStatus{"", types.BucketVersioningStatusEnabled, types.BucketVersioningStatusSuspended} {
		r, ctx := newUnversionedRig(t), t.Context()
		if r.put("source", "new"); status != "" {
			r.versioning(status)
		}
		for _, how := range []string{"small", "small over large", "large", "copy", "multipart"} {
			t.Run(fmt.Sprint(status, ",", how), func(t *testing.T) {
				current := func() fsapi.Ino {
					a, err := vfs.Walk(ctx, r.local, fsapi.Root, inBox(how), false)
					must(t, err)
					return a.Ino
				}
				if r.put(how, "old"); how == "small over large" {
					must(t, overwrite(t, r.Client, "large", how))
				}
				must(t, r.local.Setxattr(ctx, fsapi.Root, current(), vfs.PolicyXattr, []byte(want), 0))
				before, _, err := r.local.EffectivePolicy(ctx, current())
				must(t, err)
				must(t, overwrite(t, r.Client, how, how))
				if after, _, err := r.local.EffectivePolicy(ctx, current()); err != nil || !after.Equal(before) {
					t.Fatalf("the policy is %q, want %q: %v", after, before, err)
				}
				// Retention after chmod a-w shows that the cached policy is current, too.
				_, err = r.local.Setattr(ctx, fsapi.Root, current(), vfs.SetAttr{Mode: new(uint32(0o444))})
				must(t, err)
				if held, err := r.local.Retention(ctx, current()); err != nil || held.Mode == "" {
					t.Errorf("the policy is not in effect: %v", err)
				}
			})
		}
	}
}

// The content of an upload is written with the copies that its key will have, before it gets that name.
func TestUploadHasTheCopiesOfItsKey(t *testing.T) {
	for _, c := range []struct{ how, at string }{{"large", "/box/d/f"}, {"multipart", "/box/d/f"}, {"multipart", "/box/d"}} {
		r, ctx := newUnversionedRig(t), t.Context()
		r.put("d/f", "old")
		a, err := vfs.Walk(ctx, r.local, fsapi.Root, c.at, false)
		must(t, err)
		must(t, r.local.Setxattr(ctx, fsapi.Root, a.Ino, vfs.PolicyXattr, []byte("copies=hot:2"), 0))
		var temp string
		called := r.once(func(op vfs.Op) bool { temp = op.Path; return op.Kind == vfs.OpRename }, func() {
			a, err := vfs.Walk(ctx, r.local, fsapi.Root, temp, false)
			_, p, perr := r.local.EffectivePolicy(ctx, a.Ino)
			if err = cmp.Or(err, perr); err != nil || !strings.Contains(p.String(), "copies=hot:2 ") {
				t.Errorf("%+v: %s was written with %v: %v", c, temp, p, err)
			}
		})
		if must(t, overwrite(t, r.Client, c.how, "d/f")); !called() || !strings.HasPrefix(r.get("d/f"), "new") {
			t.Errorf("%+v: the file was not replaced", c)
		}
	}
}
