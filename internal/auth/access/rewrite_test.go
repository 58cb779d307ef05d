package access_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The new content of a file counts to its owner's quota while it is written, and is not root's if
// the old file is deleted meanwhile.
func TestRewriteHasTheOwnerAtOnce(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	ann := r.user("ann", 1001, statement("Allow", "s3:*", "b/*"))
	owner, writable := uint32(2000), uint32(0o666)
	r.has(vfs.Op{Kind: vfs.OpMkdir, Path: "/b", Mode: 0o755}, put("/b/f"), vfs.Op{Kind: vfs.OpSetattr, Path: "/b/f", Set: vfs.SetAttr{Uid: &owner, Gid: &owner, Mode: &writable}})
	temp := ann.v.RewriteName("f")
	a, f, err := ann.v.Create(ctx, fsapi.Root, r.stat("/b").Ino, temp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, vfs.OpenWrite|vfs.OpenExcl)
	r.ok(err)
	r.ok(f.Close())
	if a.Uid != owner || a.Gid != owner {
		t.Errorf("the temporary file belongs to %d:%d, want 2000:2000", a.Uid, a.Gid)
	}
}

// The default ACL of a directory adds no reader to a file that is replaced in it.
func TestRewriteIgnoresDefaultACL(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	ann := r.user("ann", 0, statement("Allow", "s3:*", "b/*"))
	r.has(vfs.Op{Kind: vfs.OpMkdir, Path: "/b"}, vfs.Op{Kind: vfs.OpPut, Path: "/b/f", Mode: 0o640})
	dir, old, temp := r.stat("/b").Ino, r.stat("/b/f"), ann.v.RewriteName("f")
	acl := vfs.ACL{{Tag: vfs.ACLUserObj, Perm: 6}, {Tag: vfs.ACLUser, Perm: 4, ID: 9}, {Tag: vfs.ACLGroupObj}, {Tag: vfs.ACLMask, Perm: 4}, {Tag: vfs.ACLOther}}
	r.ok(r.volumes["main"].Setxattr(ctx, fsapi.Root, dir, "system.posix_acl_default", acl.Bytes(), 0))
	a, f, err := ann.v.Create(ctx, fsapi.Root, dir, temp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: old.Mode}, vfs.OpenWrite|vfs.OpenExcl)
	r.ok(err)
	r.ok(f.Close())
	r.ok(ann.v.Inherit(ctx, fsapi.Root, &old, a.Ino, dir, temp, nil))
	if r.volumes["main"].Access(ctx, &fsapi.Cred{Uid: 9, Gid: 9}, a.Ino, 4) == nil {
		t.Error("uid 9 may read the new file")
	}
}

// A private file that is renamed to the temporary name keeps its mode.
func TestRewriteWithSwappedTempFile(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	ann := r.user("ann", 0, statement("Allow", "s3:*", "b/*"))
	r.has(vfs.Op{Kind: vfs.OpMkdir, Path: "/b"}, vfs.Op{Kind: vfs.OpPut, Path: "/b/f"}, vfs.Op{Kind: vfs.OpPut, Path: "/b/private", Mode: 0o600})
	dir, old, temp := r.stat("/b").Ino, r.stat("/b/f"), ann.v.RewriteName("f")
	a, f, err := ann.v.Create(ctx, fsapi.Root, dir, temp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: old.Mode}, vfs.OpenWrite|vfs.OpenExcl)
	r.ok(err)
	r.ok(f.Close())
	r.has(vfs.Op{Kind: vfs.OpRename, Path: "/b/private", To: "/b/" + temp})
	err = ann.v.Inherit(ctx, fsapi.Root, &old, a.Ino, dir, temp, nil)
	if mode := r.stat("/b/" + temp).Mode; fsapi.KindOf(err) != fsapi.Conflict || mode != 0o600 {
		t.Errorf("the private file has mode %o: %v", mode, err)
	}
}

// The new content is written with the copies of the file that it replaces.
func TestRewriteHasTheCopiesOfTheFile(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	ann := r.user("ann", 0, statement("Allow", "s3:*", "b/*"))
	r.has(vfs.Op{Kind: vfs.OpMkdir, Path: "/b"}, vfs.Op{Kind: vfs.OpPut, Path: "/b/f"})
	r.ok(r.volumes["main"].Setxattr(ctx, fsapi.Root, r.stat("/b/f").Ino, vfs.PolicyXattr, []byte("copies=hot:2 ack=async"), 0))
	a, f, err := ann.v.Create(ctx, fsapi.Root, r.stat("/b").Ino, ann.v.RewriteName("f"), vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, vfs.OpenWrite|vfs.OpenExcl)
	r.ok(err)
	r.ok(f.Close())
	if got, err := r.volumes["main"].Getxattr(ctx, fsapi.Root, a.Ino, vfs.PolicyXattr); string(got) != "copies=hot:2" {
		t.Errorf("the temporary file has the policy %q: %v", got, err)
	}
}
