package remote_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// TestLookahead: names that are resolved ahead are checked for their user, and are used once.
func TestLookahead(t *testing.T) {
	r := newRig(t)
	_, err := r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/a"}, {Kind: vfs.OpMkdir, Path: "/a/closed", Mode: 0o700}, {Kind: vfs.OpPut, Path: "/a/closed/f"},
	})
	r.ok(err)
	fs, ahead := r.client(nil), new(vfs.Lookahead)
	ctx := vfs.WithLookahead(t.Context(), ahead)
	walk := func(announced, c *fsapi.Cred, names ...string) (dir fsapi.Ino, err error) {
		ahead.Begin(vfs.PathAhead{Cred: announced, Names: names})
		a, err := fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, names[0])
		for i := 1; i < len(names) && err == nil; i++ {
			dir = a.Ino
			a, err = fs.Lookup(ctx, c, dir, names[i])
		}
		return dir, err
	}
	user := &fsapi.Cred{Uid: 1000, Gid: 1000}
	for _, announced := range []*fsapi.Cred{fsapi.Root, user} {
		if _, err := walk(announced, user, "a", "closed", "f"); fsapi.KindOf(err) != fsapi.Access {
			t.Errorf("a name in a closed directory, announced for uid %d: %v", announced.Uid, err)
		}
	}
	dir, err := walk(user, user, "a", "closed")
	r.ok(err)
	if _, err := walk(&fsapi.Cred{}, fsapi.Root, "a", "closed", "f"); err != nil {
		t.Errorf("the same name for root: %v", err)
	}
	fs = r.client(nil) // it has nothing cached
	if _, err := walk(user, user, "a", "new"); fsapi.KindOf(err) != fsapi.NotExist {
		t.Errorf("a missing name: %v", err)
	}
	_, err = r.local.Mknod(t.Context(), fsapi.Root, dir, "new", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
	r.ok(err)
	if _, err := fs.Lookup(ctx, user, dir, "new"); err != nil {
		t.Errorf("the name after it was made: %v", err)
	}
}
