package remote_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The renames of a member with shares take a lock. Its holder may be waiting for the deferred rename of her other mount.
func TestRecallUnderNameLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		dir := f.node(f.bob, "shared", fsapi.TypeDirectory, 1002)
		a, err := f.settled().Getattr(ctx, dir)
		f.ok(err)
		f.ok(f.users.Shares().Put(ctx, iam.Share{Folder: iam.Folder{Bucket: "home", Key: "bob/shared"}, Ino: dir, Btime: a.Btime, To: iam.Recipient{User: "ann"}, Write: true}))
		work, other := f.node(f.ann, "work", fsapi.TypeDirectory, 1001), f.node(f.ann, "other", fsapi.TypeDirectory, 1001)
		f.node(other, "sub", fsapi.TypeDirectory, 1001)
		phone := f.mountAs(f.annsKey(), nil)
		fs, _ := f.mountFor("member")
		if !f.warmUp(fs, work) {
			t.Fatal("the directory is not leased")
		}
		f.unpack(fs, work, "tmp")
		f.ok(fs.Rename(ctx, mounted, work, "tmp", work, "final", 0))
		began := time.Now()
		err = phone.Rename(ctx, kernel, other, "sub", f.ann, "sub", 0) // an unrelated directory
		if time.Since(began) > 0 || err != nil {
			t.Errorf("the other device's rename took %v (%v); the holder's syncfs: %v", time.Since(began), err, fs.Syncfs(ctx))
		}
	})
}

// The grant of a lease has all names of the directory, and so needs the right to list it.
func TestNoLeaseWithoutListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFamily(t)
		f.ok(f.users.PutPolicy(t.Context(), "own", []byte(`{"Version": "2012-10-17", "Statement": [
			{"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], "Resource": "arn:aws:s3:::home/ann/*"}]}`)))
		if f.warmUp(f.mountFor("member")) {
			t.Error("the directory is leased")
		}
	})
}

// A rule that depends on the tags of a file refuses its rename at once.
func TestNoLeaseUnderTagCondition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		f.ok(f.users.PutPolicy(ctx, "own", []byte(`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"},{"Effect":"Deny","Action":"s3:GetObject","Resource":"*","Condition":{"StringEquals":{"s3:ExistingObjectTag/Class":"secret"}}}]}`)))
		f.ok(f.local.Setxattr(ctx, fsapi.Root, f.a, access.ObjectXattr, []byte(`1 {"tags":[{"key":"Class","value":"secret"}]}`), 0))
		f.ok(f.local.Syncfs(ctx))
		fs, home := f.mountFor("member")
		f.fails("direct", fs.Rename(ctx, mounted, home, "a", home, "b", 0), fsapi.Access)
		f.warmUp(fs, home)
		f.fails("after other changes", fs.Rename(ctx, mounted, home, "a", home, "b", 0), fsapi.Access)
	})
}

// A member's listing has the folders that are shared with her, also while another mount has leased them.
func TestPrefetchHidesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFamily(t), t.Context()
		team := f.node(fsapi.RootIno, "team", fsapi.TypeDirectory, 0)
		dir := f.node(team, "shared", fsapi.TypeDirectory, 1002)
		a, err := f.settled().Getattr(ctx, dir)
		f.ok(err)
		f.ok(f.users.Shares().Put(ctx, iam.Share{Folder: iam.Folder{Bucket: "team", Key: "shared"}, Ino: dir, Btime: a.Btime, To: iam.Recipient{User: "ann"}, Write: true}))
		f.ok(f.users.PutPolicy(ctx, "own", []byte(`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::b*"]}]}`)))
		for n := range 5 {
			f.node(fsapi.RootIno, fmt.Sprint("b", n), fsapi.TypeDirectory, 1001)
		}
		list := func(fs vfs.FS) (names []string) {
			d, err := fs.OpenDir(ctx, mounted, fsapi.RootIno)
			f.ok(err)
			defer func() { f.ok(d.Close()) }()
			f.ok(d.Read(ctx, 0, true, func(e fsapi.Dirent) bool { names = append(names, e.Name); return true }))
			return names
		}
		first, _ := f.mountFor("member")
		want := list(first)
		fs, _ := f.mountFor("member")
		admin := f.client(leasing)
		for n := range 3 {
			f.ok(failure(fs.Lookup(ctx, mounted, fsapi.RootIno, fmt.Sprint("b", n))))
		}
		if !f.warmUp(admin, dir) {
			t.Fatal("the folder is not leased")
		}
		f.ok(failure(fs.Lookup(ctx, mounted, fsapi.RootIno, "b3")))
		synctest.Wait()
		if d := cmp.Diff(want, list(fs)); d != "" {
			t.Error(d)
		}
	})
}
