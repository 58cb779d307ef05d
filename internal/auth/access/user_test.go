package access_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// unsaved are records that last as long as their table.
type unsaved struct{}

func (unsaved) PutSetting(context.Context, string, []byte) error                  { return nil }
func (unsaved) DeleteSetting(context.Context, string) error                       { return nil }
func (unsaved) Settings(context.Context, string, func(string, []byte) bool) error { return nil }

// client uses the default volume by paths.
type client struct {
	*rig
	v *access.View
}

func (r *rig) with(g access.Grant) client {
	v, err := r.Open(&access.Principal{Credential: access.Fixed(g)}, "")
	r.ok(err)
	return client{r, v}
}

// user has one policy, of these statements.
func (r *rig) user(name string, uid uint32, statements string) client {
	ctx := r.Context()
	users, err := iam.Open(ctx, unsaved{}, make([]byte, 32), clock.Real)
	r.ok(err)
	r.ok(users.PutPolicy(ctx, "own", []byte(`{"Version":"2012-10-17","Statement":[`+statements+`]}`)))
	r.ok(users.CreateUser(ctx, iam.User{Name: name, Uid: uid, Gid: uid, Policies: []string{"own"}}))
	key, err := users.CreateKey(ctx, iam.AccessKey{User: name})
	r.ok(err)
	_, who, err := users.Key(key.ID)
	r.ok(err)
	return r.with(access.Grant{User: who})
}

func statement(effect, action, resource string) string {
	return `{"Effect":"` + effect + `","Action":"` + action + `","Resource":"arn:aws:s3:::` + resource + `"}`
}

// has prepares the volume, unchecked.
func (r *rig) has(ops ...vfs.Op) {
	r.Helper()
	_, err := r.volumes["main"].Batch(r.Context(), fsapi.Root, ops)
	r.ok(err)
}

func (r *rig) stat(path string) fsapi.Attr {
	r.Helper()
	a, err := vfs.Walk(r.Context(), r.volumes["main"], fsapi.Root, path, false)
	r.ok(err)
	return a
}

func (r *rig) refused(what string, err error, kind fsapi.Kind) {
	r.Helper()
	if !errors.Is(err, kind) {
		r.Errorf("%s: %v, want %v", what, err, kind)
	}
}

func put(path string) vfs.Op {
	return vfs.Op{Kind: vfs.OpPut, Path: path, Data: []byte("x"), Parents: true}
}

func xattr(path, name, value string) vfs.Op {
	return vfs.Op{Kind: vfs.OpXattr, Path: path, To: name, Data: []byte(value)}
}

func (c client) do(ops ...vfs.Op) error {
	_, err := c.v.Batch(c.Context(), fsapi.Root, ops)
	return err
}

