package local_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// flakyEngine fails one View: the one that counts left down to zero.
type flakyEngine struct {
	kv.Engine
	left atomic.Int64
}

func (e *flakyEngine) View(ctx context.Context, fn func(kv.Reader) error) error {
	if e.left.Add(-1) == 0 {
		return fsapi.Errorf(fsapi.IO, "bad sector")
	}
	return e.Engine.View(ctx, fn)
}

// Whichever read fails, an operation on the trash that reports success has done all its work.
func TestTrashReportsReadErrors(t *testing.T) {
	for name, op := range map[string]func(*rig) error{
		"undelete": func(r *rig) error {
			_, err := r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/d"})
			return err
		},
		"purge": func(r *rig) error {
			_, err := r.fs.PurgeTrash(r.ctx, local.TrashPurge{Path: "/d"})
			return err
		},
	} {
		for n, failed := int64(1), true; failed; n++ {
			base, err := mem.Open(mem.Options{})
			if err != nil {
				t.Fatal(err)
			}
			e := &flakyEngine{Engine: base}
			r := newRig(t, rigOptions{engine: e, options: idle, policy: withTrash})
			dir := fsapi.Attr{Ino: fsapi.RootIno}
			for range 2 {
				dir, err = r.fs.Mknod(r.ctx, fsapi.Root, dir.Ino, "d", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
				r.ok(err)
			}
			r.rmr("d")
			r.ok(r.fs.Close(r.ctx))
			r.open(idle) // with an empty inode cache
			e.left.Store(n)
			opErr := op(r)
			failed = e.left.Swap(0) <= 0
			r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
				left, err := tx.ListTrash(nil, 10)
				if len(left) > 0 && (opErr == nil || !failed) {
					t.Errorf("%s with read %d failing returned %v and left %d entries", name, n, opErr, len(left))
				}
				return err
			}))
		}
	}
}

func TestUnreadablePlanSuspendsExpiry(t *testing.T) {
	c := new(clocktest.Skewed)
	r := newRig(t, rigOptions{clock: c, policy: withTrash})
	_, err := r.fs.Mknod(r.ctx, fsapi.Root, fsapi.RootIno, "d", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	r.ok(err)
	r.rmr("d")
	plan := fmt.Sprintf("undelete/%d/2", r.vol.ID)
	r.ok(r.meta.PutSetting(r.ctx, plan, []byte("{")))
	c.Advance(2 * time.Hour)
	r.fs.ResumeAndExpire()
	if left, _, err := r.fs.Trash(r.ctx, 0); err != nil || len(left) != 1 {
		t.Errorf("%d entries are left, %v", len(left), err)
	}
	if _, err := r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/other"}); fsapi.KindOf(err) != fsapi.NotExist {
		t.Errorf("another restore: %v", err)
	}
	c.Advance(31 * 24 * time.Hour)
	r.fs.ResumeAndExpire()
	if left, _, err := r.fs.Trash(r.ctx, 0); err != nil || len(left) != 0 {
		t.Errorf("%d entries are left after a month, %v", len(left), err)
	}
}

// Whichever read fails, the retry of a completed restore does not bring back an earlier deletion.
func TestRetriedUndeleteRestoresNothingElse(t *testing.T) {
	for n, failed := int64(1), true; failed; n++ {
		base, err := mem.Open(mem.Options{})
		if err != nil {
			t.Fatal(err)
		}
		e := &flakyEngine{Engine: base}
		r := newRig(t, rigOptions{engine: e, options: idle, policy: withTrash})
		dir := vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755}
		top, err := r.fs.Mknod(r.ctx, fsapi.Root, fsapi.RootIno, "d", dir)
		r.ok(err)
		_, err = r.fs.Mknod(r.ctx, fsapi.Root, top.Ino, "earlier", dir)
		r.ok(err)
		r.rmr("d/earlier")
		plan := map[string]any{"top": top.Ino, "from": []byte("/d"), "path": []byte("/d"), "ended": time.Now()}
		r.ok(r.meta.PutSettingJSON(r.ctx, fmt.Sprintf("undelete/%d/%d", r.vol.ID, top.Ino), plan))
		r.ok(r.fs.Close(r.ctx))
		r.open(idle) // with an empty inode cache
		e.left.Store(n)
		done, err := r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/d"})
		if failed = e.left.Swap(0) <= 0; done.Entries != 0 || err != nil && !failed {
			t.Errorf("with read %d failing: %+v, %v", n, done, err)
		}
	}
}