func (c client) read(path string) error {
	a, err := vfs.Walk(c.Context(), c.v, fsapi.Root, path, true)
	if err != nil {
		return err
	}
	f, err := c.v.Open(c.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	_, err = f.ReadAt(c.Context(), make([]byte, 1), 0)
	return errors.Join(err, f.Close())
}

func (c client) list(path string) (names []string, err error) {
	h, err := c.v.OpenDir(c.Context(), fsapi.Root, c.stat(path).Ino)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(c.Context(), "", "", func(e fsapi.Dirent, _ []byte) bool { names = append(names, e.Name); return true })
	return names, err
}

func TestCreatorOwnsTheBucket(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	create := statement("Allow", "s3:CreateBucket", "*")
	ann, bob := r.user("ann", 0, create), r.user("bob", 1002, create)
	dir := vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o777}
	_, err := bob.v.Mknod(ctx, fsapi.Root, fsapi.RootIno, "bobs", dir) // though the root is not his
	r.ok(err)
	r.ok(bob.do(put("/bobs/f")))
	r.ok(ann.do(vfs.Op{Kind: vfs.OpMkdir, Path: "/made"}, put("/implied/a/f"), put("/implied/b/f")))
	r.ok(ann.v.Rename(ctx, fsapi.Root, r.stat("/implied").Ino, "a", fsapi.RootIno, "renamed", 0))
	r.ok(ann.do(vfs.Op{Kind: vfs.OpRename, Path: "/implied/b", To: "/batched"}))
	for _, name := range []string{"made", "implied", "renamed", "batched"} {
		b, err := r.Bucket(ctx, name)
		if r.ok(err); b.Owner != "ann" {
			t.Errorf("%s is owned by %q", name, b.Owner)
		}
	}
	r.has(put("/admins/f"), vfs.Op{Kind: vfs.OpMkdir, Path: "/empty"})
	r.refused("read", ann.read("/bobs/f"), fsapi.Access)
	r.refused("a bucket with her uid", ann.read("/admins/f"), fsapi.Access)
	r.refused("write", ann.do(put("/bobs/g")), fsapi.Access)
	r.refused("a file at the root", ann.do(put("/file")), fsapi.Access)
	r.refused("replace a bucket", ann.v.Rename(ctx, fsapi.Root, fsapi.RootIno, "made", fsapi.RootIno, "empty", 0), fsapi.Access)
	for _, path := range []string{"/", "/bobs"} {
		r.refused("lock "+path, ann.v.May(ctx, path, true, access.PutObject), fsapi.Access)
		r.refused("chmod "+path, ann.do(vfs.Op{Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Mode: &dir.Mode}}), fsapi.Access)
	}
	if names, err := bob.list("/"); err != nil || !slices.Equal(names, []string{"bobs"}) {
		t.Errorf("bob sees %q, %v", names, err)
	}
}

func TestACLsTagsAndPublicBlock(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	grants := `"grants":[{"to":"` + objectmeta.AllUsers + `","may":"READ"}]`
	r.has(put("/b/d/public"), put("/b/d/tagged"), xattr("/b/d/public", access.ObjectXattr, "1 {"+grants+"}"),
		xattr("/b/d/tagged", access.ObjectXattr, `1 {"tags":[{"key":"Class","value":"secret"}]}`))
	nobody := r.with(access.Grant{User: iam.Nobody()})
	find := func(path string) error { _, err := nobody.v.Find(ctx, fsapi.Root, path); return err }
	r.ok(find("/b/d/public"))
	r.refused("a private object", find("/b/d/tagged"), fsapi.Access)
	_, err := nobody.list("/b")
	r.refused("list", err, fsapi.Access)
	r.has(xattr("/b", access.BucketXattr, "{"+grants+"}"))
	_, err = nobody.list("/b")
	r.ok(err)
	for _, block := range []string{"ignore_acls", "restrict"} {
		r.has(xattr("/b", access.BucketXattr, "{"+grants+`,"public":{"`+block+`":true}}`))
		_, err = nobody.list("/b")
		r.refused("list with "+block, err, fsapi.Access)
		r.refused("read with "+block, find("/b/d/public"), fsapi.Access)
	}
	ann := r.user("ann", 0, statement("Allow", "s3:*", "*")+
		`,{"Effect":"Deny","Action":"s3:GetObject","Resource":"*","Condition":{"StringEquals":{"s3:ExistingObjectTag/Class":"secret"}}}`)
	r.ok(ann.read("/b/d/public"))
	r.refused("a denied tag", ann.read("/b/d/tagged"), fsapi.Access)
	r.refused("remove the tag", ann.do(xattr("/b/d/tagged", access.ObjectXattr, "")), fsapi.NotPermitted)
	r.refused("a token's policy", r.with(access.Grant{Role: access.RoleWrite}).do(xattr("/b", access.PolicyXattr, "{}")), fsapi.NotPermitted)
	_, err = ann.v.Getxattr(ctx, fsapi.Root, r.stat("/b").Ino, access.BucketXattr)
	r.refused("read the rules", err, fsapi.NoAttr)
}

func TestNoOtherNameForWhatIsDenied(t *testing.T) {
	r := newRig(t)
	r.has(put("/b/d/secret"), put("/b/e/f"), vfs.Op{Kind: vfs.OpSymlink, Path: "/b/sym", Target: "d/secret"})
	ann := r.user("ann", 0, statement("Allow", "s3:*", "b/*")+","+statement("Deny", "s3:GetObject", "b/d/secret"))
	rename := func(from, to string) vfs.Op { return vfs.Op{Kind: vfs.OpRename, Path: from, To: to} }
	r.refused("symlink", ann.read("/b/sym"), fsapi.Access)
	r.refused("hard link", ann.do(vfs.Op{Kind: vfs.OpLink, Path: "/b/d/secret", To: "/b/x"}), fsapi.Access)
	r.refused("rename", ann.do(rename("/b/d/secret", "/b/x")), fsapi.Access)
	r.refused("rename its directory", ann.v.Rename(t.Context(), fsapi.Root, r.stat("/b").Ino, "d", r.stat("/b").Ino, "x", 0), fsapi.Access)
	r.refused("rename twice", ann.do(rename("/b/e", "/b/x"), rename("/b/x", "/b/y")), fsapi.Invalid)
	r.ok(ann.do(rename("/b/e", "/b/x")))
	r.has(vfs.Op{Kind: vfs.OpLink, Path: "/b/d/secret", To: "/b/given"})
	r.ok(ann.read("/b/given"))
	r.refused("the denied one of two names", ann.read("/b/d/secret"), fsapi.Access)
	_, err := ann.list("/b/d")
	r.refused("a listing that would be empty", err, fsapi.Access)
}

// A kernel that has both names cached asks by the inode alone.
func TestHardLinkStaysWhenTheOtherLeaves(t *testing.T) {
	for _, moved := range []string{"/b/d/first", "/b/d"} {
		r := newRig(t)
		r.has(put("/b/d/first"), put("/c/other"), vfs.Op{Kind: vfs.OpLink, Path: "/b/d/first", To: "/b/second"})
		ann, ino := r.user("ann", 0, statement("Allow", "s3:*", "b/*")), r.stat("/b/second").Ino
		r.ok(ann.read("/b/second"))
		r.ok(ann.read("/b/d/first"))
		r.has(vfs.Op{Kind: vfs.OpRename, Path: moved, To: "/c/away"})
		f, err := ann.v.Open(t.Context(), fsapi.Root, ino, vfs.OpenRead)
		r.ok(err)
		r.ok(f.Close())
		r.has(vfs.Op{Kind: vfs.OpRemove, Path: "/b/second"})
		_, err = ann.v.Open(t.Context(), fsapi.Root, ino, vfs.OpenRead)
		r.refused("with no name within reach", err, fsapi.Access)
	}
}

func TestDirectoryGrant(t *testing.T) {
	r := newRig(t)
	r.has(put("/a/in/f"), put("/a/out"), put("/a/in/.s3~versions/f/1"), vfs.Op{Kind: vfs.OpSymlink, Path: "/a/in/sym", Target: "../out"})
	c := r.with(access.Grant{Role: access.RoleWrite, Dir: r.stat("/a/in").Ino})
	r.ok(c.read("/a/in/f"))
	for _, path := range []string{"/a/out", "/a/in/../out", "/a/in/sym", "/a/in/.s3~versions/f/1"} {
		r.refused(path, c.read(path), fsapi.Access)
	}
	r.refused("link", c.do(vfs.Op{Kind: vfs.OpLink, Path: "/a/out", To: "/a/in/x"}), fsapi.Access)
	r.refused("move out", c.do(vfs.Op{Kind: vfs.OpRename, Path: "/a/in/f", To: "/a/f"}), fsapi.Access)
	if names, err := c.list("/a"); err != nil || !slices.Equal(names, []string{"in"}) {
		t.Errorf("it sees %q, %v", names, err)
	}
	r.has(vfs.Op{Kind: vfs.OpRename, Path: "/a/in", To: "/moved"}, put("/a/in/f"))
	r.ok(c.read("/moved/f"))
	r.refused("what took its place", c.read("/a/in/f"), fsapi.Access)
}
